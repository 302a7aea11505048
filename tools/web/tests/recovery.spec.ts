// The app after the server has lost something: by a restore, by damage, or with the account.

import { randomBytes } from "node:crypto";
import { expect, test } from "./support/fixtures.ts";
import { saveScreen } from "./support/screen.ts";

for (const losesSignIn of [false, true]) {
  test(`a restore that ${losesSignIn ? "loses" : "keeps"} the sign-in hands back a message and an edit`, async ({
    server,
    signIn,
  }) => {
    const aliceApi = await server.signIn("alice");
    const conversation = await aliceApi.openDirect("bob");
    await aliceApi.send(conversation, "at sevn", "kept");
    const early = losesSignIn ? undefined : await signIn("alice");
    const restore = server.backUp();
    const alice = early ?? (await signIn("alice"));
    await alice.openChat("bob");
    await alice.actOnMessage("at sevn", "Edit");
    await alice.send("at seven");
    await expect(alice.message("at seven")).toContainText("edited");
    await alice.send("bring the map");
    await expect(alice.mark("bring the map")).toHaveAccessibleName("Sent");

    await restore();
    if (losesSignIn) {
      await alice.signIn("alice");
      await alice.openChat("bob");
    }
    await expect(alice.texts).toHaveText(["at sevn", "kept", "at seven", "bring the map"]);
    await expect(alice.message("at seven")).toContainText(/Edit of an earlier message.*restored from a backup/);
    await saveScreen(alice.page, "desktop-restored");
    for (const text of ["at seven", "bring the map"])
      await alice.message(text).getByRole("button", { name: "Try again" }).click();
    await expect(alice.texts).toHaveText(["at seven", "kept", "bring the map"]);
    await expect.poll(() => aliceApi.readTexts(conversation)).toEqual(["at seven", "kept", "bring the map"]);
  });
}

test("a deleted account's unsent message and draft are shown once, and leave the browser", async ({
  server,
  signIn,
}) => {
  const [aliceApi, alice] = await Promise.all([server.signIn("alice"), signIn("alice")]);
  await alice.startChat("bob");
  await alice.goOffline();
  await alice.send("written in a tunnel");
  await alice.composer.fill("half a thought");
  await expect(alice.mark("written in a tunnel")).toHaveAccessibleName("Sending");
  await server.createBackend("accounts").call("user.delete", { user: aliceApi.user });
  await alice.page.context().setOffline(false);
  await expect(alice.list(/^The account has been deleted/)).toHaveText(["written in a tunnel", "half a thought"]);
  expect(await alice.listStored("")).toEqual([]);
});

test("messages after a damaged part of the history are shown, and the gap is filled after the repair", async ({
  server,
  signIn,
}) => {
  const [carolApi, bobApi] = await Promise.all([server.signIn("carol"), server.signIn("bob")]);
  const conversation = await bobApi.createGroup("Trip", [carolApi]);
  // They fill several blocks, so that the damaged one has none of alice's records, which a starting node caches.
  const old = Array.from({ length: 40 }, (_, index) => `old ${index}`);
  for (const preview of old)
    await bobApi.send(conversation, { kind: 2, content: randomBytes(7_500).toString("base64"), extras: { preview } });
  const repair = await server.damageHistory();
  const seq_id = await bobApi.send(conversation, "later");
  const carol = await signIn("carol");
  const gap = carol.timeline.getByText("Some messages are missing here");
  await expect(carol.chatRow("Trip")).toContainText("later");
  await carol.openChat("Trip");
  await expect(carol.texts.last()).toHaveText("later");
  await carol.send("new");
  await bobApi.call("message.edit", { conversation, seq_id, content: "later still" });
  await expect(carol.texts).toContainText(["later still", "new"]);
  await carol.page.reload();
  await expect(carol.texts).toContainText(["later still", "new"]);
  expect(await carol.texts.count()).toBeLessThan(old.length);
  await expect(gap).toBeVisible();
  await saveScreen(carol.page, "desktop-gap");

  await repair();
  await expect(carol.texts).toHaveText([...old, "later still", "new"]);
  await expect(gap).toBeHidden();
});
