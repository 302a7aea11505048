// Calls between browsers that reach each other, on one node.

import axe from "axe-core";
import { PHONE } from "../support/fixtures.ts";
import { connectToWorker, listNotifications } from "../support/notifications.ts";
import { checkScreen } from "../support/screen.ts";
import type { Api } from "../support/server.ts";
import { Caller } from "./caller.ts";
import { expect, test } from "./fixtures.ts";

test("one tab answers a video call, which has its controls and ends with its page", async ({ server, join }) => {
  const [alice, bob] = await Promise.all([join(server.url, "alice"), join(server.url, "bob", PHONE)]);
  const otherTab = await Caller.open(await bob.page.context().newPage(), server.url);
  for (const user of [alice, bob]) await user.page.evaluate(axe.source);
  await alice.startChat("bob");
  await alice.button("Video call").click();
  await expect(alice.call).toContainText("Calling…");
  for (const tab of [bob, otherTab]) await expect(tab.ring("alice")).toContainText("Incoming video call");
  await checkScreen(bob.page, "phone-ring");
  expect(await alice.inspect()).toMatchObject({ connections: 0 });

  await bob.button("Answer").click();
  await expect(otherTab.ring("alice")).toBeHidden();
  for (const user of [alice, bob]) {
    await user.receives("frames");
    await user.receives("audioPackets");
    await expect(user.remoteVideo).toHaveJSProperty("videoWidth", 160);
    await expect(user.call.locator("audio")).toHaveJSProperty("paused", false);
    expect((await user.readStats()).path).not.toContain("relay");
  }
  expect(await otherTab.inspect()).toEqual({ connections: 0, liveTracks: 0, tones: 0 });
  await bob.button("Mute microphone").click();
  await expect(alice.call).toContainText("Their microphone is off");
  await checkScreen(alice.page, "desktop-call");
  await checkScreen(bob.page, "phone-call");

  await alice.button("Turn camera off").click();
  await expect(bob.remoteVideo).toBeHidden();
  // The browser picks the tab with this title, and captures a frame whenever it changes.
  const slides = await alice.page.context().newPage();
  await slides.setContent("<title>Slides</title><script>setInterval(() => document.body.append(0), 200)</script>");
  await alice.button("Share screen").click();
  await expect(bob.remoteVideo).toBeVisible();
  await bob.receives("frames");
  await alice.button("Stop sharing").click();
  await slides.close();
  await expect(bob.remoteVideo).toBeHidden();
  expect(await alice.inspect()).toMatchObject({ liveTracks: 1 });

  for (const user of [alice, bob]) await user.button("Minimize call").click();
  await alice.openChat("welcome");
  await bob.openChat("alice");
  await alice.receives("frames");
  await checkScreen(bob.page, "phone-call-bar");

  await bob.page.close();
  await expect(alice.call).toBeHidden();
  expect(await alice.inspect()).toMatchObject({ liveTracks: 0 });
  await expect(alice.chatRow("bob")).toContainText(/Video call, \d+:\d\d/);
});

test("calls are refused, missed, declined, replaced and ended from another device", async ({ server, join }) => {
  const [alice, bob] = await Promise.all([join(server.url, "alice", { permissions: [] }), join(server.url, "bob")]);
  const [aliceApi, carolApi] = await Promise.all([server.signIn("alice"), server.signIn("carol")]);
  await alice.startChat("bob");
  await alice.button("Audio call").click();
  await expect(alice.toast("Allow it in the browser's settings")).toBeVisible();
  await alice.page.context().grantPermissions(["microphone", "camera"]);
  await alice.breakDevices({ audio: "NotFoundError" });
  await alice.button("Audio call").click();
  await expect(alice.toast("None was found")).toBeVisible();

  await alice.breakDevices({ video: "NotFoundError" });
  await alice.button("Video call").click();
  await expect(alice.toast("sending only audio")).toBeVisible();
  await expect.poll(() => bob.inspect()).toMatchObject({ tones: 1 });
  await alice.button("Hang up").click();
  await expect(bob.chatRow("alice")).toContainText("Missed video call");
  await expect(bob.ring("alice")).toBeHidden();
  await expect(alice.texts).toHaveText(["Video call, not answered"]);
  await expect(alice.timeline).not.toContainText("edited");
  await alice.button("Message actions").click();
  await expect(alice.page.getByRole("menuitem", { name: "Reply", exact: true })).toBeVisible();
  await expect(alice.page.getByRole("menuitem", { name: "Edit" })).toBeHidden();
  await alice.page.keyboard.press("Escape");

  await alice.breakDevices({});
  await alice.button("Audio call").click();
  await bob.breakDevices({ audio: "unanswered" });
  await bob.button("Answer").click();
  await bob.breakDevices({});
  await bob.button("Answer").click();
  await alice.receives("audioPackets");
  // The server drops the signal of the camera, so it must be repeated to the new connection.
  await alice.goOffline();
  await bob.button("Turn camera on").click();
  await expect(bob.button("Turn camera off")).toBeVisible();
  await alice.page.context().setOffline(false);
  await expect(alice.remoteVideo).toBeVisible();
  await alice.receives("frames");
  await bob.openChat("alice");
  await expect(bob.page).toHaveTitle("Skein");
  await startCall(carolApi, "bob");
  await expect(bob.ring("carol")).toContainText("Answering ends your current call.");
  await bob.page.evaluate(axe.source);
  await checkScreen(bob.page, "desktop-second-ring");
  await bob.button("New chat").click();
  await checkScreen(bob.page, "desktop-ring-in-dialog");
  await bob.page.getByRole("dialog").getByRole("button", { name: "Decline" }).click();
  await bob.page.keyboard.press("Escape");
  await expect(bob.chatRow("carol")).toContainText("Call, declined");
  await startCall(carolApi, "bob");
  await bob.button("Answer").click();
  await expect(alice.call).toBeHidden();
  await expect(bob.call).toContainText("carol");
  await bob.button("Hang up").click();

  const bobApi = await server.signIn("bob");
  await bobApi.call("call.answer", await startCall(aliceApi, "bob"));
  await expect(alice.texts.last()).toHaveText("Call in progress");
  await expect(alice.button("End call")).toBeVisible();
  await alice.button("Audio call").click();
  await alice.submitDialog("End call");
  await expect(bob.texts.last()).toHaveText(/^Call(, \d+:\d\d)?$/);
  for (const user of [alice, bob]) await expect.poll(() => user.inspect()).toMatchObject({ liveTracks: 0, tones: 0 });

  await bob.button("Details").click();
  await bob.page.getByRole("switch", { name: /^Mute/ }).click();
  await expect(bob.chatRow("alice").getByLabel("Muted")).toBeVisible();
  await startCall(aliceApi, "bob");
  await expect(bob.ring("alice")).toBeVisible();
  expect(await bob.inspect()).toMatchObject({ tones: 0 });
});

test("a ring notifies once, from a push or a tab, and not after its end", async ({ server, join }) => {
  const bob = await join(server.url, "bob", { permissions: ["notifications"] });
  const deliver = await connectToWorker(bob.page, server.url);
  const shown = () => expect.poll(() => listNotifications(bob.page));
  const push = (type: string, seq: number, body = "") => {
    const expires = String(Date.now() + 600_000);
    return deliver(JSON.stringify({ type, conversation: "ab".repeat(16), seq: String(seq), body, expires }));
  };
  await push("message", 1, "hello");
  await push("ring", 2, "first ring");
  await shown().toEqual(["first ring", "hello"]);
  await push("ring_end", 2);
  await shown().toEqual(["hello"]);
  await push("ring_end", 3);
  await push("ring", 3, "late ring");
  await push("message", 3, "Missed call");
  await shown().toEqual(["Missed call"]);

  await bob.openTab("Settings");
  await bob.page.getByRole("switch", { name: "Notifications" }).click();
  await bob.setFocused(false);
  const carolApi = await server.signIn("carol");
  const call = await startCall(carolApi, "bob");
  await shown().toEqual(["Incoming call", "Missed call"]);
  await carolApi.call("call.end", call);
  await shown().toEqual(["Missed call", "carol: Missed call"]);
});

/** Rings from a device that carries no audio. */
async function startCall(caller: Api, callee: string): Promise<object> {
  const conversation = await caller.openDirect(callee);
  const { seq_id } = await caller.call<{ seq_id: number }>("call.start", { conversation, endpoint: "1" });
  return { conversation, seq_id, endpoint: "2" };
}
