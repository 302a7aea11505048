import { expect, SIZES, test } from "./support/fixtures.ts";
import { saveScreen } from "./support/screen.ts";

for (const [size, options] of SIZES) {
  test(`the emoji picker loads when it is opened, and writes and reacts, at ${size} size`, async ({ signIn }) => {
    const alice = await signIn("alice", options);
    const { page } = alice;
    await alice.openChat("welcome");
    const loaded = await page.evaluate(() => performance.getEntriesByType("resource").map(({ name }) => name));
    expect(loaded.filter((url) => /(emoji|markdown)\.js/.test(url))).toEqual([]);

    await alice.composer.fill("ab");
    await alice.composer.press("ArrowLeft");
    await alice.button("Insert an emoji").click();
    await alice.button("Food and drink").click();
    await expect(alice.button("avocado")).toBeVisible();
    await saveScreen(page, `${size}-emoji-groups`);
    await alice.button("avocado").click();
    await alice.button("Insert an emoji").click();
    await expect(page.getByRole("group", { name: "Recently used" })).toHaveText("🥑");
    await alice.dialog.getByRole("searchbox").fill("熊猫");
    await alice.dialog.getByRole("searchbox").press("Enter");
    await expect(alice.composer).toHaveValue("a🥑🐼b");
    await alice.button("Send").click();

    for (const tone of ["0", "3"]) {
      await alice.actOnMessage("a🥑🐼b", "More reactions");
      await alice.dialog.getByLabel("Skin tone").selectOption(tone);
      await alice.dialog.getByRole("searchbox").fill("thumbs");
      await alice.button("thumbs up").click();
    }
    await expect(alice.timeline.locator(".reactions button")).toHaveText(["👍 1", "👍🏽 1"]);
  });
}
