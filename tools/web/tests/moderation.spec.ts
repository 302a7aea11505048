// Pins, reports and bans, in one browser. The other users act through the HTTP API.

import axe from "axe-core";
import { expect, PHONE, test } from "./support/fixtures.ts";
import { checkScreen } from "./support/screen.ts";

test("a user pins messages, reports abuse and bans a member", async ({ server, signIn }) => {
  const [aliceApi, bob, carol] = await Promise.all([
    server.signIn("alice"),
    server.signIn("bob"),
    server.signIn("carol"),
  ]);
  const conversation = await aliceApi.createGroup("Hiking", [bob, carol]);
  const old = await carol.send(conversation, "Meet at nine");
  await aliceApi.call("message.pin", { conversation, seq_id: old });
  await carol.send(conversation, ...Array.from({ length: 150 }, (_, index) => `step ${index}`));
  await aliceApi.send(conversation, "Bring water");
  await bob.call("group.member_extra", { conversation, extra: "{}" });
  const newest = await bob.send(conversation, "Buy my coins");
  await aliceApi.call("receipt.read", { moves: [{ conversation, seq_id: newest }] });
  const theirs = await carol.createGroup("Chess", [aliceApi]);
  await carol.send(theirs, "Your move");

  const alice = await signIn("alice");
  const { page } = alice;
  await page.evaluate(axe.source);
  const bar = page.getByRole("group", { name: "Pinned messages" });
  const notices = alice.timeline.locator(".notice");
  const toast = page.locator(".toast");
  const choose = (name: string, label: string) => alice.dialog.getByRole("combobox", { name }).selectOption({ label });

  await test.step("pins follow changes, and lead to their messages", async () => {
    await alice.openChat("Hiking");
    await expect(bar).toContainText("Meet at nine");
    await expect(alice.message("Buy my coins")).toBeVisible();
    await expect(alice.message("Meet at nine")).toHaveCount(0);
    await carol.call("message.edit", { conversation, seq_id: old, content: "Meet at ten" });
    await expect(bar).toContainText("Meet at ten");
    await alice.actOnMessage("Bring water", "Pin");
    await expect(bar).toHaveText(/2 pinned messages.*Bring water/);
    // The change of bob's `extra` has no line.
    await expect(notices).toHaveText(["You pinned a message"]);
    await checkScreen(page, "desktop-pin-bar");
    await alice.button("Show all pinned messages").click();
    await expect(alice.list("Pinned messages")).toHaveText([/You.*Bring water/, /carol.*Meet at ten/]);
    await alice.dialog.getByRole("button", { name: "Meet at ten" }).click();
    await expect(alice.message("Meet at ten")).toBeInViewport();
    await carol.call("message.recall", { conversation, seq_id: old });
    await expect(bar).toHaveText(/^Pinned message\s*Bring water$/);
    await bar.getByRole("button", { name: "Bring water" }).click();
    await expect(alice.message("Bring water")).toBeInViewport();
  });

  await test.step("reports reach the moderators", async () => {
    for (const outcome of ["Your report was sent to the moderators.", "You have already reported this."]) {
      await alice.actOnMessage("Buy my coins", "Report message");
      await choose("Reason", "Fraud or a scam");
      await alice.submitDialog("Send report", { "What happened?": "again" });
      await expect(toast).toHaveText(outcome);
    }
    await page.setViewportSize(PHONE.viewport);
    await alice.button("Details").click();
    await alice.actOnPerson("bob", "Report user");
    await choose("Reason", "Spam");
    await checkScreen(page, "phone-report");
    await alice.submitDialog("Send report");
    await alice.button("Report group").click();
    await choose("Reason", "Something else");
    await alice.submitDialog("Send report");
    expect(await server.createBackend("reports").call("report.list")).toMatchObject({
      reports: [
        { kind: "message", reason: "fraud", text: "again", user: bob.user },
        { kind: "user", reason: "spam", user: bob.user, conversation },
        { kind: "group", reason: "other", conversation },
      ],
    });
  });

  await test.step("a ban removes a member and their messages, and holds until it is lifted", async () => {
    await alice.actOnPerson("bob", "Ban from group");
    await choose("Duration", "1 day");
    await choose("Also remove their messages", "From the last hour");
    await checkScreen(page, "phone-ban");
    await alice.submitDialog("Ban from group", { Reason: "Sells coins" });
    await expect(alice.list("2 members")).toHaveCount(2);
    await alice.button("Add members").click();
    await alice.dialog.getByLabel("Add by username").fill("bob");
    await alice.dialog.getByRole("button", { name: "Add members" }).click();
    await expect(alice.dialog.getByRole("alert")).toContainText("banned from this group cannot be added");
    await page.keyboard.press("Escape");

    await alice.button("Banned users").click();
    await expect(alice.list("Banned users")).toHaveText([/bob.*Sells coins.*Banned by you.*Until /]);
    await checkScreen(page, "phone-bans");
    await alice.button("Unban bob").click();
    await expect(alice.dialog).toContainText("Nobody is banned.");
    await page.keyboard.press("Escape");
    await alice.button("Close").click();
    await expect(notices).toContainText([/^You banned bob until /, "You unbanned bob"]);
    await expect(alice.texts.last()).toHaveText("This message was recalled");
    await alice.button("Back").click();
  });

  await test.step("a member cannot pin or ban, and is told of their own ban", async () => {
    await alice.openChat("Chess");
    await alice.message("Your move").getByRole("button", { name: "Message actions" }).click();
    await expect(page.getByRole("menuitem", { name: /Pin|Ban|Report/ })).toHaveText(["Report message"]);
    await page.keyboard.press("Escape");
    await carol.call("group.set", { conversation: theirs, set: { joining: 3 } });
    await carol.call("group.ban", { conversation: theirs, users: [aliceApi.user] });
    await expect(notices.last()).toHaveText("carol banned you");
    await alice.button("Join group").click();
    await expect(toast).toContainText("You are banned from this group");
    await alice.button("Back").click();
  });

  await test.step("both users of a 1:1 pin and unpin", async () => {
    const direct = await bob.openDirect("alice");
    const seq_id = await bob.send(direct, "Sorry");
    await alice.openChat("bob");
    await bob.call("message.pin", { conversation: direct, seq_id });
    await expect(bar).toContainText("Sorry");
    await alice.actOnMessage("Sorry", "Unpin");
    await expect(bar).toBeHidden();
    await alice.actOnMessage("Sorry", "Pin");
    await alice.button("Show all pinned messages").click();
    await checkScreen(page, "phone-pins");
    await alice.button("Unpin").click();
    await expect(alice.dialog).toContainText("No message is pinned.");
    await page.keyboard.press("Escape");
    await expect(notices).toHaveText([/^bob pinned/, /^You unpinned/, /^You pinned/, /^You unpinned/]);
    await alice.button("Back").click();
  });
});

test("an admin removes a member's nickname, reaction and message, and the announcement", async ({ server, signIn }) => {
  const [aliceApi, bob] = await Promise.all([server.signIn("alice"), server.signIn("bob")]);
  const conversation = await aliceApi.createGroup("Hiking", [bob]);
  const seq_id = await aliceApi.send(conversation, "Bring water");
  await aliceApi.call("group.announce", { conversation, text: "rude notice" });
  await bob.call("group.nickname", { conversation, nickname: "rude name" });
  await bob.call("message.react", { conversation, seq_id, reaction: "rude" });
  await bob.send(conversation, "rude text");
  const alice = await signIn("alice");
  await alice.page.evaluate(axe.source);
  await alice.openChat("Hiking");

  await alice.actOnMessage("rude text", "Recall");
  await alice.submitDialog("Recall");
  await alice.actOnMessage("Bring water", "Who reacted");
  await expect(alice.button("Remove the reaction rude of rude name")).toBeVisible();
  await checkScreen(alice.page, "desktop-remove-reaction");
  await alice.submitDialog("Remove the reaction rude of rude name");
  await alice.button("Details").click();
  await alice.actOnPerson("bob", "Remove nickname");
  await alice.submitDialog("Remove nickname");
  await alice.button("Remove content").click();
  await alice.submitDialog("Remove");
  await expect(alice.page.getByRole("main")).not.toContainText("rude");
  expect(JSON.stringify(await bob.call("message.history", { conversation }))).not.toContain("rude");
});
