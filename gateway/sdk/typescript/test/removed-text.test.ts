// Text that the server removes without a record.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { Connection } from "#internal/connection.js";
import { Replica } from "#internal/replica/replica.js";
import { auditPositions, cursors, owners, unverified } from "#internal/replica/tables.js";
import { Auditor } from "#internal/session/auditor.js";
import { Chore } from "#internal/session/chore.js";
import { ServerClock } from "#internal/timing.js";
import { socketUrl } from "#internal/url.js";
import { MemoryStore, type Store, proto, Watching, storedTokens, toBinary, toHex, uuid7 } from "skein-client";
import { SessionView, Timeline } from "skein-client/view";
import { barePlatform } from "./support/bare.js";
import { TestNode, eventually, holdsText } from "./support/node.js";

const node = await TestNode.create();
after(() => node.close());
const key = await node.createServiceKey("accounts");

/** Makes one pass of the audit, as a short session would. Returns the number of requests, and whether more is left. */
async function auditOnce(store: Store, passSteps: number) {
  const [owner, cursor] = await store.transaction("readonly", (reader) =>
    Promise.all([owners.get(reader, ["owner"]), cursors.get(reader, ["session"])]),
  );
  assert.ok(owner && cursor);
  const listener = { committed: () => undefined, rebuilt: () => undefined, failed: assert.ifError };
  const replica = new Replica(store, owner, toHex(cursor.history), new ServerClock(barePlatform.randomBytes), listener);
  let frames = 0;
  const connection = new Connection(
    socketUrl(node.url),
    (url, socketListener) => {
      const socket = barePlatform.openSocket(url, socketListener);
      return { ...socket, send: (bytes) => (frames++, socket.send(bytes)) };
    },
    60_000,
  );
  await connection.call("hello", { version: 1, token: (await storedTokens(store))?.accessToken });
  await new Promise<void>((resolve) => {
    const endSession = () => resolve(auditor.disconnected());
    const auditor: Auditor = new Auditor(replica, false, endSession, { passSteps, pauseMs: 60_000, restMs: 60_000 });
    auditor.start(connection);
  });
  connection.close();
  const position = await replica.read((reader) => auditPositions.get(reader, ["audit"]));
  return { requests: frames - 1, isDone: position === undefined };
}

test("an erased user's words leave the store: messages, previews, quotes, forwards and announcements", async () => {
  const store = new MemoryStore();
  const [alice, bob, carol] = await Promise.all([node.connect({ store }), node.connect(), node.connect()]);
  const { conversation: direct } = await carol.call("conversation.open", { user: alice.user.id });
  await carol.send(direct, "secret preview");
  // In these conversations, alice has no message of carol's.
  const { conversation: announced } = await carol.call("group.create", { name: "a", members: [alice.user.id] });
  await carol.call("group.announce", { conversation: announced, text: "secret announcement" });
  const { conversation: quoted } = await bob.call("group.create", { name: "q", members: [carol.user.id] });
  const { seqId } = await carol.send(quoted, "secret forward");
  const original = await carol.send(quoted, "secret quote");
  await bob.call("group.set", { conversation: quoted, set: { showsHistory: true } });
  await bob.call("group.add", { conversation: quoted, users: [alice.user.id] });
  await bob.send(quoted, "harmless");
  await bob.send(quoted, { content: "what?", extras: { replyTo: { seqId: original.seqId } } });
  const { conversation: forwarded } = await bob.call("conversation.open", { user: alice.user.id });
  await bob.send(forwarded, "harmless");
  const clientMsgId = uuid7(bob.now());
  await bob.call("message.forward", { conversation: quoted, clientMsgId, toConversation: forwarded, seqIds: [seqId] });
  for (const text of ["preview", "announcement", "forward", "quote"])
    await eventually(() => holdsText(store, `secret ${text}`));
  await alice.close();

  await node.post("user.delete", { user: String(carol.user.id), erase: true }, key);
  const reader = await node.connect({ tokens: await storedTokens(store) });
  for (const conversation of [direct, announced, quoted, forwarded]) {
    await eventually(async () => {
      const reply = await reader.call("message.history", { conversation });
      return !Buffer.from(toBinary(proto.HistoryReplySchema, reply)).includes("secret");
    });
  }
  const restarted = await node.open({ store });
  await eventually(async () => !(await holdsText(store, "secret")));
  assert.deepEqual([(await restarted.search("harmless")).length, (await restarted.search("what")).length], [2, 1]);
});

test("what an admin or an erasure removes leaves a connected device, its timeline and a watched room", async () => {
  const store = new MemoryStore();
  const [alice, bob, carol, dave] = await Promise.all([
    node.connect({ store }),
    node.connect(),
    node.connect(),
    node.connect(),
  ]);
  const members = [alice.user.id, carol.user.id];
  const { conversation } = await bob.call("group.create", { name: "team", members });
  await bob.call("group.set", { conversation, set: { watching: Watching.USERS } });
  const { seqId } = await bob.send(conversation, "harmless");
  await carol.call("group.nickname", { conversation, nickname: "rude name" });
  for (const reaction of ["rude", "secret"]) await carol.call("message.react", { conversation, seqId, reaction });
  const secret = await carol.send(conversation, "secret message");
  await bob.send(conversation, { content: "what?", extras: { replyTo: { seqId: secret.seqId } } });
  const [timeline, room] = [new Timeline(new SessionView(alice, store), conversation), dave.openRoom(conversation)];
  timeline.jumpToNewest();
  const has = (records: proto.Record[], text: string) =>
    records.some((record) => Buffer.from(toBinary(proto.RecordSchema, record)).includes(text));
  const isShown = (text: string) => has(timeline.slice.value?.rows ?? [], text);
  const isWatched = (text: string) =>
    has(
      room.state.messages.map(({ record }) => record),
      text,
    );
  await eventually(() => isShown("what?") && isShown("rude name") && isWatched("secret message"));

  await bob.call("group.remove_content", { field: "group.nickname", conversation, user: carol.user.id });
  await bob.call("group.remove_content", { field: "message.reaction", conversation, seqId, reaction: "rude" });
  await eventually(async () => !isShown("rude") && !(await holdsText(store, "rude")));

  await node.post("user.delete", { user: String(carol.user.id), erase: true }, key);
  await eventually(async () => !isShown("secret") && !(await holdsText(store, "secret")));
  await eventually(() => !isWatched("secret message"));
  assert.ok(isShown("harmless") && isWatched("harmless"));
  timeline.close();
});

test("a quote follows an edit of its original, and loses its text when the user hides that", async () => {
  const store = new MemoryStore();
  const [alice, bob] = await Promise.all([node.connect({ store }), node.connect()]);
  const { conversation } = await bob.call("conversation.open", { user: alice.user.id });
  const { seqId } = await bob.send(conversation, "anchovy");
  await bob.send(conversation, { content: "a reply", extras: { replyTo: { seqId, preview: "forged" } } });
  const quoted = async () => (await alice.history(conversation)).records.find(({ extras }) => extras)?.extras?.replyTo;
  await eventually(async () => (await quoted())?.preview === "anchovy");
  await bob.call("message.edit", { conversation, seqId, content: new TextEncoder().encode("herring") });
  await eventually(async () => (await quoted())?.preview === "herring");
  assert.equal(await holdsText(store, "anchovy"), false);
  await alice.call("message.hide", { conversation, seqId });
  await eventually(async () => !(await holdsText(store, "herring")));
});

test("the audit asks about one message of a sender, and short sessions together reach a recall in a left group", async () => {
  const store = new MemoryStore();
  const [alice, bob] = await Promise.all([node.connect({ store }), node.connect()]);
  const { conversation } = await bob.call("group.create", { name: "team", members: [alice.user.id] });
  await Promise.all(Array.from({ length: 250 }, (_, index) => bob.send(conversation, `m${index}`)));
  const { seqId } = await bob.send(conversation, "door code");
  await eventually(async () => (await alice.search("door code")).length === 1);
  assert.deepEqual(await auditOnce(store, 50), { requests: 1, isDone: true });

  await alice.call("group.leave", { conversation });
  await eventually(async () => (await alice.conversation(conversation))?.active === false);
  await alice.close();
  await bob.call("message.recall", { conversation, seqId });
  const marks = [];
  for (let session = 0; session < 3; session++) {
    assert.deepEqual(await auditOnce(store, 2), { requests: 1, isDone: false });
    marks.push((await store.transaction("readonly", (reader) => unverified.scan(reader))).length);
  }
  assert.deepEqual(marks, [0, 0, 1]);
  await node.open({ store });
  await eventually(async () => !(await holdsText(store, "door code")));
});

test("a conversation whose background work fails delays no other, and is tried again", async (context) => {
  const left = new Map([
    ["failing", 1],
    ["sound", 3],
  ]);
  const turns: string[] = [];
  const chore = new Chore({
    list: () => Promise.resolve([...left].filter(([, steps]) => steps > 0).map(([key]) => key)),
    step: (_connection, key) => {
      turns.push(key);
      if (key === "failing" && left.get("sound") !== 0) return Promise.reject(new Error("damaged"));
      return Promise.resolve(void left.set(key, (left.get(key) ?? 0) - 1));
    },
  });
  const connection = new Connection(socketUrl(node.url), (url, to) => barePlatform.openSocket(url, to), 60_000);
  context.after(() => connection.close());
  chore.connected(connection);
  await eventually(() => left.get("failing") === 0);
  assert.deepEqual([turns[0], turns.at(-1), left.get("sound")], ["failing", "failing", 0]);
});
