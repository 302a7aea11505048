// Threads in the store, the offline queue and a timeline, against a real node.

import assert from "node:assert/strict";
import { type TestContext, after, test } from "node:test";
import { MemoryStore, type PlatformOptions, type Session, type proto, textOf, threadOf } from "skein-client";
import { SessionView, Timeline } from "skein-client/view";
import { barePlatform } from "./support/bare.js";
import { TestNode, eventually, hasState, next } from "./support/node.js";
import { Proxy } from "./support/proxy.js";

const node = await TestNode.create("abuse.user_messages=off");
after(() => node.close());

const reply = (session: Session, { conversation, seqId }: proto.Record, content: string) =>
  session.send(conversation, { content, extras: { thread: seqId } });
const recall = (session: Session, { conversation, seqId }: proto.Record) =>
  session.call("message.recall", { conversation, seqId });

/** Whether a root has this count and this newest reply. */
function has(root: proto.Record | undefined, count: number, newest?: proto.Record): boolean {
  return root !== undefined && (root.thread?.count ?? 0) === count && root.thread?.newestSeq === newest?.seqId;
}

function stores(session: Session, { conversation, seqId }: proto.Record, count: number, newest?: proto.Record) {
  return eventually(async () =>
    has((await session.thread(conversation, seqId, { storedOnly: true })).root, count, newest),
  );
}

async function openTimeline(context: TestContext, view: SessionView, conversation: Uint8Array, thread?: bigint) {
  await view.load();
  const timeline = new Timeline(view, conversation, thread);
  context.after(() => timeline.close());
  timeline.jumpToNewest();
  await eventually(() => timeline.slice.value !== undefined);
  return timeline;
}

test("a stored root follows its replies live, after an absence, and through recalls, hiding and expiry", async (context) => {
  const proxy = await Proxy.start(context, node);
  const { alice, bob, conversation } = await node.connectPair({ url: proxy.url });
  const root = await alice.send(conversation, "root");
  const [first, second] = [await reply(bob, root, "first"), await reply(alice, root, "second")];
  await stores(alice, root, 2, second);
  await alice.call("message.edit", { conversation, seqId: second.seqId, content: Buffer.from("edited") });

  proxy.cut();
  const [third, fourth] = [await reply(bob, root, "third"), await reply(bob, root, "fourth")];
  await Promise.all([recall(bob, fourth), recall(bob, first)]);
  proxy.restore();
  await stores(alice, root, 2, third);
  assert.deepEqual((await alice.thread(conversation, root.seqId)).records.map(textOf), ["edited", "third"]);

  await recall(alice, root);
  await alice.call("message.hide", { conversation, seqId: third.seqId });
  await stores(alice, root, 1, second);
  await alice.call("conversation.expire", { conversation, lifetimeMs: 1000n });
  const { sentAtMs } = await reply(bob, root, "brief");
  await eventually(() => alice.now() > sentAtMs + 1000n);
  await stores(alice, root, 1, second);
  await stores(bob, root, 2, third);
});

test("an erased reply leaves its root's count", async () => {
  const [store, key] = [new MemoryStore(), await node.createServiceKey("accounts")];
  const { alice, bob, conversation } = await node.connectPair({ store });
  const root = await alice.send(conversation, "root");
  const [kept, erased] = [await reply(alice, root, "kept"), await reply(bob, root, "erased")];
  await stores(alice, root, 2, erased);
  await node.post("user.erase", { user: String(bob.user.id) }, key);
  await alice.close();
  await stores(await node.open({ store }), root, 1, kept);
});

test("a reply with a file waits offline, and stays in its thread through an edit", async (context) => {
  const proxy = await Proxy.start(context, node);
  const { alice, bob, conversation } = await node.connectPair({ url: proxy.url });
  const root = await alice.send(conversation, "root");
  proxy.cut();
  await next(alice, "status", hasState("offline"));
  const { id } = await alice.enqueue(conversation, {
    extras: { thread: root.seqId },
    files: [{ data: Uint8Array.of(7) }],
  });
  await alice.editPending(id, { extras: { preview: "map" } });
  const arrival = next(bob, "message", (message) => textOf(message) === "map");
  proxy.restore();
  const sent = await arrival;
  assert.deepEqual([threadOf(sent), sent.extras?.media.length], [root.seqId, 1]);
  await stores(alice, root, 1, sent);
  await assert.rejects(reply(alice, sent, "nested"), { code: "bad_field" });
});

test("a thread whose root is not stored is read in pages, and its timeline stays current", async (context) => {
  const [tokens, bob] = await Promise.all([node.register(), node.connect()]);
  const { conversation } = await bob.call("conversation.open", { user: tokens.user });
  const root = await bob.send(conversation, "root");
  const texts = Array.from({ length: 70 }, (_, index) => `reply ${index}`);
  const sent = await Promise.all(texts.map((text) => reply(bob, root, text)));
  await Promise.all(Array.from({ length: 210 }, () => bob.send(conversation, "other")));
  const store = new MemoryStore();
  const alice = await node.connect({ tokens, store });
  const offline = await alice.thread(conversation, root.seqId, { storedOnly: true });
  assert.deepEqual(offline, { records: [], more: true, root: undefined });

  const timeline = await openTimeline(context, new SessionView(alice, store), conversation, root.seqId);
  const rows = () => timeline.slice.value?.rows ?? [];
  assert.deepEqual(rows().map(textOf), texts.slice(10));
  await timeline.jumpTo(1n, () => undefined);
  timeline.loadNewer();
  await eventually(() => timeline.slice.value?.hasNewer === false);
  assert.deepEqual(rows().map(textOf), ["root", ...texts]);

  const live = await reply(bob, root, "live");
  await eventually(() => has(rows()[0], 71, live));
  await Promise.all([live, sent[69] ?? root].map((message) => recall(bob, message)));
  await eventually(() => has(rows()[0], 69, sent[68]));
  assert.deepEqual(rows().map(textOf), ["root", ...texts.slice(0, -1)]);
  assert.equal(timeline.canMarkRead(live.seqId), false);
  await assert.rejects(alice.thread(conversation, 9999n), { code: "bad_range" });
});

test("a server without threads gets no reply, and the messages behind it are sent", async () => {
  // The server confirms only the capabilities that it knows.
  const openSocket: PlatformOptions["openSocket"] = (url, listener) => {
    const socket = barePlatform.openSocket(url, listener);
    const send = (frame: ArrayBuffer) => {
      const at = Buffer.from(frame).indexOf("threads");
      if (at >= 0) Buffer.from(frame).write("unknown", at);
      socket.send(frame);
    };
    return { send, close: () => socket.close() };
  };
  const { alice, conversation } = await node.connectPair({ openSocket });
  const root = await alice.send(conversation, "root");
  const refused = assert.rejects(reply(alice, root, "reply"), { code: "not_allowed", message: /support threads/ });
  assert.equal((await alice.send(conversation, "behind")).seqId, root.seqId + 1n);
  await refused;
});

test("a reply that a restore has lost with its root comes back as an ordinary message", async (context) => {
  const restored = await TestNode.create();
  context.after(() => restored.close());
  const { alice, bob, conversation } = await restored.connectPair();
  const kept = await bob.send(conversation, "kept");
  const restore = restored.backUp();
  await reply(alice, await bob.send(conversation, "lost"), "to the lost one");
  await stores(alice, kept, 1, await reply(alice, kept, "to the kept one"));
  await restore();
  await eventually(() => alice.pending().length === 2);
  assert.deepEqual(
    alice.pending().map(({ message }) => threadOf(message)),
    [undefined, kept.seqId],
  );
  await stores(alice, kept, 0);
});
