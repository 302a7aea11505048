// Rooms, for users and guests, against a real node.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { type TestContext, after, test } from "node:test";
import { Guest, type GuestOptions, Kind, MemoryStore, type PlatformOptions, type Room, Watching } from "skein-client";
import { create, fromBinary, proto, textOf, toBinary, toHex } from "skein-client";
import { FrameReader, encodeFrame } from "#internal/frame.js";
import { errorNumbers, operations, pushes } from "#internal/generated/tables.js";
import { barePlatform } from "./support/bare.js";
import { TestNode, eventually, holdsText } from "./support/node.js";
import { Proxy } from "./support/proxy.js";
import { readExample } from "./support/readme.js";

const node = await TestNode.create("abuse.user_messages=off", "abuse.guests=true", "abuse.watch_records=off");
after(() => node.close());

async function createRoom(server = node, watching: number = Watching.ANYONE) {
  const owner = await server.connect();
  const { conversation } = await owner.call("group.create", { name: "Launch" });
  await owner.send(conversation, "before the opening");
  await owner.call("group.set", { conversation, set: { watching, watchersPost: true } });
  return { owner, conversation };
}

function openGuest(context: TestContext, options: Partial<GuestOptions> = {}): Guest {
  const guest = new Guest({ url: node.url, ...options });
  context.after(() => guest.close());
  return guest;
}

const listTexts = (room: Room) => room.state.messages.map(({ record }) => (record.removed ? "-" : textOf(record)));
const shows = (room: Room, ...texts: string[]) => eventually(() => listTexts(room).join() === texts.join());
const reaches = (room: Room, state: string) => eventually(() => room.state.status.state === state);

async function endOf(room: Room) {
  await reaches(room, "ended");
  const { status, messages } = room.state;
  assert.deepEqual(messages, []);
  return status.state === "ended" ? status.error?.code : undefined;
}

/** A socket that counts requests, and lets a test drop or rewrite the server's frames. */
function tappedLink() {
  type Frame = Parameters<typeof encodeFrame>[0];
  const link = { sent: [] as Frame[], rewrite: (frame: Frame): Frame | "disconnect" => frame };
  const openSocket: PlatformOptions["openSocket"] = (url, listener) => {
    const [incoming, outgoing] = [new FrameReader(), new FrameReader()];
    const received = (bytes: ArrayBuffer) => {
      for (const frame of incoming.read(new Uint8Array(bytes))) {
        const rewritten = link.rewrite(frame);
        if (rewritten === "disconnect") listener.closed();
        else listener.received(encodeFrame(rewritten).buffer);
      }
    };
    const socket = barePlatform.openSocket(url, { ...listener, received });
    const send = (bytes: ArrayBuffer) => {
      link.sent.push(...outgoing.read(new Uint8Array(bytes)));
      socket.send(bytes);
    };
    return { send, close: () => socket.close() };
  };
  const listSent = (name: keyof typeof operations) =>
    link.sent.filter(({ operation }) => operation === operations[name].number);
  return { link, openSocket, listSent };
}

test("a guest follows names, edits, reactions, recalls, settings and expiry, to the close", async (context) => {
  const { owner, conversation } = await createRoom();
  await owner.call("profile.set", { nickname: "Host" });
  const { seqId } = await owner.send(conversation, "first");
  const room = openGuest(context).openRoom(conversation);
  await shows(room, "first");
  const [first] = room.state.messages;
  assert.deepEqual([first?.senderName, first?.admin, room.state.settings?.name], ["Host", true, "Launch"]);
  await assert.rejects(room.post("hello"), { code: "unauthenticated" });

  await owner.call("message.edit", { conversation, seqId, content: new TextEncoder().encode("edited") });
  await owner.call("message.react", { conversation, seqId, reaction: "👍" });
  await owner.call("group.set", { conversation, set: { name: "Landing", slowSeconds: 5 } });
  await owner.send(conversation, { content: "reply", extras: { replyTo: { seqId, preview: "edited" } } });
  await shows(room, "edited", "reply");
  assert.equal(room.state.messages[0]?.record.changes?.reactions[0]?.count, 1);
  const settings = { description: "", watching: Watching.ANYONE, watchersPost: true, adminsPost: false };
  assert.deepEqual(room.state.settings, { ...settings, name: "Landing", slowSeconds: 5 });
  await owner.call("message.recall", { conversation, seqId });
  await shows(room, "-", "reply");
  assert.equal(room.state.messages[1]?.record.extras?.replyTo?.preview, "");

  const seen = new Set<string>();
  room.on("change", () => listTexts(room).forEach((text) => seen.add(text)));
  await owner.call("conversation.expire", { conversation, lifetimeMs: 5000n });
  await owner.send(conversation, "brief");
  await eventually(() => seen.has("brief"));
  await shows(room, "-", "reply");

  await owner.call("group.set", { conversation, set: { watching: Watching.USERS } });
  assert.equal(await endOf(room), "no_such_conversation");
});

test("a watcher posts texts and files, gets refusals, and has nothing in the store", async () => {
  const { owner, conversation } = await createRoom();
  const store = new MemoryStore();
  const viewer = await node.connect({ store });
  const room = viewer.openRoom(conversation);
  const files = [{ data: new Uint8Array([1, 2, 3]), name: "three.bin" }];
  const [, withFile] = await Promise.all([room.post("in public"), room.post({ extras: { preview: "a file" }, files })]);
  assert.deepEqual([listTexts(room), withFile.kind], [["in public", "a file"], Kind.File]);
  assert.deepEqual([...(await owner.downloadBytes(withFile.extras?.media[0] ?? 0n))], [1, 2, 3]);

  await owner.call("group.set", { conversation, set: { slowSeconds: 600 } });
  await room.post("slowly");
  await assert.rejects(room.post("too soon"), { code: "slow_mode" });
  await owner.send(conversation, "last");
  await shows(room, "in public", "a file", "slowly", "last");
  assert.deepEqual([viewer.pending(), await viewer.conversation(conversation)], [[], undefined]);
  assert.equal(await holdsText(store, "in public"), false);

  await owner.call("group.ban", { conversation, users: [viewer.user.id] });
  assert.equal(await endOf(room), "banned");
  await assert.rejects(room.post("again"), { code: "banned" });
});

test("a member's post reaches their own store too", async () => {
  const { owner, conversation } = await createRoom();
  await eventually(async () => (await owner.conversation(conversation)) !== undefined);
  await owner.openRoom(conversation).post("from the host");
  await eventually(async () => (await owner.search("from the host")).length === 1);
});

test("a post whose acknowledgement is lost is stored once, and a waiting one fails at the close", async () => {
  const { owner, conversation } = await createRoom();
  const { link, openSocket, listSent } = tappedLink();
  const room = (await node.connect({ openSocket })).openRoom(conversation);
  const isFirstAck = (operation: number) =>
    operation === operations["message.send"].number && listSent("message.send").length === 1;
  link.rewrite = (frame) => (isFirstAck(frame.operation) ? "disconnect" : frame);
  await Promise.all([room.post("once"), room.post("next")]);
  assert.equal(listSent("message.send").length, 3);
  await owner.send(conversation, "last");
  await shows(room, "once", "next", "last");

  const waiting = room.post("never");
  room.close();
  await assert.rejects(waiting, { code: "closed" });
  assert.equal(listSent("message.send").length, 3);
});

test("a room goes on after a lost connection and after a watch that was too slow", async (context) => {
  const { owner, conversation } = await createRoom();
  const [proxy, { link, openSocket, listSent }] = [await Proxy.start(context, node), tappedLink()];
  const guest = openGuest(context, { url: proxy.url, openSocket });
  const { seqId } = await owner.send(conversation, "one");
  const room = guest.openRoom(conversation);
  const received: bigint[] = [];
  room.on("record", (record) => received.push(record.seqId - seqId));
  await shows(room, "one");
  proxy.cut();
  await reaches(room, "connecting");
  await owner.call("message.recall", { conversation, seqId });
  await owner.send(conversation, "two");
  proxy.restore();
  guest.reconnect();
  await shows(room, "-", "two");

  link.rewrite = (frame) => {
    if (frame.operation !== pushes["push.watched"].number) return frame;
    const ended = { code: errorNumbers.busy, retryAfterMs: 1n };
    const last = create(proto.WatchedSchema, { conversation, uptoSeq: seqId + 2n, ended });
    return { ...frame, body: toBinary(proto.WatchedSchema, last) };
  };
  await owner.send(conversation, "three");
  await shows(room, "-", "two", "three");
  const positions = listSent("group.watch").map(({ body }) => fromBinary(proto.WatchGroupSchema, body).afterSeq);
  assert.deepEqual(positions, [0n, seqId, seqId + 2n]);
  assert.deepEqual(received, [-1n, 0n, 1n, 2n, 3n]);
});

test("two rooms of one group share a watch, which ends with the last", async () => {
  const { owner, conversation } = await createRoom();
  const { openSocket, listSent } = tappedLink();
  const viewer = await node.connect({ openSocket });
  const [first, second] = [viewer.openRoom(conversation), viewer.openRoom(conversation)];
  await second.post("one");
  await shows(first, "one");
  first.close();
  await owner.send(conversation, "two");
  await shows(second, "one", "two");
  assert.deepEqual([await endOf(first), listSent("group.unwatch").length], [undefined, 0]);
  second.close();
  const third = viewer.openRoom(conversation);
  await shows(third, "one", "two");
  assert.deepEqual([listSent("group.watch").length, listSent("group.unwatch").length], [2, 1]);
  await viewer.close();
  assert.deepEqual([await endOf(third), await endOf(viewer.openRoom(conversation))], [undefined, undefined]);
});

test("a room keeps its newest 200 messages", async () => {
  const { owner, conversation } = await createRoom();
  const room = owner.openRoom(conversation);
  await reaches(room, "live");
  const texts = Array.from({ length: 210 }, (_, n) => String(n));
  await Promise.all(texts.map((text) => owner.send(conversation, text)));
  await shows(room, ...texts.slice(10));
});

test("a server that refuses guests, skips, limits senders and is restored", async (context) => {
  const strict = await TestNode.create("abuse.watch_records=1/1h", "abuse.user_messages=8/1s");
  context.after(() => strict.close());
  const { owner, conversation } = await createRoom(strict);
  assert.equal(await endOf(openGuest(context, { url: strict.url }).openRoom(conversation)), "forbidden");

  const viewer = await strict.connect();
  const { conversation: direct } = await viewer.call("conversation.open", { user: owner.user.id });
  const restore = strict.backUp();
  const [own, other] = [viewer.openRoom(conversation), owner.openRoom(conversation)];
  await reaches(other, "live");
  // The rate limit refuses both the posts and the queue, which share the connection's epoch.
  const texts = Array.from({ length: 12 }, (_, n) => String(n));
  const sent = await Promise.all(texts.flatMap((text) => [own.post(text), viewer.send(direct, text)]));
  const inOrder = (id: Uint8Array) =>
    sent.filter((one) => toHex(one.conversation) === toHex(id)).sort((a, b) => Number(a.seqId - b.seqId));
  assert.deepEqual([inOrder(conversation).map(textOf), inOrder(direct).map(textOf)], [texts, texts]);
  assert.deepEqual(listTexts(own), texts);
  await eventually(() => other.state.messages.length + other.state.skipped === texts.length);
  const placed = other.state.messages.reduce((sum, { skippedBefore }) => sum + skippedBefore, 0);
  assert.equal(placed, other.state.skipped);

  await restore();
  await owner.send(conversation, "after the restore");
  await shows(own, "after the restore");
});

test("a guest goes on after the server has drained and restarted", async (context) => {
  const { owner, conversation } = await createRoom();
  await owner.send(conversation, "before");
  const room = openGuest(context).openRoom(conversation);
  await shows(room, "before");
  await node.kill("SIGTERM");
  await node.start();
  await owner.send(conversation, "after");
  await shows(room, "before", "after");
});

test("a server without rooms is refused clearly", async () => {
  const { conversation } = await createRoom();
  const { link, openSocket } = tappedLink();
  link.rewrite = (frame) => {
    if (frame.operation !== operations.hello.number) return frame;
    const hello = fromBinary(proto.HelloReplySchema, frame.body);
    hello.capabilities = hello.capabilities.filter((name) => name !== "rooms");
    return { ...frame, body: toBinary(proto.HelloReplySchema, hello) };
  };
  const session = await node.connect({ openSocket });
  assert.equal(await endOf(session.openRoom(conversation)), "not_allowed");
  const opening = session.call("group.set", { conversation, set: { watchersPost: false } });
  await assert.rejects(opening, { code: "not_allowed", message: /support rooms/ });
});

test("the README's guest prints a room, and exits when that closes", async (context) => {
  const { owner, conversation } = await createRoom();
  await owner.send(conversation, "hello");
  const script = readExample("watch.mjs", node.url);
  const child = spawn(process.execPath, ["--input-type=module", "-e", script, "watch.mjs", toHex(conversation)]);
  context.after(() => child.kill());
  let output = "";
  child.stdout.on("data", (chunk: Buffer) => (output += chunk.toString()));
  const closed = once(child, "close");
  await eventually(() => output !== "");
  await owner.call("group.set", { conversation, set: { watching: Watching.NOBODY } });
  await closed;
  assert.equal(output, "hello\nended: no_such_conversation\n");
});
