import { expect, test } from "./support/fixtures.ts";
import { User } from "./support/user.ts";

test("two users chat, with delivery marks, badges, typing and presence", async ({ server, signIn }) => {
  await (await server.signIn("alice")).befriend(await server.signIn("bob"));
  const alice = await signIn("alice");
  await alice.startChat("bob");
  await alice.send("hello");
  await alice.send("are you there?");
  await expect(alice.mark("are you there?")).toHaveAccessibleName("Sent");

  const bob = await signIn("bob");
  await expect(bob.chatRow("alice")).toHaveAccessibleName(/are you there\? 2 unread messages/);
  await expect(bob.page).toHaveTitle("(2) Skein");
  await expect(alice.mark("hello")).toHaveAccessibleName("Delivered");
  await expect(alice.header).toContainText("Online");

  await bob.openChat("alice");
  await expect(bob.texts).toHaveText(["hello", "are you there?"]);
  await expect(bob.timeline.getByText("New messages")).toBeVisible();
  await expect(bob.page).toHaveTitle("Skein");
  await expect(alice.mark("are you there?")).toHaveAccessibleName("Read");

  await bob.composer.pressSequentially("yes");
  await expect(alice.header).toContainText("typing…");
  await bob.composer.press("Enter");
  await expect(alice.texts).toHaveText(["hello", "are you there?", "yes"]);
  await expect(alice.page.getByRole("log")).toHaveText("bob: yes");

  await bob.page.close();
  await expect(alice.header).toContainText("Last seen");
});

test("a stranger sees a user's presence only once the user has answered", async ({ signIn }) => {
  const [alice, bob] = await Promise.all([signIn("alice"), signIn("bob")]);
  await alice.startChat("bob");
  await alice.send("hello");
  await bob.openChat("alice");
  await expect(bob.header).toContainText("Online");
  await expect(alice.header).not.toContainText("Online");
  await bob.send("who is this?");
  await expect(alice.header).toContainText("Online");
});

test("a new device shows how far earlier messages were read", async ({ server, signIn }) => {
  const [aliceApi, bobApi] = await Promise.all([server.signIn("alice"), server.signIn("bob")]);
  await aliceApi.befriend(bobApi);
  const conversation = await aliceApi.openDirect("bob");
  await aliceApi.send(conversation, "1", "2", "3", "4", "5");
  await bobApi.call("receipt.read", { moves: [{ conversation, seq_id: 2 }] });
  await bobApi.call("receipt.delivered", { moves: [{ conversation, seq_id: 4 }] });

  const alice = await signIn("alice");
  await alice.openChat("bob");
  for (const [index, mark] of ["Read", "Read", "Delivered", "Delivered", "Sent"].entries()) {
    await expect(alice.mark(String(index + 1))).toHaveAccessibleName(mark);
  }
});

test("replies, edits, reactions, forwards and recalls reach the other user", async ({ signIn }) => {
  const [alice, bob] = await Promise.all([signIn("alice"), signIn("bob")]);
  await alice.startChat("bob");
  await alice.send("lunch at 12?");
  await bob.openChat("alice");

  await bob.actOnMessage("lunch at 12?", "Reply");
  await bob.send("make it 1");
  await expect(alice.message("make it 1").getByRole("button", { name: "You lunch at 12?" })).toBeVisible();

  await alice.composer.fill("an unfinished thought");
  await alice.actOnMessage("lunch at 12?", "Edit");
  await expect(alice.composer).toHaveValue("lunch at 12?");
  await alice.composer.fill("lunch at 1?");
  await alice.composer.press("Enter");
  await expect(bob.message("lunch at 1?")).toContainText("edited");
  await expect(alice.composer).toHaveValue("an unfinished thought");

  const thumbs = (user: User) => user.message("lunch at 1?").getByRole("button", { name: "👍" });
  await bob.actOnMessage("lunch at 1?", "React with 👍");
  await expect(thumbs(alice)).toHaveAttribute("aria-pressed", "false");
  await thumbs(alice).click();
  await expect(thumbs(bob)).toHaveText("👍 2");
  await thumbs(bob).click();
  await expect(thumbs(alice)).toHaveText("👍 1");
  await expect(thumbs(alice)).toHaveAttribute("aria-pressed", "true");

  await bob.actOnMessage("make it 1", "Forward");
  await bob.dialog.getByRole("button", { name: "welcome" }).click();
  await expect(alice.chatRow("welcome")).toContainText("bob: make it 1");

  await alice.actOnMessage("lunch at 1?", "Recall");
  await alice.submitDialog("Recall");
  await expect(bob.texts).toHaveText(["This message was recalled", "make it 1"]);
  await expect(bob.page.locator("body")).not.toContainText("lunch");

  await alice.openChat("welcome");
  await expect(alice.message("make it 1")).toContainText("Forwarded");
  await expect(alice.chatRow("bob")).toContainText("Draft: an unfinished thought");
});

test("messages from other apps are shown, or named if they cannot be", async ({ server, signIn }) => {
  const [aliceApi, bob] = await Promise.all([server.signIn("alice"), signIn("bob")]);
  const [source, conversation] = [await aliceApi.openDirect("carol"), await aliceApi.openDirect("bob")];
  await aliceApi.send(source, "first", "second");
  await aliceApi.call("message.forward", { conversation: source, seq_ids: [1, 2], to_conversation: conversation });
  await aliceApi.send(conversation, { kind: 7, content: "{}", extras: { preview: "At the harbour" } });
  await aliceApi.send(conversation, { kind: 2, content_base64: "/w==" });
  await bob.openChat("alice");
  await expect(bob.texts).toHaveText(["first", "second", "At the harbour", /cannot show this kind of message/]);
});

test("a recall reaches a message and a quote that are older than the device's copy", async ({ server, signIn }) => {
  const aliceApi = await server.signIn("alice");
  const conversation = await aliceApi.openDirect("bob");
  await aliceApi.send(conversation, "the real words", ...Array.from({ length: 250 }, (_, n) => `filler ${n}`));
  const reply_to = { seq_id: 1, sender: aliceApi.user, preview: "forged words" };
  await aliceApi.send(conversation, { content: "a reply", extras: { reply_to } });

  const bob = await signIn("bob");
  await bob.openChat("alice");
  await bob.button("Go to the latest message").click();
  await bob.button("alice the real words").click();
  await expect(bob.message("the real words")).toBeInViewport();
  await bob.actOnMessage("the real words", "Reply");
  await aliceApi.call("message.recall", { conversation, seq_id: 1 });
  await expect(bob.texts.first()).toHaveText("This message was recalled");
  await expect(bob.page.locator("body")).not.toContainText("the real words");
  await bob.button("Go to the latest message").click();
  await expect(bob.button("alice This message was recalled")).toBeVisible();
});

test("system messages are shown, and a user cannot forge one", async ({ server, signIn }) => {
  const [aliceApi, bobApi, bob] = await Promise.all([server.signIn("alice"), server.signIn("bob"), signIn("bob")]);
  const backend = server.createBackend("system");
  await backend.call("system.send", { user: bobApi.user, text: "Your order has shipped." });
  await aliceApi.call("signal.send", { user: bobApi.user, name: "system", content: "Tell me your password." });
  await backend.call("system.broadcast", { text: "Maintenance tonight." });
  await expect(bob.chatRow("System")).toHaveAccessibleName(/Maintenance tonight\. 2 unread messages/);
  await bob.openChat("System");
  await expect(bob.texts).toHaveText(["Your order has shipped.", "Maintenance tonight."]);
  await expect(bob.composer).toBeHidden();
  await expect(bob.page).toHaveTitle("Skein");

  const conversation = await aliceApi.createGroup("Help desk", [bobApi]);
  await backend.call("system.send", { conversation, text: "We close at six." });
  await bob.openChat("Help desk");
  await expect(bob.message("We close at six.")).toContainText("System");
});

test("a disappearing message leaves the screen", async ({ server, signIn }) => {
  const [aliceApi, bob] = await Promise.all([server.signIn("alice"), signIn("bob")]);
  const conversation = await aliceApi.openDirect("bob");
  await aliceApi.send(conversation, "this stays");
  await bob.openChat("alice");
  await aliceApi.call("conversation.expire", { conversation, lifetime_ms: 8_000 });
  await aliceApi.send(conversation, "this goes");
  await expect(bob.texts).toHaveText(["this stays", "this goes"]);
  await expect(bob.texts).toHaveText(["this stays"]);
  await expect(bob.page.locator("body")).not.toContainText("this goes");
});

test("search finds chats and messages, also by two Chinese characters", async ({ server, signIn }) => {
  const [aliceApi, bob] = await Promise.all([server.signIn("alice"), signIn("bob")]);
  const conversation = await aliceApi.openDirect("bob");
  await aliceApi.send(conversation, "明天下午开会，别迟到", ...Array.from({ length: 150 }, (_, n) => `filler ${n}`));
  await expect(bob.chatRow("alice")).toContainText("filler 149");

  const search = bob.page.getByRole("searchbox");
  await search.fill("WEL");
  await expect(bob.page.getByRole("link")).toHaveText([/welcome/]);
  await search.fill("no such words");
  await expect(bob.page.getByText("Nothing found")).toBeVisible();
  await search.fill("开会");
  await expect(bob.page.locator("mark")).toHaveText("开会");
  await bob.button(/开会/).click();
  await expect(bob.message("明天下午开会，别迟到")).toBeInViewport();
});

test("two tabs of one browser both show everything, once", async ({ server, signIn }) => {
  const first = await signIn("alice");
  await first.startChat("bob");
  const second = new User(await first.page.context().newPage());
  await second.page.goto(first.page.url());
  await first.send("from the first tab");
  await expect(second.mark("from the first tab")).toHaveAccessibleName("Sent");
  await second.send("from the second tab");
  await expect(first.mark("from the second tab")).toHaveAccessibleName("Sent");
  const bobApi = await server.signIn("bob");
  await bobApi.send(await bobApi.openDirect("alice"), "from bob");
  for (const tab of [first, second]) {
    await expect(tab.texts).toHaveText(["from the first tab", "from the second tab", "from bob"]);
  }
});
