// Streaming replies.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { FrameReader, encodeFrame } from "#internal/frame.js";
import { operations, pushes } from "#internal/generated/tables.js";
import { Assembler } from "#internal/stream/assembler.js";
import { SILENCE_MS, StreamReader } from "#internal/stream/reader.js";
import type { PlatformOptions, Session, SessionOptions, StreamSnapshot, StreamWriter } from "skein-client";
import { callAnonymously, create, proto, streamStateOf, textOf } from "skein-client";
import { barePlatform } from "./support/bare.js";
import { TestNode, eventually, next } from "./support/node.js";

const node = await TestNode.create();
after(() => node.close());
let bots = 0;

/** Connects a new user and their bot, and starts their conversation. */
async function connectBot(server: TestNode, userOptions: Partial<SessionOptions> = {}) {
  const tokens = await server.register();
  const user = await server.connect({ ...userOptions, tokens });
  const { user: id } = await user.call("bot.create", { name: `bot-${++bots}` });
  const { apiKey } = await user.call("bot.key", { bot: id, name: "test", scopes: ["read", "send"] });
  const bot = await server.connect({ tokens: await callAnonymously(server.url, "bot.login", { apiKey }) });
  const { conversation } = await user.call("conversation.open", { user: id });
  await user.send(conversation, "a question");
  return { user, tokens, bot, conversation };
}

function watch(session: Session, stream: StreamWriter) {
  const seen: string[] = [];
  const stop = session.watchStream(stream, ({ state, text }) => seen.push(`${state}: ${text}`));
  const sees = (wanted: string) =>
    eventually(() => seen.at(-1) === wanted).catch(() => assert.equal(seen.at(-1), wanted));
  return { seen, stop, sees };
}

/** A link that loses the next `losses` pieces, and counts the reads of the text so far. */
function lossyLink() {
  const link = { losses: 0, reads: 0 };
  const openSocket: PlatformOptions["openSocket"] = (url, listener) => {
    const frames = new FrameReader();
    const received = (bytes: ArrayBuffer) => {
      for (const frame of frames.read(new Uint8Array(bytes))) {
        if (frame.operation === operations["message.stream_get"].number) link.reads++;
        if (frame.operation === pushes["push.stream"].number && link.losses > 0) link.losses--;
        else listener.received(encodeFrame(frame).buffer);
      }
    };
    return barePlatform.openSocket(url, { ...listener, received });
  };
  return { link, openSocket };
}

test("pieces are joined in any order, also if they repeat or overlap", () => {
  const pieces: [number, string][] = [
    [0, "é"],
    [2, "😀"],
    [2, "😀好"],
    [9, "!"],
  ];
  for (let order = 0; order < 4 ** 5; order++) {
    const chosen = Array.from(order.toString(4).padStart(5, "0"), Number);
    const assembler = new Assembler();
    for (const index of chosen) {
      assembler.add(...(pieces[index] as [number, string]));
      assert.ok("é😀好!".startsWith(assembler.text));
    }
    assert.equal(
      assembler.text === "é😀好!",
      [0, 2, 3].every((index) => chosen.includes(index)),
    );
  }
});

test("a silent stream is read again until it ends, and a shorter text does not replace a longer one", async (context) => {
  context.mock.timers.enable({ apis: ["setTimeout"] });
  const replies = [
    { state: 1, text: "ab" },
    { state: 1, text: "" },
    { state: 3, text: "a" },
  ];
  const read = context.mock.fn(() => Promise.resolve(create(proto.StreamTextSchema, replies.shift())));
  const seen: StreamSnapshot[] = [];
  await new StreamReader(read, (snapshot) => seen.push(snapshot)).refresh();
  for (let round = 0; round < 5; round++) {
    context.mock.timers.tick(SILENCE_MS);
    await new Promise(setImmediate);
  }
  assert.deepEqual(seen, [
    { state: "open", text: "ab" },
    { state: "interrupted", text: "a" },
  ]);
  assert.equal(read.mock.callCount(), 3);
});

test("a stream grows through a lost piece and for a late device, and ends as one unread message", async () => {
  const { link, openSocket } = lossyLink();
  const { user, tokens, bot, conversation } = await connectBot(node, { openSocket });
  const arrived = next(user, "message", ({ sender }) => sender === bot.user.id);
  const stream = await bot.openStream(conversation, { extras: { replyTo: { seqId: 1n } } });
  assert.equal(streamStateOf(await arrived), "open");
  const first = watch(user, stream);
  // One UTF-16 unit at a time, which cuts the emoji in two.
  const start = "\ufeff你好 😀 é";
  for (const unit of start.split("")) {
    stream.append(unit);
    await stream.flush();
  }
  await first.sees(`open: ${start}`);
  assert.equal(link.reads, 1);

  link.losses = 1;
  stream.append(" lost");
  await eventually(() => link.losses === 0);
  stream.append(" found");
  const text = `${start} lost found`;
  await first.sees(`open: ${text}`);
  const second = watch(user, stream);
  const late = watch(await node.connect({ tokens }), stream);
  await Promise.all([second.sees(`open: ${text}`), late.sees(`open: ${text}`)]);
  assert.equal(link.reads, 2);
  second.stop();

  // The receipt must cover the edit, or the server sends a push notification.
  const delivered = next(
    bot,
    "receipt",
    ({ deliveredSeq, user: id }) => id === user.user.id && deliveredSeq > stream.seqId,
  );
  const updated = next(user, "update");
  stream.append(".");
  await stream.finish();
  await Promise.all([first.sees(`finished: ${text}.`), late.sees(`finished: ${text}.`), delivered]);
  assert.deepEqual(second.seen, [`open: ${text}`]);
  assert.throws(() => stream.append("more"), { code: "closed" });
  const message = await updated;
  assert.deepEqual(
    [textOf(message), streamStateOf(message), message.extras?.replyTo?.seqId],
    [`${text}.`, "finished", 1n],
  );
  assert.equal((await user.conversation(conversation))?.unread, 1n);
  assert.equal(streamStateOf(await user.send(conversation, message)), undefined);
});

test("an abort keeps the text, and a recall or hiding removes it", async () => {
  const { user, bot, conversation } = await connectBot(node);
  const aborted = await bot.openStream(conversation);
  await assert.rejects(aborted.finish("x".repeat(17 << 10)), { code: "too_long" });
  aborted.append("half an");
  assert.throws(() => aborted.append("x".repeat(16 << 10)), { code: "too_long" });
  await aborted.abort();
  await watch(user, aborted).sees("interrupted: half an");
  const empty = await bot.openStream(conversation);
  await empty.finish();
  await watch(user, empty).sees("interrupted: …");

  const stream = await bot.openStream(conversation);
  const [reader, writer] = [watch(user, stream), watch(bot, stream)];
  stream.append("oops");
  await reader.sees("open: oops");
  await user.call("message.hide", { conversation, seqId: stream.seqId });
  await reader.sees("removed: ");
  await bot.call("message.recall", { conversation, seqId: stream.seqId });
  await Promise.all([writer.sees("removed: "), watch(user, stream).sees("removed: ")]);
  await assert.rejects(stream.flush(), { code: "not_allowed" });
  assert.throws(() => stream.append("more"), { code: "not_allowed" });
  await assert.rejects(user.openStream(conversation), { code: "forbidden" });
});

test("a writer sends its text again after the server has restarted", async () => {
  const { user, bot, conversation } = await connectBot(node);
  const stream = await bot.openStream(conversation);
  const reader = watch(user, stream);
  stream.append("before");
  await reader.sees("open: before");
  await node.kill();
  stream.append(", during");
  await node.start();
  await reader.sees("open: before, during");
  await stream.finish("another text");
  await reader.sees("finished: another text");
});

test("a pause does not interrupt a stream, and the end of the writer's session does", async (context) => {
  const impatient = await TestNode.create("limits.stream_idle_seconds=5");
  context.after(() => impatient.close());
  const [staying, leaving] = await Promise.all([connectBot(impatient), connectBot(impatient)]);
  const paused = await staying.bot.openStream(staying.conversation);
  const abandoned = await leaving.bot.openStream(leaving.conversation);
  abandoned.append("so far");
  await abandoned.flush();
  await leaving.bot.close();
  await watch(leaving.user, abandoned).sees("interrupted: so far");
  await paused.finish("at last");
  await watch(staying.user, paused).sees("finished: at last");
});
