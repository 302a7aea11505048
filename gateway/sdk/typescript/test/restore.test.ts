// What a store keeps when its server is restored, against a real node.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { Kind, type Session, textOf } from "skein-client";
import { TestNode, eventually, next } from "./support/node.js";

/** Each stored message's text, the text of its quote, and the number of its reactions. */
async function shown(session: Session, conversation: Uint8Array): Promise<string[]> {
  const { records } = await session.history(conversation, { storedOnly: true });
  return records
    .filter(({ kind }) => kind === Kind.Text)
    .map((one) => `${textOf(one)}/${one.extras?.replyTo?.preview ?? ""}/${one.changes?.reactions.length ?? 0}`);
}

function shows(session: Session, conversation: Uint8Array, expected: string[]): Promise<void> {
  return eventually(async () => isDeepStrictEqual(await shown(session, conversation), expected));
}

test("a store keeps what a restored server has, without the changes that it has lost", async (context) => {
  const node = await TestNode.create("abuse.user_messages=off");
  context.after(() => node.close());
  const { alice, bob, conversation } = await node.connectPair();
  for (const text of ["edited", "recalled", "hidden", "liked"]) await alice.send(conversation, text);
  for (const seqId of [1n, 2n, 3n]) await alice.send(conversation, { content: "re", extras: { replyTo: { seqId } } });
  const saved = ["edited//0", "recalled//0", "hidden//0", "liked//0", "re/edited/0", "re/recalled/0", "re/hidden/0"];
  await shows(bob, conversation, saved);
  const restore = node.backUp();

  await bob.call("message.hide", { conversation, seqId: 3n });
  await alice.call("message.edit", { conversation, seqId: 1n, content: new TextEncoder().encode("lost") });
  await alice.call("message.recall", { conversation, seqId: 2n });
  await alice.call("message.react", { conversation, seqId: 4n, reaction: "+1" });
  await alice.send(conversation, "lost");
  await shows(bob, conversation, ["lost//0", "//0", "liked//1", "re/lost/0", "re//0", "re//0", "lost//0"]);

  const received: string[] = [];
  bob.on("message", (message) => received.push(textOf(message)));
  await Promise.all([next(alice, "reset"), next(bob, "reset"), restore()]);
  await alice.send(conversation, "new");
  await shows(bob, conversation, [...saved, "new//0"]);
  assert.deepEqual(received, ["new"]);
});
