// End-to-end encryption with the WebAssembly module, against a real node.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { after, test } from "node:test";
import { type Frame, FrameReader, encodeFrame } from "#internal/frame.js";
import { operations, pushes } from "#internal/generated/tables.js";
import { type PlatformOptions, type Session, login, type proto, unreadableOf } from "skein-client";
import { loadKeys } from "skein-client/encryption";
import { barePlatform } from "./support/bare.js";
import { PASSWORD, TestNode, eventually, listen, next } from "./support/node.js";

const node = await TestNode.create();
after(() => node.close());

const textOf = ({ content }: proto.Record) => Buffer.from(content).toString();

async function enrolled(): Promise<[Session, string]> {
  const session = await node.connect({ encryption: loadKeys() });
  const key = await session.encryption.createRecoveryKey();
  await session.encryption.enroll(key);
  return [session, key];
}

async function shows(session: Session, conversation: Uint8Array, expected: string[]): Promise<void> {
  const list = async () => (await session.history(conversation)).records.filter(({ kind }) => kind < 128);
  const texts = async () => (await list()).map((record) => unreadableOf(record) ?? textOf(record));
  await eventually(async () => String(await texts()) === String(expected)).catch(() => undefined);
  assert.deepEqual(await texts(), expected);
}

/** A chat with one message, and a new device of its recipient, whose frames from the server go through `link.relay`. */
async function chatWithNewDevice() {
  const [[alice], [bob, key]] = await Promise.all([enrolled(), enrolled()]);
  const { conversation } = await alice.call("conversation.open", { user: bob.user.id });
  await alice.encryption.encrypt(conversation);
  await alice.send(conversation, "first");
  const link = { relay: (frame: Frame, pass: (frame: Frame) => void) => pass(frame) };
  const openSocket: PlatformOptions["openSocket"] = (url, listener) => {
    const [reader, pass] = [new FrameReader(), (frame: Frame) => listener.received(encodeFrame(frame).buffer)];
    const received = (bytes: ArrayBuffer) => {
      for (const frame of reader.read(new Uint8Array(bytes))) link.relay(frame, pass);
    };
    return barePlatform.openSocket(url, { ...listener, received });
  };
  const tokens = await login(node.url, { name: bob.user.name, password: PASSWORD });
  const tablet = await node.connect({ tokens, openSocket, encryption: loadKeys() });
  await shows(tablet, conversation, ["waiting"]);
  return { alice, tablet, key, conversation, link };
}

// This comes first, because the module is loaded only once.
test("a download of the module that stalls fails", async (context) => {
  const server = createServer((_, response) => response.write("the first bytes"));
  context.after(() => server.close().closeAllConnections());
  const url = `http://127.0.0.1:${await listen(server)}/keys.wasm`;
  context.mock.timers.enable({ apis: ["setTimeout"] });
  const failure = assert.rejects(loadKeys(url)(), /sent nothing for 30000 ms/);
  await once(server, "request");
  const clock = setInterval(() => context.mock.timers.tick(1000), 1);
  await failure.finally(() => clearInterval(clock));
});

test("messages, edits, threads and files open on a peer, and on a new device once it has the key", async () => {
  const [[alice], [bob, key]] = await Promise.all([enrolled(), enrolled()]);
  const { conversation } = await alice.call("conversation.open", { user: bob.user.id });
  await alice.encryption.encrypt(conversation);
  const { seqId } = await alice.send(conversation, "anchovy");
  await alice.call("message.edit", { conversation, seqId, content: Buffer.from("sardine") });
  const arrival = next(alice, "message", ({ sender }) => sender === bob.user.id);
  const files = [{ data: Buffer.from("mackerel"), name: "herring.txt", type: "text/plain" }];
  const replyTo = { seqId, sender: alice.user.id, preview: "sardine" };
  await bob.enqueue(conversation, { content: "pilchard", files, extras: { thread: seqId, replyTo } });
  const [media = 0n] = (await arrival).extras?.media ?? [];
  assert.equal(await (await alice.download(media)).text(), "mackerel");
  assert.equal((await alice.encryption.file(media))?.name, "herring.txt");
  assert.equal((await alice.call("media.get", { media })).name, "");
  const replies = (await bob.thread(conversation, seqId)).records;
  assert.deepEqual(
    replies.map((reply) => [textOf(reply), reply.extras?.replyTo?.preview]),
    [["pilchard", ""]],
  );
  await assert.rejects(bob.call("conversation.draft", { conversation, text: "leak" }), { code: "not_allowed" });
  const [content, tooLong] = [Buffer.alloc(16_385, "x"), { code: "too_long", message: /at most 16384 bytes/ }];
  await assert.rejects(alice.send(conversation, { content }), tooLong);
  await assert.rejects(alice.call("message.edit", { conversation, seqId, content }), tooLong);

  // The row of a new conversation is read after its first record has arrived.
  await eventually(async () => (await bob.conversation(conversation)) !== undefined);
  assert.equal((await bob.conversation(conversation))?.encryptedFrom, bob.encryption.encryptedFrom(conversation));

  const signIn = () => login(node.url, { name: bob.user.name, password: PASSWORD });
  const tablet = await node.connect({ tokens: await signIn(), encryption: loadKeys() });
  await shows(tablet, conversation, ["waiting", "waiting"]);
  await assert.rejects(tablet.encryption.enroll(key.slice(1)), { code: "bad_field" });
  await tablet.encryption.enroll(key);
  await shows(tablet, conversation, ["sardine", "pilchard"]);
  await alice.send(conversation, "for both");
  await Promise.all([bob, tablet].map((device) => shows(device, conversation, ["sardine", "pilchard", "for both"])));

  const unable = await node.connect({ tokens: await signIn() });
  await assert.rejects(unable.send(conversation, "leak"), { code: "not_allowed" });
});

test("a member who has returned sees the edits since, and the version that they had of the others", async () => {
  const [[alice], [bob]] = await Promise.all([enrolled(), enrolled()]);
  const { conversation } = await alice.call("group.create", { name: "team", members: [bob.user.id] });
  await alice.encryption.encrypt(conversation);
  const [first, second] = [await alice.send(conversation, "one"), await alice.send(conversation, "two")];
  await shows(bob, conversation, ["one", "two"]);
  await bob.call("group.leave", { conversation });
  await alice.call("message.edit", { conversation, seqId: first.seqId, content: Buffer.from("while away") });
  await alice.call("group.add", { conversation, users: [bob.user.id] });
  await alice.call("message.edit", { conversation, seqId: second.seqId, content: Buffer.from("since") });
  await shows(bob, conversation, ["one", "since"]);
});

test("history opens when a refresh completes an interrupted enrolment", async () => {
  const { tablet, key, conversation, link } = await chatWithNewDevice();
  let hasEnrolled = false;
  link.relay = (frame, pass) => {
    hasEnrolled ||= frame.operation === operations["keys.enroll"].number;
    const confirms = hasEnrolled && frame.operation === operations["keys.account"].number;
    pass(confirms ? { ...frame, body: Uint8Array.of(0xff) } : frame);
  };
  await assert.rejects(tablet.encryption.enroll(key));
  link.relay = (frame, pass) => pass(frame);
  await tablet.encryption.refresh();
  await shows(tablet, conversation, ["first"]);
});

test("a message opens although its key arrives while it waits behind a gap", async () => {
  const { alice, tablet, key, conversation, link } = await chatWithNewDevice();
  /** Sends a message, and keeps the frames of an operation that it causes from the device. */
  const sendWithholding = async (text: string, { number }: { number: number }) => {
    const frames: (() => void)[] = [];
    link.relay = (frame, pass) => {
      if (frame.operation !== number || !Buffer.from(frame.body).includes(conversation)) pass(frame);
      else frames.push(() => pass(frame));
    };
    const { seqId } = await alice.send(conversation, text);
    await eventually(() => frames.length > 0);
    link.relay = (frame, pass) => pass(frame);
    return { seqId, release: () => frames.forEach((release) => release()) };
  };
  await sendWithholding("missed", pushes["push.deliver"]);
  const held = await sendWithholding("held", operations["message.history"]);
  const arrival = next(tablet, "message", ({ seqId }) => seqId === held.seqId);
  const recovery = next(tablet, "encryption", ({ status }) => status === "ready");
  await Promise.all([recovery, next(tablet, "update"), tablet.encryption.enroll(key)]);
  // The work after a recovery would open the message by chance. It needs only the store, so it ends before this reply.
  await tablet.encryption.devices();

  held.release();
  await arrival;
  await shows(tablet, conversation, ["first", "missed", "held"]);
});

test("a burst of messages does not delay the next attempt to read their key", async () => {
  const { alice, tablet, key, conversation, link } = await chatWithNewDevice();
  link.relay = (frame, pass) =>
    pass(frame.operation === operations["keys.log"].number ? { ...frame, body: Uint8Array.of(0xff) } : frame);
  await tablet.encryption.enroll(key);
  const texts = Array.from({ length: 16 }, (_, index) => String(index));
  for (const text of texts) {
    await Promise.all([next(tablet, "message"), alice.send(conversation, text)]);
    // Each attempt takes a few round trips, and ends before the next message.
    for (let trips = 0; trips < 4; trips++) await tablet.encryption.devices();
  }
  link.relay = (frame, pass) => pass(frame);
  await shows(tablet, conversation, ["first", ...texts]);
});

test("a session whose user has no encrypted conversation loads nothing", async () => {
  const { alice, bob, conversation } = await node.connectPair({ encryption: () => assert.fail("it was loaded") });
  await Promise.all([alice.send(conversation, "plain"), next(bob, "message")]);
  await shows(alice, conversation, ["plain"]);
});
