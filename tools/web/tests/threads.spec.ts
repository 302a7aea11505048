import axe from "axe-core";
import { expect, SIZES, test } from "./support/fixtures.ts";
import { checkScreen } from "./support/screen.ts";
import type { User } from "./support/user.ts";

const FILE = { name: "route.txt", mimeType: "text/plain", buffer: Buffer.from("north") };

for (const [size, options] of SIZES) {
  test(`a thread is opened, answered and closed, at ${size} size`, async ({ server, signIn }) => {
    const [aliceApi, bob] = await Promise.all([server.signIn("alice"), server.signIn("bob")]);
    const conversation = await bob.createGroup("Trip", [aliceApi]);
    const thread = await bob.send(conversation, "Where shall we meet on Saturday?");
    await bob.send(conversation, "The forecast is good");
    const alice = await signIn("alice", {
      ...options,
      viewport: { width: size === "phone" ? 390 : 1280, height: 800 },
    });
    const { page } = alice;
    const { panel, field, texts } = findPanel(alice);
    await page.evaluate(axe.source);
    await alice.openChat("Trip");
    await alice.composer.fill("a draft in the chat");
    await alice.actOnMessage("Where shall we meet on Saturday?", "Reply in thread");
    await expect(panel).toContainText("No replies yet");
    await expect(size === "phone" ? alice.button("Close") : field).toBeFocused();
    await expect(alice.timeline).toBeVisible({ visible: size === "desktop" });

    await field.fill("At the station");
    await panel.getByRole("button", { name: "Send", exact: true }).click();
    await expect(panel).toContainText("1 reply");
    const seq_id = await bob.send(conversation, { content: "Which one? There are two", extras: { thread } });
    await expect(texts).toHaveText([/^Where/, "At the station", "Which one? There are two"]);
    await field.fill("The north");
    await checkScreen(page, `${size}-thread`);

    await page.goBack();
    await expect(panel).toBeHidden();
    await expect(alice.composer).toHaveValue("a draft in the chat");
    await expect(alice.button(/^2 replies.*bob: Which one\?/)).toBeVisible();
    await checkScreen(page, `${size}-thread-root`);
    await bob.call("message.recall", { conversation, seq_id });
    await bob.call("message.recall", { conversation, seq_id: thread });
    await expect(alice.button("Thread: This message was recalled")).toBeVisible();
    await alice.button(/^1 reply.*You: At the station/).press("Enter");
    await page.reload();
    await expect(texts).toHaveText(["This message was recalled", "At the station"]);
    await expect(field).toHaveValue("The north");
    await page.keyboard.press("Escape");
    await expect(panel).toBeHidden();
  });
}

test("a thread that covers its chat marks only what it shows as read", async ({ server, signIn }) => {
  const [aliceApi, bob] = await Promise.all([server.signIn("alice"), server.signIn("bob")]);
  const conversation = await bob.createGroup("Trip", [aliceApi]);
  const thread = await bob.send(conversation, "root");
  const alice = await signIn("alice", { viewport: { width: 390, height: 800 } });
  const { texts } = findPanel(alice);
  const readCursor = async () => {
    type List = { conversations: { conversation: string; read_seq: number }[] };
    const { conversations } = await aliceApi.call<List>("conversation.list");
    return conversations.find((row) => row.conversation === conversation)?.read_seq;
  };
  await alice.openChat("Trip");
  await alice.actOnMessage("root", "Reply in thread");
  await expect(texts).toHaveText(["root"]);
  const seen = await bob.send(conversation, { content: "first", extras: { thread } });
  await expect.poll(readCursor).toBe(seen);

  const newest = await bob.send(conversation, "elsewhere", { content: "second", extras: { thread } });
  await expect(texts).toHaveText(["root", "first", "second"]);
  await expect(alice.page).toHaveTitle("(2) Skein");
  expect(await readCursor()).toBe(seen);
  await alice.button("Close").click();
  await expect.poll(readCursor).toBe(newest);
  await expect(alice.page).toHaveTitle("Skein");
});

test("a text and a file wait in their thread while offline", async ({ server, signIn }) => {
  const bob = await server.signIn("bob");
  const conversation = await bob.openDirect("alice");
  const thread = await bob.send(conversation, "root");
  const alice = await signIn("alice");
  const { panel, field, texts } = findPanel(alice);
  await alice.openChat("bob");
  await expect(alice.texts).toHaveText(["root"]);
  await alice.goOffline();
  await alice.actOnMessage("root", "Reply in thread");
  await field.fill("in a tunnel");
  await field.press("Enter");
  await expect(texts).toHaveText(["root", "in a tunnel"]);
  const choosing = alice.page.waitForEvent("filechooser");
  await panel.getByRole("button", { name: "Attach files" }).click();
  await (await choosing).setFiles([FILE, FILE]);
  await alice.submitDialog("Send");
  await alice.page.context().setOffline(false);
  await expect(alice.button(/^3 replies/)).toBeVisible();
  expect(await bob.call("message.history", { conversation, thread })).toMatchObject({ thread: { count: 3 } });

  await field.fill("half a thought");
  await alice.button("Details").click();
  await alice.button("Delete chat").click();
  await alice.submitDialog("Delete chat");
  await alice.page.goto(`${server.url}/#/${conversation}/thread-${thread}`);
  await expect(field).toHaveValue("");
});

function findPanel({ page }: User) {
  const panel = page.getByRole("region", { name: "Thread" });
  const texts = panel.getByRole("group", { name: "Replies" }).locator("article .text");
  return { panel, texts, field: panel.getByRole("textbox", { name: "Reply in thread" }) };
}
