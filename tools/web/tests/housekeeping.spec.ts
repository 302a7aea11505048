import { expect, SIZES, test } from "./support/fixtures.ts";
import { saveScreen } from "./support/screen.ts";
import type { Api } from "./support/server.ts";

for (const [size, options] of SIZES) {
  test(`a user removes messages, a chat and their other devices, at ${size} size`, async ({ server, signIn }) => {
    const [older, newer] = [await server.signIn("bob"), await server.signIn("bob")];
    const [aliceApi, bob] = await Promise.all([server.signIn("alice"), signIn("bob", options)]);
    const conversation = await aliceApi.openDirect("bob");
    await aliceApi.send(conversation, "one", "two");
    await bob.openChat("alice");
    await bob.actOnMessage("two", "Delete for me");
    await bob.submitDialog("Delete for me");
    await expect(bob.texts).toHaveText(["one"]);

    await bob.button("Details").click();
    await bob.button("Clear history").click();
    await saveScreen(bob.page, `${size}-clear`);
    await bob.submitDialog("Clear history");
    await bob.button("Close").click();
    await expect(bob.timeline).toHaveText("No messages yet. Say hello!");

    await aliceApi.send(conversation, "three");
    await expect(bob.texts).toHaveText(["three"]);
    await bob.button("Details").click();
    await bob.button("Delete chat").click();
    await bob.submitDialog("Delete chat");
    await expect(bob.page.getByRole("link")).toHaveText([/welcome/]);
    await aliceApi.send(conversation, "four");
    await bob.openChat("alice");
    await expect(bob.texts).toHaveText(["four"]);
    expect(await aliceApi.readTexts(conversation)).toEqual(["one", "two", "three", "four"]);

    if (size === "phone") await bob.button("Back").click();
    await bob.openTab("Settings");
    await bob.button("Devices").click();
    const devices = bob.list("Devices");
    await expect(devices.first()).toContainText(/This device.*Chrom.* on \w/);
    await expect(devices.first()).toContainText(/Connected from 127\.0\.0\.1Signed in: .*\d/);
    // Creating the demo account may have begun a session too.
    const count = (await older.call<{ sessions: unknown[] }>("account.sessions")).sessions.length;
    await expect(devices).toHaveCount(count);
    await saveScreen(bob.page, `${size}-devices`);

    await devices.nth(1).getByRole("button", { name: "Sign out" }).click();
    await expect(devices).toHaveCount(count - 1);
    await expect.poll(() => isSignedIn(newer), { timeout: 60_000 }).toBe(false);
    expect(await isSignedIn(older)).toBe(true);
    await bob.button("Sign out all other devices").click();
    await expect(devices).toHaveText([/This device/]);
    await expect.poll(() => isSignedIn(older), { timeout: 60_000 }).toBe(false);
  });
}

function isSignedIn(api: Api): Promise<boolean> {
  return api.call("account.sessions").then(
    () => true,
    () => false,
  );
}
