import { expect, SIZES, test } from "./support/fixtures.ts";
import { saveScreen } from "./support/screen.ts";

for (const [size, options] of SIZES) {
  test(`a user deletes a message, clears a chat and deletes it, at ${size} size`, async ({ server, signIn }) => {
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
  });
}
