// What the user has written survives other chats, other tabs, outages and the end of a session.

import { expect, SIZES, test } from "./support/fixtures.ts";
import { saveScreen } from "./support/screen.ts";
import type { User } from "./support/user.ts";

test("a reply and an edit survive another chat and a reload, and all tabs share them", async ({ server, signIn }) => {
  const bobApi = await server.signIn("bob");
  const conversation = await bobApi.openDirect("alice");
  const seq_id = await bobApi.send(conversation, "which one?");
  const alice = await signIn("alice");
  await alice.openChat("bob");
  await alice.actOnMessage("which one?", "Reply");
  await alice.composer.fill("that one");
  await alice.openChat("welcome");
  await alice.openChat("bob");
  const other = await alice.duplicateTab();
  await expect(other.composer).toHaveValue("that one");
  await expect(other.page.getByText("Replying to bob")).toBeVisible();

  await alice.composer.press("Enter");
  await expect(alice.mark("that one")).toHaveAccessibleName("Sent");
  expect((await bobApi.readNewest(conversation)).extras?.reply_to?.seq_id).toBe(seq_id);
  await expect(other.composer).toHaveValue("");
  await expect(other.page.getByText("Replying to bob")).toBeHidden();

  await alice.actOnMessage("that one", "Edit");
  await alice.composer.fill("that one, the blue");
  await expect(other.composer).toHaveValue("that one, the blue");
  await alice.openChat("welcome");
  await alice.page.reload();
  await alice.openChat("bob");
  await expect(alice.texts).toHaveText(["which one?", "that one"]);
  await expect(alice.composer).toHaveValue("that one, the blue");
  await alice.composer.press("Enter");
  await expect(other.message("that one, the blue")).toContainText("edited");
});

for (const [size, options] of SIZES) {
  test(`pictures take a quote, a mention and an edit, and open as an album, at ${size} size`, async ({
    server,
    signIn,
  }) => {
    const [aliceApi, bobApi] = await Promise.all([server.signIn("alice"), server.signIn("bob")]);
    const conversation = await bobApi.createGroup("Trip", [aliceApi]);
    const seq_id = await bobApi.send(conversation, "any photos?");
    const alice = await signIn("alice", options);
    const { page, dialog } = alice;
    await alice.openChat("Trip");
    await alice.actOnMessage("any photos?", "Reply");
    await alice.composer.fill("here ");
    const picture = await alice.drawPicture("");
    await alice.chooseFiles("Attach files", ...["1.png", "2.png", "3.png"].map((name) => ({ ...picture, name })));
    await expect(dialog.getByLabel("Caption")).toHaveValue("here ");
    await dialog.getByLabel("Caption").press("End");
    await page.keyboard.type("@b");
    await dialog.getByRole("option", { name: "bob" }).click();
    await alice.submitDialog("Send");
    await expect(alice.message("here @bob").locator(".picture img")).toHaveCount(3);
    expect((await bobApi.readNewest(conversation)).extras).toMatchObject({
      reply_to: { seq_id },
      mentions: [bobApi.user],
    });
    await expect(alice.composer).toHaveValue("");
    await expect(page.getByText("Replying to")).toBeHidden();

    await alice.actOnMessage("here @bob", "Edit");
    await alice.composer.fill("from the ridge");
    await alice.button("Save").click();
    await expect(alice.message("from the ridge").locator(".picture img, .quote")).toHaveCount(4);
    await saveScreen(page, `${size}-album`);

    await alice.timeline.getByRole("img", { name: "2.png" }).click();
    await alice.button("Next picture").click();
    await expect(dialog.getByRole("heading")).toHaveText("3.png");
    await page.keyboard.press("ArrowLeft");
    await expect(dialog.getByRole("heading")).toHaveText("2.png");
    await dialog.locator(".full-image").click({ position: { x: 2, y: 2 } });
    await expect(dialog).toBeHidden();
  });
}

test("a queued message is edited or cancelled, and signing out asks before it deletes one", async ({
  server,
  signIn,
}) => {
  const alice = await signIn("alice");
  const { page } = alice;
  await alice.startChat("bob");
  await alice.goOffline();
  for (const text of ["at sevn", "never mind", "bring the map"]) await alice.send(text);
  await alice.message("never mind").getByRole("button", { name: "Cancel sending" }).click();
  await alice.message("at sevn").getByRole("button", { name: "Edit" }).click();
  await alice.composer.fill("at seven");
  await alice.composer.press("Enter");
  await expect(alice.texts).toHaveText(["at seven", "bring the map"]);

  await alice.openTab("Settings");
  await alice.button("Sign out").click();
  await expect(alice.list("Signing out deletes 2 unsent messages:")).toHaveText(["at seven", "bring the map"]);
  await saveScreen(page, "desktop-unsent");
  await alice.button("Cancel").click();

  // The message leaves while it is being edited.
  await alice.message("bring the map").getByRole("button", { name: "Edit" }).click();
  await alice.composer.fill("bring the maps");
  await page.context().setOffline(false);
  await expect(alice.mark("bring the map")).toHaveAccessibleName("Sent");
  await alice.composer.press("Enter");
  await expect(alice.message("bring the maps")).toContainText("edited");
  const bobApi = await server.signIn("bob");
  expect(await bobApi.readTexts(await bobApi.openDirect("alice"))).toEqual(["at seven", "bring the maps"]);
});

test("unsent messages and drafts outlast the end of a session", async ({ server, signIn }) => {
  const [aliceApi, alice] = await Promise.all([server.signIn("alice"), signIn("alice")]);
  const { page } = alice;
  await alice.startChat("bob");
  await alice.goOffline();
  await alice.composer.fill("written in a tunnel");
  await alice.composer.press("Enter");
  await alice.composer.fill("half a thought");
  await expect(alice.mark("written in a tunnel")).toHaveAccessibleName("Sending");
  await aliceApi.call("account.signout", { others: true });
  await page.context().setOffline(false);

  await expect(alice.list(/^Not sent yet: 1 message/)).toHaveText(["written in a tunnel"]);
  await saveScreen(page, "desktop-session-ended");
  await page.reload();
  await expect(alice.list(/^Not sent yet: 1 message.*alice/)).toHaveText(["written in a tunnel"]);
  await alice.signIn("alice");
  await alice.openChat("bob");
  await expect(alice.mark("written in a tunnel")).toHaveAccessibleName("Sent");
  await expect(alice.composer).toHaveValue("half a thought");
});

test("an edit that cannot be saved without the server stays in the composer", async ({ server, signIn }) => {
  const alice = await signIn("alice");
  await beginEdit(alice);
  await server.kill();
  await expect(alice.offlineBanner).toBeVisible();
  await alice.composer.press("Enter");
  await server.start();
  await alice.page.reload();
  await finishEdit(alice);
});

test("an edit that the server has not answered comes back after a reload", async ({ signIn }) => {
  const alice = await signIn("alice");
  await beginEdit(alice);
  // The network loses the request.
  await alice.page.evaluate(() => void (WebSocket.prototype.send = () => undefined));
  await alice.composer.press("Enter");
  await expect(alice.composer).toHaveValue("");
  await expect.poll(() => alice.listStored("app/draft/edit/")).toHaveLength(1);
  await alice.page.reload();
  await finishEdit(alice);
  await expect.poll(() => alice.listStored("app/draft/edit/")).toEqual([]);
  await expect(alice.composer).toHaveValue("");
});

test("chosen files and their caption outlast a reload and the session, until they are sent or cancelled", async ({
  server,
  signIn,
}) => {
  const [aliceApi, alice] = await Promise.all([server.signIn("alice"), signIn("alice")]);
  const { page, dialog } = alice;
  const file = { name: "notes.txt", mimeType: "text/plain", buffer: Buffer.from("bring the map") };
  const listKept = () => alice.listStored("app/draft/bytes/");
  await alice.openChat("welcome");
  await alice.chooseFiles("Attach files", file);
  await expect.poll(listKept).toHaveLength(1);
  await alice.button("Cancel").click();
  await expect.poll(listKept).toEqual([]);

  await alice.chooseFiles("Attach files", file);
  await expect(dialog).toBeVisible();
  await expect.poll(() => alice.asksBeforeClosing()).toBe(false);
  await page.reload();
  await dialog.getByLabel("Caption").fill("my notes");
  await aliceApi.call("account.signout", { others: true });
  await alice.signIn("alice");
  await alice.chatRow("welcome").click();
  await expect(dialog.getByLabel("Caption")).toHaveValue("my notes");
  await alice.submitDialog("Send");
  await expect(alice.mark("my notes")).toHaveAccessibleName("Sent");
  const [sent] = await aliceApi.downloadNewest(/[\da-f]{32}/.exec(page.url())![0]);
  expect(sent?.bytes).toEqual(file.buffer);
  expect(await listKept()).toEqual([]);

  // A file beyond the bound is not stored, so the browser asks.
  await page.evaluate(() => {
    const clipboardData = new DataTransfer();
    clipboardData.items.add(new File([new Uint8Array((64 << 20) + 1)], "large.bin"));
    document.querySelector("textarea")!.dispatchEvent(new ClipboardEvent("paste", { clipboardData }));
  });
  await expect(dialog).toContainText("large.bin");
  expect([await alice.asksBeforeClosing(), await listKept()]).toEqual([true, []]);
});

test("a full storage is named as the cause, and the text stays in the composer", async ({ server, signIn }) => {
  const [bobApi, alice] = await Promise.all([server.signIn("bob"), signIn("alice")]);
  const { page } = alice;
  await alice.startChat("bob");
  await alice.composer.fill("no room for this");
  await page.evaluate(() => {
    IDBObjectStore.prototype.put = () => {
      throw new DOMException("", "QuotaExceededError");
    };
  });
  await alice.composer.press("Enter");
  await bobApi.send(await bobApi.openDirect("alice"), "nor for this");
  await expect(page.locator(".connection")).toContainText("could not save to its storage");
  await expect(alice.composer).toHaveValue("no room for this");
});

test("deleting a chat deletes its unsent messages, its draft and its chosen files", async ({ server, signIn }) => {
  const [bobApi, alice] = await Promise.all([server.signIn("bob"), signIn("alice")]);
  const conversation = await bobApi.openDirect("alice");
  await bobApi.send(conversation, "hello");
  await alice.openChat("bob");
  await alice.send("long ".repeat(20_000));
  await expect(alice.timeline.getByRole("img", { name: "Not sent" })).toBeVisible();
  await alice.composer.fill("half a thought");
  const other = await alice.duplicateTab();
  await other.chooseFiles("Attach files", { name: "notes.txt", mimeType: "text/plain", buffer: Buffer.from("map") });
  await expect.poll(() => alice.listStored("app/draft/bytes/")).toHaveLength(1);

  await alice.button("Details").click();
  await alice.button("Delete chat").click();
  await expect(alice.list("This also deletes 1 unsent message:")).toHaveCount(1);
  await alice.submitDialog("Delete chat");
  for (const prefix of ["pending/", "app/draft/files/", "app/draft/bytes/"])
    expect(await alice.listStored(prefix)).toEqual([]);
  await bobApi.send(conversation, "again");
  await alice.openChat("bob");
  await expect(alice.texts).toHaveText(["again"]);
  await expect(alice.composer).toHaveValue("");
});

/** Sends a text with a typing error to bob, and corrects it in the composer. */
async function beginEdit(alice: User): Promise<void> {
  await alice.startChat("bob");
  await alice.send("at sevn");
  await expect(alice.mark("at sevn")).toHaveAccessibleName("Sent");
  await alice.actOnMessage("at sevn", "Edit");
  await alice.composer.fill("at seven");
}

/** Expects the correction back in the composer, and saves it. */
async function finishEdit(alice: User): Promise<void> {
  await expect(alice.page.getByRole("status").filter({ hasText: "at sevn" })).toBeVisible();
  await expect(alice.composer).toHaveValue("at seven");
  await alice.composer.press("Enter");
  await expect(alice.message("at seven")).toContainText("edited");
}
