// End-to-end encryption with the WebAssembly module, against a real node.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { type Session, login, type proto, unreadableOf } from "skein-client";
import { loadKeys } from "skein-client/encryption";
import { PASSWORD, TestNode, eventually, next } from "./support/node.js";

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

test("a session whose user has no encrypted conversation loads nothing", async () => {
  const { alice, bob, conversation } = await node.connectPair({ encryption: () => assert.fail("it was loaded") });
  await Promise.all([alice.send(conversation, "plain"), next(bob, "message")]);
  await shows(alice, conversation, ["plain"]);
});
