// The parts that need no server.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { FrameReader, encodeFrame } from "#internal/frame.js";
import { describeUserAgent } from "#internal/platform/describe.js";
import { decodeWithoutDecoder, encodeWithoutEncoder } from "#internal/platform/utf8.js";
import { Batch, type Change } from "#internal/replica/batch.js";
import { readPage } from "#internal/replica/queries.js";
import { unverified } from "#internal/replica/tables.js";
import { comparePage } from "#internal/session/forks.js";
import { FILL_FAILURES_MAX, FILL_RETRIES_MAX, GAP_GRACE_MS, HELD_RECORDS_MAX, Inbox } from "#internal/session/inbox.js";
import { backoffMs } from "#internal/timing.js";
import { ipconfUrl, socketUrl } from "#internal/url.js";
import { MemoryStore, create, createMatcher, foldText, proto, toHex } from "skein-client";
import { expectedProbe, probeStore } from "./support/store-contract.js";

const conversation = new Uint8Array(16).fill(7);
const record = (seqId: number) => create(proto.RecordSchema, { conversation, seqId: BigInt(seqId), kind: 1 });

/** An inbox that has released record 1. */
function resumedInbox(): Inbox {
  const cursor = create(proto.CursorSchema, { history: new Uint8Array(16) });
  return new Inbox(1n, "newest", cursor, [{ conversation: toHex(conversation), first: 1n, last: 1n }]);
}

function deliver(inbox: Inbox, seqIds: number[], step: bigint): void {
  inbox.delivered(create(proto.DeliverSchema, { records: seqIds.map(record), step: { slot: 0, value: step } }), 0);
}

function released(inbox: Inbox): (number | string)[] {
  return inbox.takeChanges().map((change) => (change.type === "record" ? Number(change.record.seqId) : change.type));
}

test("frames are reassembled wherever the stream is split", () => {
  const frames = [0, 1, 40].map((size) => ({ flags: 1, operation: 20, requestId: size, body: new Uint8Array(size) }));
  const stream = new Uint8Array(frames.flatMap((frame) => [...encodeFrame(frame)]));
  for (let split = 0; split <= stream.length; split++) {
    const reader = new FrameReader();
    assert.deepEqual([...reader.read(stream.slice(0, split)), ...reader.read(stream.slice(split))], frames);
  }
});

test("a stream that is not made of frames is an error", () => {
  assert.throws(() => new FrameReader().read(new TextEncoder().encode("HTTP/1.1 200 OK")), { code: "bad_frame" });
});

test("reconnect delays double up to a cap, and half of each is random", () => {
  const bounds = [0, 1, 2, 2000].map((failures) => [backoffMs(failures, 0), backoffMs(failures, 1)].join("-"));
  assert.deepEqual(bounds, ["100-200", "200-400", "400-800", "5000-10000"]);
});

test("records leave the inbox once and in order, and the cursor waits for them", () => {
  const inbox = resumedInbox();
  deliver(inbox, [1, 2, 5, 4, 4], 10n);
  assert.deepEqual(released(inbox), [2]);
  assert.deepEqual(inbox.cursor?.steps, []);
  inbox.acked(record(3), 0);
  assert.deepEqual(released(inbox), [3, 4, 5, "steps"]);
  assert.equal(inbox.takeFill(GAP_GRACE_MS), undefined);
});

test("a live record before the end of a catch-up makes neither the cursor nor a new device skip records", () => {
  const other = new Uint8Array(16).fill(8);
  const resumed = resumedInbox();
  resumed.attached(create(proto.AttachedSchema, { conversations: [{ conversation: other, headSeq: 3n }] }));
  deliver(resumed, [2], 10n);
  assert.deepEqual(released(resumed), ["row", 2]);

  const fresh = new Inbox(1n, "newest", undefined, []);
  fresh.attached(create(proto.AttachedSchema, { conversations: [{ conversation, headSeq: 3n }] }));
  deliver(fresh, [4], 10n);
  const fill = fresh.takeFill(GAP_GRACE_MS);
  assert.deepEqual([fill?.fromSeq, fill?.toSeq], [1n, 3n]);
});

test("records beyond the bound on held records are read again", () => {
  const inbox = resumedInbox();
  const head = HELD_RECORDS_MAX + 5;
  const afterGap = Array.from({ length: head - 2 }, (_, index) => index + 3);
  deliver(inbox, [...afterGap, 2], 10n);
  assert.equal(released(inbox).length, HELD_RECORDS_MAX + 1);
  const fill = inbox.takeFill(GAP_GRACE_MS);
  assert.deepEqual([fill?.fromSeq, fill?.toSeq], [BigInt(head - 2), BigInt(head)]);
});

test("a short gap that holds back an own message is read before the backlog", () => {
  const inbox = new Inbox(1n, "all", undefined, []);
  const ids = [1, 2, 3].map((byte) => new Uint8Array(16).fill(byte));
  const conversations = ids.map((id, index) => ({ conversation: id, headSeq: index < 2 ? 100n : 1n }));
  inbox.attached(create(proto.AttachedSchema, { conversations }));
  inbox.caughtUp(create(proto.CaughtUpSchema, { step: { slot: 0, value: 1n }, all: true }), 0);
  inbox.acked(create(proto.RecordSchema, { conversation: ids[1], seqId: 101n, kind: 1 }), 0);
  inbox.acked(create(proto.RecordSchema, { conversation: ids[2], seqId: 2n, kind: 1 }), 0);
  assert.deepEqual(
    ids.map(() => inbox.takeFill(0)?.conversation[0]),
    [3, 2, 1],
  );
});

test("a gap is not skipped because a node lags behind", () => {
  const inbox = resumedInbox();
  deliver(inbox, [4], 10n);
  const verdicts: boolean[] = [];
  for (let fill; verdicts.at(-1) !== false && (fill = inbox.takeFill(inbox.nextDueMs));) {
    verdicts.push(inbox.filled(fill, { records: [], headSeq: 1n, nextFromSeq: 0n }, 0));
  }
  assert.equal(verdicts.length, FILL_RETRIES_MAX + 1);
  assert.deepEqual(released(inbox), []);
});

test("a gap that cannot be read backs off alone, holds the cursor, and is filled once it can", () => {
  for (const temporary of [false, true]) {
    const inbox = resumedInbox();
    deliver(inbox, [3], 10n);
    inbox.caughtUp(create(proto.CaughtUpSchema, { all: true }), 0);
    const [delays, caughtUp] = [[] as number[], [] as boolean[]];
    const read = () => inbox.takeFill(inbox.nextDueMs) ?? assert.fail("no gap is due");
    for (let failures = 0; failures < 9; failures++) {
      inbox.failed(read(), { temporary, retryAfterMs: 0 }, 0, 1);
      delays.push(inbox.nextDueMs);
      caughtUp.push(inbox.isCaughtUp);
    }
    assert.deepEqual([delays[0], delays.at(-1)], [temporary ? 400 : 3200, 30_000]);
    assert.equal(caughtUp.indexOf(true), temporary ? FILL_FAILURES_MAX - 1 : 0);

    inbox.acked({ ...record(1), conversation: new Uint8Array(16) }, 0);
    assert.deepEqual(released(inbox), [1]);
    inbox.filled(read(), { records: [record(2)], headSeq: 3n, nextFromSeq: 0n }, 0);
    assert.deepEqual(released(inbox), [2, 3, "steps"]);
  }
});

test("after a reset, a conversation resumes where both histories part", () => {
  const inbox = resumedInbox();
  deliver(inbox, [2, 3, 4], 10n);
  released(inbox);
  inbox.reset(new Uint8Array(16).fill(1), [create(proto.CursorMoveSchema, { conversation, seqId: 2n })]);
  deliver(inbox, [2, 3], 1n);
  assert.deepEqual(released(inbox), ["history", 3, "steps"]);
});

test("a reset drops lost records and doubts the others, and a stale tab cannot bring them back", async () => {
  const store = new MemoryStore();
  const [before, after] = [Uint8Array.of(1), Uint8Array.of(2)];
  const apply = (history: Uint8Array, changes: Change[]) =>
    store.transaction("readwrite", (writer) => new Batch(writer, 1n, 0, toHex(history)).apply(changes));
  const append = (record: proto.Record): Change => ({ type: "record", record, isFirst: false, isEcho: false });
  const lostEdit = { ...record(5), kind: 135, edited: create(proto.EditedSchema, { seqId: 1n }) };
  const history = [...[1, 2, 3, 4].map(record), lostEdit].map(append);
  const forks = [create(proto.CursorMoveSchema, { conversation, seqId: 3n })];

  await apply(before, [{ type: "history", history: before, forks: [] }, ...history]);
  await apply(before, [{ type: "history", history: after, forks }]);
  await apply(before, history);
  const page = await store.transaction("readonly", (reader) => readPage(reader, toHex(conversation), 9n, 9));
  assert.deepEqual([page.records.map(({ seqId }) => seqId), page.more], [[1n, 2n, 3n], false]);
  const mark = await store.transaction("readonly", (reader) => unverified.get(reader, [toHex(conversation)]));
  assert.equal(mark?.seqId, 3n);

  // A tab that is past the fork leaves no hole.
  await apply(after, [{ type: "record", record: record(7), isFirst: false, isEcho: false, follows: 6n }]);
  const rest = await store.transaction("readonly", (reader) => readPage(reader, toHex(conversation), 9n, 9));
  assert.deepEqual([rest.records.map(({ seqId }) => seqId), rest.more], [[7n], true]);
});

test("a record that was stored on top of lost ones is no fork", () => {
  const withIds = (...ids: number[]) => ids.map((id, index) => ({ ...record(index + 1), serverMsgId: BigInt(id) }));
  const page = withIds(1, 2, 30, 40).reverse();
  assert.deepEqual(comparePage(withIds(1, 2, 3, 40), page, 0n), { fork: 2n, isFinal: false });
  assert.deepEqual(comparePage(withIds(1, 2), page, 0n), { fork: 2n, isFinal: true });
  assert.deepEqual(comparePage(withIds(5, 6), page, 9n), { fork: 0n, isFinal: false });
});

test("an ack causes no read before the server has confirmed its conversation", () => {
  const inbox = resumedInbox();
  inbox.acked(record(3), 0);
  assert.equal(inbox.takeFill(GAP_GRACE_MS), undefined);
  deliver(inbox, [2], 10n);
  assert.deepEqual(released(inbox), [2, 3, "steps"]);
});

test("UTF-8 without the runtime's classes agrees with them", () => {
  for (const text of ["", "100% a\n\u0000", "\ufeffé 中 😀", "lone \ud83d and \ude00"]) {
    assert.deepEqual(encodeWithoutEncoder(text), new TextEncoder().encode(text));
  }
  for (const hex of ["efbbbf25c3a9f09f9880", "61ff62", "e4b861", "c3a980", "f09f98"]) {
    const bytes = Buffer.from(hex, "hex");
    assert.equal(decodeWithoutDecoder(bytes), new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes));
  }
});

test("a server's URL keeps its prefix and query", () => {
  assert.equal(socketUrl("HTTPS://chat.example.org/im/?a=1#b"), "wss://chat.example.org/im/v1/ws?a=1");
  assert.equal(socketUrl("ws://[::1]:7401/v1/ws"), "ws://[::1]:7401/v1/ws");
  assert.equal(ipconfUrl("wss://host/im/v1/ws?a=1", "eu west"), "https://host/im/v1/ipconf?a=1&zone=eu%20west");
  for (const url of ["host:7401", "http://", "http://host:port", "ftp://host"])
    assert.throws(() => socketUrl(url), TypeError);
});

test("a browser is described by its own name and its system, not by those that it imitates", () => {
  const blink = "AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0";
  const webKit = "AppleWebKit/605.1.15 (KHTML, like Gecko)";
  const mac = `(Macintosh; Intel Mac OS X 10_15_7) ${webKit} Version/18.4 Safari/605.1.15`;
  const cases: [string, number, string][] = [
    [`(Windows NT 10.0; Win64; x64) ${blink} Safari/537.36 Edg/140.0.0.0`, 10, "Edge 140 on Windows"],
    [`(Linux; Android 10; K) ${blink} Mobile Safari/537.36`, 5, "Chrome 140 on Android"],
    ["(X11; Linux x86_64; rv:153.0) Gecko/20100101 Firefox/153.0", 0, "Firefox 153 on Linux"],
    [`(iPhone; CPU iPhone OS 18_4 like Mac OS X) ${webKit} CriOS/140.0 Safari/604.1`, 5, "Chrome 140 on iPhone"],
    [mac, 0, "Safari 18 on macOS"],
    [mac, 5, "Safari 18 on iPad"],
    ["", 0, "skein-client (TypeScript)"],
  ];
  for (const [agent, touchPoints, expected] of cases) {
    assert.equal(describeUserAgent(`Mozilla/5.0 ${agent}`, touchPoints), expected);
  }
});

test("a query matches what it matches on the server", () => {
  const file = readFileSync(new URL("../../conformance/search.json", import.meta.url), "utf8");
  for (const [query, text, expected] of JSON.parse(file) as [string, string, string][]) {
    const ranges = createMatcher(query)(text)?.[0] ?? [];
    assert.equal(ranges.map(({ start, end }) => text.slice(start, end)).join("|"), expected, `${query} in ${text}`);
  }
});

test("a search ignores case and accents in every script, but not the marks that make another word", () => {
  const finds = ([text = "", query = ""]: string[]) => foldText(text).includes(foldText(query));
  const pairs = (list: string) => list.split(", ").map((pair) => pair.split(" "));
  const same = "café CAFE, καλημέρα ΚΑΛΗΜΕΡΑ, κόσμος ΚΟΣ, ёлка ЕЛКА, МОЙ мой, مَرْحَبًا مرحبا, أحمد احمد, שָׁלוֹם שלום";
  const alsoSame = "Straße STRASSE, İstanbul istanbul, ışık ISIK, Łódź lodz, Việt viet, ｶﾞｲﾄﾞ ガイド, कीमा कीमा";
  assert.deepEqual(
    pairs(`${same}, ${alsoSame}`).filter((pair) => !finds(pair)),
    [],
  );
  assert.deepEqual(pairs("tea milk, कीमा काम, कीमा कम, мой мои, がき かき, 한국 하, ข้าว ขาว").filter(finds), []);
});

test("the memory store keeps the contract of a store", async () => {
  assert.deepEqual(await probeStore(new MemoryStore()), expectedProbe);
});
