// The receive logic, without I/O. Records may arrive in any order and more than once. They leave in seq_id order,
// without duplicates or gaps.
//
// Invariants:
//
// - A record is released only after its predecessor was released or is known to be invisible to the user.
// - The cursor advances only while no conversation has a gap, so it never passes a record that was not released.
// - The number of held records is bounded. Beyond the bound, records are dropped and read again from the server.
// - A gap that cannot be read holds back its own conversation and the cursor, and nothing else. If the server's copy is
//   damaged, the newest records after it are stored without being released.

import { create } from "@bufbuild/protobuf";
import { max, min } from "../bigint.js";
import * as proto from "../generated/client_pb.js";
import { fromHex, toHex } from "../ids.js";
import { isCountable } from "../records.js";
import type { Change } from "../replica/batch.js";
import type { Span } from "../replica/tables.js";
import { READ_BACKOFF_MS_MAX, backoffMs } from "../timing.js";

/** Most gaps close by themselves, because the ack of an own message and the push before it travel separately. */
export const GAP_GRACE_MS = 100;
/** The delay before a gap is read again, if the last read made no progress. */
export const FILL_RETRY_MS = 200;
/** After this many reads of one gap without progress, another node may do better. */
export const FILL_RETRIES_MAX = 25;
/** After this many temporary failures to read a gap, the session no longer waits for it to call itself caught up. */
export const FILL_FAILURES_MAX = 4;
export const HELD_RECORDS_MAX = 10_000;
const FILL_RECORDS_MAX = 10_000n;
/** How many of a new conversation's records to read, unless the server names another number. */
const NEWEST_RECORDS = 200n;

/** A range of history to read in order to fill a gap. */
export interface Fill {
  conversation: Uint8Array;
  fromSeq: bigint;
  toSeq: bigint;
  gap: Gap;
}

interface ReadError {
  code?: string;
  temporary: boolean;
  retryAfterMs: number;
}

interface Arrival {
  record: proto.Record;
  isEcho: boolean;
}

interface Position {
  key: string;
  /** The seq_id to release next; 0: whichever record arrives first. */
  next: bigint;
  /** The newest seq_id that is known to exist. */
  head: bigint;
  /** The ordinal of the record before `next`; 0: unknown. */
  ordinal: bigint;
  /** Whether the conversation was not stored when the session began, and no record has been released since. */
  isNew: boolean;
}

interface Gap {
  position: Position;
  held: Map<bigint, Arrival>;
  /** When to read the gap; infinite while a read is in flight. */
  dueMs: number;
  retries: number;
  /** How many reads in a row the server has refused. */
  failures: number;
  /** Set once a read has met damage. The records after it are stored up to `readTo`, and were requested up to `triedTo`. */
  tail?: { readTo: bigint; triedTo: bigint };
}

export class Inbox {
  #history: Uint8Array;
  readonly #positions = new Map<string, Position>();
  readonly #gaps = new Map<string, Gap>();
  readonly #releasedSteps = new Map<number, bigint>();
  readonly #receivedSteps = new Map<number, bigint>();
  /** The rows of each slot that is catching up. */
  readonly #attachedRows = new Map<number, proto.Conversation[]>();
  /** The conversations that this connection has reported, and whose stored records the server therefore has. */
  readonly #confirmed = new Set<string>();
  /** Own messages in conversations that the catch-up has not reported yet. */
  #earlyEchoes: proto.Record[] = [];
  /** The conversation whose gap is read first. */
  #preferred = "";
  #newestRecords = NEWEST_RECORDS;
  #heldRecords = 0;
  #allSlotsReceived = false;
  #changes: Change[] = [];

  constructor(
    private readonly user: bigint,
    private readonly backlog: "newest" | "all",
    cursor: proto.Cursor | undefined,
    spans: Span[],
  ) {
    this.#history = cursor?.history ?? new Uint8Array();
    for (const { slot, value } of cursor?.steps ?? []) this.#releasedSteps.set(slot, value);
    for (const { conversation: key, last } of spans) {
      this.#positions.set(key, { key, next: last + 1n, head: last, ordinal: 0n, isNew: false });
    }
  }

  /** The cursor for the next `hello`. */
  get cursor(): proto.Cursor | undefined {
    if (this.#history.length === 0) return undefined;
    return create(proto.CursorSchema, { history: this.#history, steps: toSteps(this.#releasedSteps) });
  }

  /** Whether everything that the server had when the connection began has been released, or cannot be read. */
  get isCaughtUp(): boolean {
    if (!this.#allSlotsReceived) return false;
    for (const gap of this.#gaps.values()) if (gap.failures < FILL_FAILURES_MAX) return false;
    return true;
  }

  /** When the next gap is due to be read. */
  get nextDueMs(): number {
    let dueMs = Infinity;
    for (const gap of this.#gaps.values()) dueMs = Math.min(dueMs, gap.dueMs);
    return dueMs;
  }

  /** Returns what has been released since the last call, followed by the cursor steps that this covers. */
  takeChanges(): Change[] {
    const changes = this.#changes;
    this.#changes = [];
    if (this.#gaps.size > 0 || this.#earlyEchoes.length > 0 || this.#receivedSteps.size === 0) return changes;
    changes.push({ type: "steps", steps: toSteps(this.#receivedSteps) });
    for (const [slot, value] of this.#receivedSteps) this.#releasedSteps.set(slot, value);
    this.#receivedSteps.clear();
    return changes;
  }

  /** Handles a new connection. Held records are dropped, because everything above the cursor is sent again. */
  connected(history: Uint8Array, attachRecords: number): void {
    this.#newestRecords = BigInt(attachRecords) || NEWEST_RECORDS;
    this.dropHeld();
    if (this.#history.length === 0) this.reset(history, []);
  }

  /** Handles a cursor that belonged to another history, as after a restore. */
  reset(history: Uint8Array, forks: proto.CursorMove[]): void {
    this.dropHeld();
    this.#history = history;
    this.#releasedSteps.clear();
    const shared = new Map(forks.map((fork) => [toHex(fork.conversation), fork.seqId]));
    for (const [key, position] of this.#positions) {
      const fork = shared.get(key);
      if (fork === undefined || position.isNew) this.#positions.delete(key);
      else Object.assign(position, { next: min(position.next, fork + 1n), head: 0n, ordinal: 0n });
    }
    this.#changes.push({ type: "history", history, forks });
  }

  /** Forgets everything, because the store has. The next connection starts from the beginning. */
  clear(): void {
    this.dropHeld();
    this.#history = new Uint8Array();
    this.#releasedSteps.clear();
    this.#positions.clear();
    this.#changes = [];
  }

  /** Drops everything that has not been released. */
  dropHeld(): void {
    this.#gaps.clear();
    this.#confirmed.clear();
    this.#receivedSteps.clear();
    this.#attachedRows.clear();
    this.#earlyEchoes = [];
    this.#heldRecords = 0;
    this.#allSlotsReceived = false;
  }

  attached({ slot, conversations }: proto.Attached): void {
    const rows = this.#attachedRows.get(slot) ?? [];
    this.#attachedRows.set(slot, rows);
    for (const row of conversations) {
      const position = this.#locate(row.conversation, this.backlog === "all" ? max(row.visibleFrom, 1n) : 0n);
      position.head = max(position.head, row.headSeq);
      this.#confirmed.add(position.key);
      rows.push({ ...row });
      this.#changes.push({ type: "row", row });
    }
  }

  delivered({ records, step }: proto.Deliver, nowMs: number): void {
    for (const record of records) this.#accept({ record, isEcho: false }, nowMs);
    for (const record of this.#earlyEchoes.splice(0)) this.acked(record, nowMs);
    // A live record can come before `caught_up`, which opens the gaps of the slot's rows and brings the step again.
    if (step && !this.#attachedRows.has(step.slot)) this.#receiveStep(step);
  }

  caughtUp({ step, all }: proto.CaughtUp, nowMs: number): void {
    if (step) {
      for (const row of this.#attachedRows.get(step.slot) ?? []) this.#expectHead(row, nowMs);
      this.#attachedRows.delete(step.slot);
      this.#receiveStep(step);
    }
    if (!all) return;
    this.#allSlotsReceived = true;
    for (const record of this.#earlyEchoes.splice(0)) this.#accept({ record, isEcho: true }, nowMs);
  }

  /** Handles the ack of an own message, which the server does not push to the connection that sent it. */
  acked(record: proto.Record, nowMs: number): void {
    const position = this.#positions.get(toHex(record.conversation));
    const hasStarted = position !== undefined && position.next !== 0n;
    // A reset may still come, and the records of a gap would then lie on top of lost ones.
    const isSafe = hasStarted && (record.seqId <= position.next || this.#confirmed.has(position.key));
    if (isSafe || this.#allSlotsReceived) return this.#accept({ record, isEcho: true }, nowMs);
    if (hasStarted) position.head = max(position.head, record.seqId);
    this.#earlyEchoes.push(record);
  }

  /** Reads a conversation's gap before the others, because the user is looking at it. */
  prefer(conversation: Uint8Array): void {
    this.#preferred = toHex(conversation);
  }

  /** Returns a range to read now, if a gap is due. */
  takeFill(nowMs: number): Fill | undefined {
    const gap = this.#findDueGap(nowMs);
    if (!gap) return undefined;
    gap.dueMs = Infinity;
    const { key, next, head } = gap.position;
    let toSeq = min(head, next + FILL_RECORDS_MAX - 1n);
    for (const seqId of gap.held.keys()) toSeq = min(toSeq, seqId - 1n);
    return { conversation: fromHex(key), fromSeq: next, toSeq, gap };
  }

  /**
   * Handles the reply to a read. Records that are absent from a complete page are invisible to the user, unless the
   * node lags behind. Returns false if the node has lagged for too long.
   */
  filled({ gap, toSeq }: Fill, page: Omit<proto.HistoryReply, "$typeName">, nowMs: number): boolean {
    const { position } = gap;
    if (this.#gaps.get(position.key) !== gap) return true;
    const before = position.next;
    for (const record of page.records) {
      if (record.seqId >= position.next && record.seqId <= toSeq) this.#release(position, { record, isEcho: false });
    }
    if (page.nextFromSeq !== 0n) this.#skipTo(position, min(page.nextFromSeq, toSeq + 1n));
    else if (page.headSeq >= toSeq) this.#skipTo(position, toSeq + 1n);
    const isStuck = position.next === before && before <= toSeq;
    gap.failures = 0;
    gap.retries = isStuck ? gap.retries + 1 : 0;
    gap.dueMs = isStuck ? nowMs + FILL_RETRY_MS : nowMs;
    this.#releaseHeld(gap);
    return gap.retries <= FILL_RETRIES_MAX;
  }

  /** Handles the refusal of a read, which is repeated after a growing delay. `chance` is a random number in [0, 1). */
  failed({ gap }: Fill, error: ReadError, nowMs: number, chance: number): void {
    const readTo = gap.tail?.readTo ?? 0n;
    if (error.code === "damaged") gap.tail = { readTo, triedTo: readTo };
    gap.failures = Math.max(gap.failures + 1, error.temporary ? 0 : FILL_FAILURES_MAX);
    gap.dueMs = nowMs + Math.max(error.retryAfterMs, backoffMs(gap.failures, chance, READ_BACKOFF_MS_MAX));
  }

  /** Returns the range of a damaged conversation whose end is to be read, if its head has moved. */
  takeTail(): Fill | undefined {
    for (const gap of this.#gaps.values()) {
      const { key, next, head } = gap.position;
      if (!gap.tail || gap.tail.triedTo >= head) continue;
      gap.tail.triedTo = head;
      return { conversation: fromHex(key), fromSeq: next, toSeq: head, gap };
    }
    return undefined;
  }

  /** Handles what could be read of a tail, oldest first. `isJoined` is false if records are missing since the last read. */
  tailRead({ conversation, gap }: Fill, records: proto.Record[], isJoined: boolean): void {
    const newest = records.at(-1);
    if (!newest || !gap.tail || this.#gaps.get(gap.position.key) !== gap) return;
    gap.tail.readTo = newest.seqId;
    this.#changes.push({ type: "afterGap", conversation, gapFrom: gap.position.next, records, isJoined });
  }

  /** After the preferred gap comes the shortest that holds back a new message, such as one that the user has sent. */
  #findDueGap(nowMs: number): Gap | undefined {
    const preferred = this.#gaps.get(this.#preferred);
    if (preferred && preferred.dueMs <= nowMs) return preferred;
    const rank = ({ held, position }: Gap) => (held.size > 0 ? Number(position.head - position.next) : Infinity);
    let best: Gap | undefined;
    for (const gap of this.#gaps.values()) if (gap.dueMs <= nowMs && (!best || rank(gap) < rank(best))) best = gap;
    return best;
  }

  #skipTo(position: Position, next: bigint): void {
    if (next <= position.next) return;
    this.#changes.push({ type: "skip", key: position.key, fromSeq: position.next, toSeq: next - 1n });
    Object.assign(position, { next, ordinal: 0n });
  }

  #accept(arrival: Arrival, nowMs: number): void {
    const { conversation, seqId } = arrival.record;
    const position = this.#locate(conversation, this.#firstSeqId(arrival.record));
    if (position.next === 0n) {
      // A record beyond the head in the conversation's row is a live one, so no backlog has come before it.
      position.next = seqId > position.head ? max(position.head - this.#newestRecords + 1n, 1n) : seqId;
    }
    position.head = max(position.head, seqId);
    if (!arrival.isEcho && !this.#allSlotsReceived) this.#confirmed.add(position.key);
    if (seqId === position.next) {
      this.#release(position, arrival);
      const gap = this.#gaps.get(position.key);
      if (gap) this.#releaseHeld(gap);
    } else if (seqId > position.next) {
      const { held } = this.#openGap(position, nowMs + GAP_GRACE_MS);
      if (held.has(seqId) || this.#heldRecords >= HELD_RECORDS_MAX) return;
      held.set(seqId, arrival);
      this.#heldRecords++;
    }
  }

  /** Where a conversation starts that is first seen through `record`, and not through a row. */
  #firstSeqId(record: proto.Record): bigint {
    if (this.backlog === "all") return 1n;
    if (record.membership?.joined.includes(this.user)) return record.seqId;
    return max(record.seqId - NEWEST_RECORDS + 1n, 1n);
  }

  #locate(conversation: Uint8Array, nextIfNew: bigint): Position {
    const key = toHex(conversation);
    const position = this.#positions.get(key) ?? { key, next: nextIfNew, head: 0n, ordinal: 0n, isNew: true };
    this.#positions.set(key, position);
    return position;
  }

  #release(position: Position, { record, isEcho }: Arrival): void {
    if (isEcho && (position.ordinal !== 0n || record.seqId === 1n)) {
      record.ordinal = position.ordinal + (isCountable(record) ? 1n : 0n);
    }
    this.#changes.push({ type: "record", record, isEcho, isFirst: position.isNew, follows: position.next - 1n });
    Object.assign(position, { next: record.seqId + 1n, ordinal: record.ordinal, isNew: false });
  }

  /** Releases the held records that are now in sequence, and closes the gap if nothing is missing any more. */
  #releaseHeld({ position, held }: Gap): void {
    const heldBefore = held.size;
    for (let arrival; (arrival = held.get(position.next));) this.#release(position, arrival);
    for (const seqId of held.keys()) if (seqId < position.next) held.delete(seqId);
    this.#heldRecords -= heldBefore - held.size;
    if (position.next > position.head) this.#gaps.delete(position.key);
  }

  /** Opens a gap if a record up to a row's head has not arrived, even if no later record follows. */
  #expectHead(row: proto.Conversation, nowMs: number): void {
    const position = this.#locate(row.conversation, 0n);
    if (position.next === 0n) position.next = max(max(row.visibleFrom, 1n), position.head - this.#newestRecords + 1n);
    if (position.next <= position.head) this.#openGap(position, nowMs);
  }

  #openGap(position: Position, dueMs: number): Gap {
    const gap = this.#gaps.get(position.key) ?? { position, held: new Map(), dueMs, retries: 0, failures: 0 };
    this.#gaps.set(position.key, gap);
    return gap;
  }

  #receiveStep({ slot, value }: proto.CursorStep): void {
    // Step 0 is the same as no step. Leaving it out keeps the cursor to the slots in which the user has conversations.
    if (value > 0n) this.#receivedSteps.set(slot, max(value, this.#receivedSteps.get(slot) ?? 0n));
  }
}

function toSteps(values: Map<number, bigint>): proto.CursorStep[] {
  return [...values].map(([slot, value]) => create(proto.CursorStepSchema, { slot, value }));
}
