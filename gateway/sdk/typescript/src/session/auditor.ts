// Searches the store for text whose removal this device was not told of: while it was offline, or in a group that the
// user has left. A conversation with such text is marked as unverified, and `verify.ts` corrects it.
//
// A round walks through all stored records. An erasure removes everything that its user has written until then, so one
// message that the server still has vouches for that sender's later ones, and most records need no request. Only left
// groups are read in full.
//
// Invariants: a round is done in short passes with pauses between them. The position is stored after each pass, so
// that short sessions together reach every record.

import { create } from "@bufbuild/protobuf";
import type { Connection } from "../connection.js";
import * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { Canceller, throwIfAborted } from "../platform/cancel.js";
import { Kind, isMessage } from "../records.js";
import type { Replica } from "../replica/replica.js";
import { hasLostText, hasRemovableText } from "../replica/rules.js";
import { SEQ_MAX, auditPositions, records, rows, spans } from "../replica/tables.js";
import type { Transaction } from "../store/store.js";
import { monotonicMs, sleep } from "../timing.js";

export interface AuditPace {
  /** How many requests and reads of the store a pass makes. */
  passSteps: number;
  pauseMs: number;
  /** The rest after a round of one pass. Each further pass adds a third of it. */
  restMs: number;
}

const PACE: AuditPace = { passSteps: 50, pauseMs: 30_000, restMs: 15 * 60_000 };
const STORED_PAGE_RECORDS = 500;
const SERVER_PAGE_RECORDS = 100;
const VOUCHED_SENDERS_MAX = 10_000;
const POSITION_KEY = ["audit"];

/** The walk continues with this record or, at `SEQ_MAX`, with the next conversation. */
type Position = Pick<proto.CursorMove, "conversation" | "seqId">;

interface StoredPage {
  row: proto.Conversation;
  /** The `seqId` of the conversation's oldest stored record. */
  firstSeq: bigint;
  records: proto.Record[];
  /** Where the next page begins; `SEQ_MAX` after the last. */
  nextSeq: bigint;
}

export class Auditor {
  /** For each sender, the time of the oldest message that the server was seen to have in this round. */
  readonly #vouchedSinceMs = new Map<bigint, bigint>();
  /** The peers and senders of the present pass. */
  readonly #users = new Set<bigint>();
  #stop = new Canceller();
  #dueMs: number;
  #steps = 0;
  /** How many passes of the present round this session has made. */
  #passes = 0;
  /** Whether an earlier session began the present round, so that this one has not seen all of it. */
  #isResumed = false;

  /** A new store has nothing to audit yet. `metUsers` hears of the users whose names the store's records need. */
  constructor(
    private readonly replica: Replica,
    isNewStore: boolean,
    private readonly metUsers: (users: bigint[]) => void,
    private readonly pace = PACE,
  ) {
    this.#dueMs = isNewStore ? monotonicMs() + pace.restMs : 0;
  }

  /** Call it once the session has caught up. */
  start(connection: Connection): void {
    this.disconnected();
    // A lost connection ends a pass, and the next connection repeats it.
    this.#run(connection, (this.#stop = new Canceller())).catch(() => undefined);
  }

  disconnected(): void {
    this.#stop.abort();
  }

  async #run(connection: Connection, stop: Canceller): Promise<void> {
    for (;;) {
      await sleep(Math.max(this.#dueMs - monotonicMs(), 0), stop);
      throwIfAborted(stop);
      this.#dueMs = monotonicMs() + this.pace.pauseMs;
      if (await this.#pass(connection, stop)) this.#endRound();
    }
  }

  /** Returns whether it has reached the end of the store. */
  async #pass(connection: Connection, stop: Canceller): Promise<boolean> {
    const saved = await this.replica.read((transaction) => auditPositions.get(transaction, POSITION_KEY));
    if (this.#passes === 0) this.#isResumed = saved !== undefined;
    let position: Position | undefined = saved;
    this.#steps = 0;
    do {
      // A store in memory or SQLite answers without giving other tasks a turn.
      await sleep(0, stop);
      throwIfAborted(stop);
      position = await this.#auditPage(connection, position);
    } while (position && this.#steps < this.pace.passSteps);
    throwIfAborted(stop);
    if (position ?? saved) await this.replica.write((transaction) => savePosition(transaction, position));
    this.metUsers([...this.#users]);
    this.#users.clear();
    this.#passes++;
    return position === undefined;
  }

  #endRound(): void {
    this.#dueMs = this.#isResumed ? 0 : monotonicMs() + (this.pace.restMs * (this.#passes + 2)) / 3;
    this.#passes = 0;
    this.#vouchedSinceMs.clear();
  }

  /** Returns the position after the page, or nothing at the end of the store. */
  async #auditPage(connection: Connection, position: Position | undefined): Promise<Position | undefined> {
    this.#steps++;
    const page = await this.replica.read((transaction) => readPage(transaction, position));
    if (!page) return undefined;
    const { conversation, peer, active } = page.row;
    for (const user of [peer, ...page.records.filter(isMessage).map(({ sender }) => sender)]) this.#users.add(user);
    const nextSeq = active ? await this.#sample(connection, page) : await this.#compareAll(connection, page);
    return { conversation, seqId: nextSeq };
  }

  /** Reads the records that nothing vouches for, and returns where to continue. */
  async #sample(connection: Connection, page: StoredPage): Promise<bigint> {
    let probes = 0;
    for (const record of page.records.filter((record) => hasRemovableText(record))) {
      if (this.#isVouchedFor(record, page.firstSeq)) continue;
      if (probes++ > 0 && this.#steps >= this.pace.passSteps) return record.seqId;
      if ((await this.#compare(connection, [record])) === SEQ_MAX) return SEQ_MAX;
    }
    return page.nextSeq;
  }

  async #compareAll(connection: Connection, page: StoredPage): Promise<bigint> {
    return (await this.#compare(connection, page.records.filter(hasRemovableText))) ?? page.nextSeq;
  }

  /** A forward, or a quote of a message that is not stored, has the text of somebody else. A group's text can go alone. */
  #isVouchedFor({ kind, sender, sentAtMs, extras, group }: proto.Record, firstSeq: bigint): boolean {
    const quote = extras?.replyTo;
    if (group || kind === Kind.MergedForward || (quote?.preview && quote.seqId < firstSeq)) return false;
    return (this.#vouchedSinceMs.get(sender) ?? SEQ_MAX) <= sentAtMs;
  }

  /**
   * Compares records of one conversation with the server's. Returns where to continue if that is not simply after them:
   * at the end of a short reply, or at `SEQ_MAX` once the conversation is marked. A refusal waits for the next round.
   */
  async #compare(connection: Connection, stored: proto.Record[]): Promise<bigint | undefined> {
    const [first, last] = [stored[0], stored.at(-1)];
    if (!first || !last) return undefined;
    this.#steps++;
    const { conversation, seqId: fromSeq } = first;
    const request = { conversation, fromSeq, toSeq: last.seqId, limit: SERVER_PAGE_RECORDS };
    const reply = await connection.call("message.history", request).catch((error: unknown) => {
      if (connection.isClosed) throw error;
    });
    if (!reply) return undefined;
    const nextSeq = reply.nextFromSeq > fromSeq && reply.nextFromSeq <= last.seqId ? reply.nextFromSeq : undefined;
    const covered = stored.filter(({ seqId }) => seqId <= reply.headSeq && seqId < (nextSeq ?? SEQ_MAX));
    const current = new Map(reply.records.map((record) => [record.seqId, record]));
    if (covered.some((record) => hasLostText(record, current.get(record.seqId)))) {
      await this.replica.submit([{ type: "outdated", key: toHex(conversation) }]);
      return SEQ_MAX;
    }
    for (const record of covered.filter(isMessage)) this.#vouch(record);
    return nextSeq;
  }

  #vouch({ sender, sentAtMs }: proto.Record): void {
    if (this.#vouchedSinceMs.size >= VOUCHED_SENDERS_MAX) this.#vouchedSinceMs.clear();
    if (sentAtMs < (this.#vouchedSinceMs.get(sender) ?? SEQ_MAX)) this.#vouchedSinceMs.set(sender, sentAtMs);
  }
}

async function readPage(transaction: Transaction, position: Position | undefined): Promise<StoredPage | undefined> {
  const at = position ? [toHex(position.conversation)] : [];
  const continued = position && position.seqId < SEQ_MAX ? await rows.get(transaction, at) : undefined;
  const row = continued ?? (await rows.scan(transaction, position ? rows.after(at) : undefined, { limit: 1 }))[0];
  if (!row) return undefined;
  const [key, fromSeq] = [toHex(row.conversation), continued && position ? position.seqId : 0n];
  const limit = row.active ? STORED_PAGE_RECORDS : SERVER_PAGE_RECORDS;
  const found = await records.scan(transaction, records.between([key], fromSeq, SEQ_MAX), { limit });
  const nextSeq = found.length === limit ? (found.at(-1)?.seqId ?? 0n) + 1n : SEQ_MAX;
  const span = await spans.get(transaction, [key]);
  // The preview may be a message that is not stored.
  if (row.last && fromSeq === 0n && (!span || row.last.seqId < span.first)) found.unshift(row.last);
  return { row, firstSeq: span?.first ?? SEQ_MAX, records: found, nextSeq };
}

function savePosition(transaction: Transaction, position: Position | undefined): void {
  if (position) auditPositions.put(transaction, POSITION_KEY, create(proto.CursorMoveSchema, position));
  else auditPositions.delete(transaction, POSITION_KEY);
}
