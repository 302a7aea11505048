// The loaded slice of one conversation's history.
//
// The slice is a run of consecutive records, and never has more than `ROWS_MAX` rows. Loading a page at one end drops
// rows at the other, so memory and rendering cost the same for 100 messages as for 100,000.

import { type ReadonlySignal, computed, effect, signal } from "@preact/signals-core";
import { SkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { targetOf } from "../records.js";
import type { RecordRange, RecordsAfterGap } from "../replica/conversation.js";
import type { PendingMessage } from "../replica/pending.js";
import { applyChange } from "../replica/rules.js";
import type { Session } from "../session/session.js";
import { Receipts } from "./receipts.js";
import { isShown, unwrapSystemMessage } from "./records.js";
import type { SessionView } from "./session-view.js";

const PAGE_RECORDS = 60;
const ROWS_MAX = 240;
/** `setTimeout` fires at once for a delay of more than 24 days. */
const TIMER_MS_MAX = 86_400_000;

export interface Slice {
  /** The records that have a row, oldest first. */
  rows: proto.Record[];
  /** The range that the slice covers, including records without a row. */
  firstSeq: bigint;
  lastSeq: bigint;
  hasOlder: boolean;
  hasNewer: boolean;
  /** Set while the server cannot read the records before this `seqId`. Mark the gap above the first row from there on. */
  gapBefore?: bigint | undefined;
}

/** Fetches a page, and returns how the page changes the slice. */
type Load = () => Promise<(slice?: Slice) => Slice | undefined>;

/** It is empty until `jumpToNewest` or `jumpTo` is called, and follows the session until `close` is. */
export class Timeline {
  /** The conversation's id in hexadecimal. */
  readonly id: string;
  readonly receipts: Receipts;
  /** The conversation's messages in the offline queue, which follow the newest row. */
  readonly queued: ReadonlySignal<PendingMessage[]>;
  /** Undefined until the first page has loaded. */
  readonly slice = signal<Slice>();
  /** Why a page that the view needs could not be loaded. `retry` clears it. */
  readonly error = signal<unknown>();
  /** The view sets this while the user is at the newest message. A full slice then drops old rows for new ones. */
  following = true;

  /** The load in progress, with the changes that arrived meanwhile and that its page may lack. */
  private load?: { missed: ((slice: Slice) => Slice)[] };
  private readonly session: Session;
  private readonly unsubscribers: (() => void)[];

  constructor(
    view: SessionView,
    readonly conversation: Uint8Array,
  ) {
    const session = (this.session = view.session);
    const isHere = (event: { conversation: Uint8Array }) => toHex(event.conversation) === this.id;
    this.id = toHex(conversation);
    this.receipts = new Receipts(view, this);
    this.queued = computed(() => {
      const own = this.slice.value?.rows.filter((row) => row.sender === view.me) ?? [];
      const stored = new Set(own.map((row) => toHex(row.clientMsgId)));
      return view.pending.value.filter(({ message }) => isHere(message) && !stored.has(toHex(message.clientMsgId)));
    });
    this.unsubscribers = [
      session.on("record", (record) => {
        if (isHere(record)) this.applyReleased(record);
      }),
      session.on("gap", (gap) => isHere(gap) && this.applyGap(gap)),
      session.on("update", (message) => isHere(message) && this.change((slice) => replaceRow(slice, message))),
      session.on("remove", (range) => isHere(range) && this.change((slice) => removeRange(slice, range))),
      session.on("reset", () => this.jumpToNewest()),
      effect(() => this.scheduleExpiry()),
      view.connection.subscribe(() => this.retry()),
      () => this.receipts.close(),
    ];
  }

  close(): void {
    this.load = undefined;
    for (const unsubscribe of this.unsubscribers) unsubscribe();
  }

  /** Replaces the slice with the records around `seqId`. `onLoaded` runs just before the slice changes. */
  jumpTo(seqId: bigint, onLoaded: () => void): Promise<void> {
    return this.runLoad(async () => {
      const page = await this.fetchPagesFrom(seqId, seqId + BigInt(PAGE_RECORDS / 2));
      return () => (onLoaded(), page);
    });
  }

  jumpToNewest(onLoaded?: () => void): void {
    this.startLoad(async () => {
      const page = await this.fetchPage();
      return () => (onLoaded?.(), page);
    });
  }

  /** Drops the slice, so that nothing of it is shown until the next jump has loaded. */
  unload(): void {
    this.following = false;
    this.slice.value = undefined;
  }

  loadOlder(): void {
    const firstSeq = this.slice.peek()?.firstSeq;
    if (this.load || firstSeq === undefined) return;
    this.startLoad(async () => {
      const page = await this.fetchPage(firstSeq);
      // New messages may have pushed the oldest rows out meanwhile, which would leave a gap below the page.
      return (slice) => (slice?.firstSeq === firstSeq ? dropNewest(join(page, slice)) : slice);
    });
  }

  loadNewer(): void {
    const lastSeq = this.slice.peek()?.lastSeq;
    if (this.load || lastSeq === undefined) return;
    this.startLoad(async () => {
      const page = await this.fetchPagesFrom(lastSeq + 1n, lastSeq + 1n + BigInt(PAGE_RECORDS));
      return (slice) => slice && dropOldest(join(slice, page));
    });
  }

  /** Lets the view load pages again after a failure. */
  retry(): void {
    if (this.error.peek() === undefined) return;
    this.error.value = undefined;
    if (!this.slice.peek()) this.jumpToNewest();
  }

  private startLoad(fetch: Load): void {
    this.runLoad(fetch).catch((error: unknown) => (this.error.value = error));
  }

  /** Runs a load, which supersedes any earlier one. */
  private async runLoad(fetch: Load): Promise<void> {
    const load: typeof this.load = (this.load = { missed: [] });
    try {
      const applyPage = await fetch();
      if (this.load !== load) return;
      const slice = applyPage(this.slice.peek());
      this.error.value = undefined;
      this.slice.value = slice && load.missed.reduce((changed, change) => change(changed), { ...slice });
    } catch (error) {
      if (this.load === load) throw error;
    } finally {
      if (this.load === load) this.load = undefined;
    }
  }

  /** Fetches the records from `first` up to just below `before`. Long messages can need several pages. */
  private async fetchPagesFrom(first: bigint, before: bigint): Promise<Slice> {
    let slice = await this.fetchPage(before);
    while (slice.hasOlder && slice.firstSeq > first) slice = join(await this.fetchPage(slice.firstSeq), slice);
    return slice;
  }

  /** Fetches the page that ends just below `before`, or the newest page. */
  private async fetchPage(before?: bigint): Promise<Slice> {
    const [newest] = (await this.session.history(this.conversation, { limit: 1 })).records;
    const hasNewer = before !== undefined && before <= (newest?.seqId ?? 0n);
    const { records, more, gapBefore } = await this.session.history(this.conversation, { before, limit: PAGE_RECORDS });
    if (records.length === 0 && more) throw new SkeinError("disconnected", "these records are not on this device");
    return {
      rows: records.map(unwrapSystemMessage).filter((record) => isShown(record, this.session.now())),
      firstSeq: records[0]?.seqId ?? 0n,
      lastSeq: hasNewer ? before - 1n : (records.at(-1)?.seqId ?? 0n),
      hasOlder: more,
      hasNewer,
      gapBefore,
    };
  }

  private change(change: (slice: Slice) => Slice): void {
    this.load?.missed.push(change);
    const slice = this.slice.peek();
    if (slice) this.slice.value = change(slice);
  }

  /** A record from beyond the slice's gap means that the gap is filled, so the rows before it are loaded again. */
  private applyReleased(record: proto.Record): void {
    const { gapBefore, firstSeq = 0n, lastSeq = 0n } = this.slice.peek() ?? {};
    const isFilled = gapBefore !== undefined && record.seqId >= gapBefore;
    this.change((slice) => this.applyRecord(isFilled ? dropBeforeGap(slice, gapBefore) : slice, record));
    if (!isFilled) return;
    this.retry();
    if (firstSeq <= gapBefore && gapBefore <= lastSeq) this.loadOlder();
  }

  private applyGap({ gapBefore, records }: RecordsAfterGap): void {
    this.change((slice) =>
      records.reduce<Slice>((longer, record) => this.applyRecord(longer, record), { ...slice, gapBefore }),
    );
    if (!this.slice.peek()) this.retry();
  }

  /** The session's `update` event covers only stored messages, so the slice applies edits and recalls itself. */
  private applyRecord(slice: Slice, record: proto.Record): Slice {
    const target = targetOf(record);
    const rows = slice.rows
      .map((row) => (row.seqId === target ? applyChange(row, record, this.session.user.id) : row))
      .filter((row) => row.seqId !== target || isShown(row, this.session.now()));
    if (slice.hasNewer || record.seqId <= slice.lastSeq) return target === undefined ? slice : { ...slice, rows };
    const row = unwrapSystemMessage(record);
    if (isShown(row, this.session.now())) rows.push(row);
    const longer = { ...slice, rows, lastSeq: record.seqId };
    return this.following ? dropOldest(longer) : dropNewest(longer);
  }

  /** Removes the next disappearing message on time, whether or not it is stored. Returns the timer's cancellation. */
  private scheduleExpiry(): () => void {
    const removeExpired = (slice: Slice) => ({
      ...slice,
      rows: slice.rows.filter((row) => isShown(row, this.session.now())),
    });
    return scheduleExpiry(this.slice.value?.rows ?? [], this.session.now(), () => this.change(removeExpired));
  }
}

/** Calls `onExpiry` when the first of the records expires. Returns the timer's cancellation. */
export function scheduleExpiry(records: proto.Record[], nowMs: number, onExpiry: () => void): () => void {
  const expiries = records.map((record) => Number(record.expiresAtMs)).filter((atMs) => atMs > 0);
  if (expiries.length === 0) return () => undefined;
  const timer = setTimeout(onExpiry, Math.min(TIMER_MS_MAX, Math.min(...expiries) - nowMs));
  return () => clearTimeout(timer);
}

function join(older: Slice, newer: Slice): Slice {
  const rows = [...older.rows, ...newer.rows.filter((record) => record.seqId > older.lastSeq)];
  return { ...newer, rows, firstSeq: older.firstSeq, hasOlder: older.hasOlder };
}

function dropBeforeGap(slice: Slice, firstSeq: bigint): Slice {
  if (firstSeq <= slice.firstSeq || firstSeq > slice.lastSeq) return { ...slice, gapBefore: undefined };
  const rows = slice.rows.filter((row) => row.seqId >= firstSeq);
  return { ...slice, rows, firstSeq, hasOlder: true, gapBefore: undefined };
}

function dropOldest(slice: Slice): Slice {
  if (slice.rows.length <= ROWS_MAX) return slice;
  const rows = slice.rows.slice(-ROWS_MAX);
  return { ...slice, rows, firstSeq: rows[0]?.seqId ?? slice.firstSeq, hasOlder: true };
}

function dropNewest(slice: Slice): Slice {
  if (slice.rows.length <= ROWS_MAX) return slice;
  const rows = slice.rows.slice(0, ROWS_MAX);
  return { ...slice, rows, lastSeq: rows.at(-1)?.seqId ?? slice.lastSeq, hasNewer: true };
}

/** After a long absence, the session can find a recall or an edit whose own record the server no longer has. */
function replaceRow(slice: Slice, message: proto.Record): Slice {
  const countEdits = (record: proto.Record) => record.changes?.edits ?? 0;
  const update = (row: proto.Record) => {
    if (message.removed || countEdits(message) > countEdits(row)) return message;
    // The same version of a reply loses its quote's text when the quoted message is removed.
    return countEdits(message) === countEdits(row) && !row.removed ? { ...row, extras: message.extras } : row;
  };
  const rows = slice.rows.map((row) => (row.seqId === message.seqId ? update(row) : row));
  // A change of a group has no row once a moderator has hidden it.
  return { ...slice, rows: rows.filter((row) => row !== message || isShown(row, 0)) };
}

function removeRange(slice: Slice, { fromSeq, toSeq }: RecordRange): Slice {
  return { ...slice, rows: slice.rows.filter((row) => row.seqId < fromSeq || row.seqId > toSeq) };
}
