// The loaded slice of one conversation's history, or of one of its threads.
//
// The slice is a run of consecutive records, and never has more than `ROWS_MAX` rows. Loading a page at one end drops
// rows at the other, so memory and rendering cost the same for 100 messages as for 100,000.

import { type ReadonlySignal, computed, effect, signal } from "@preact/signals-core";
import { SkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { isMessage, targetOf, threadOf, unreadableOf } from "../records.js";
import type { RecordRange, RecordsAfterGap } from "../replica/conversation.js";
import type { PendingMessage } from "../replica/pending.js";
import type { HistoryPage, HistoryQuery } from "../replica/queries.js";
import { applyChange, excerptOf, isRedactedBy, isUnread, withQuotedText } from "../replica/rules.js";
import type { Session } from "../session/session.js";
import { ignore } from "./ignore.js";
import { Receipts } from "./receipts.js";
import { isShown, unwrapSystemMessage } from "./records.js";
import type { SessionView } from "./session-view.js";
import { Summaries } from "./summaries.js";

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
  private readonly summaries: Summaries;
  private readonly unsubscribers: (() => void)[];

  constructor(
    private readonly view: SessionView,
    readonly conversation: Uint8Array,
    /** The root of the thread to show. The rows are then that message and its replies. */
    readonly thread?: bigint,
  ) {
    const session = (this.session = view.session);
    const isHere = (event: { conversation: Uint8Array }) => toHex(event.conversation) === this.id;
    this.id = toHex(conversation);
    this.receipts = new Receipts(view, this);
    this.summaries = new Summaries(session, conversation, (root) =>
      this.change((slice) => replaceSummary(slice, root)),
    );
    this.queued = computed(() => {
      const own = this.slice.value?.rows.filter((row) => row.sender === view.me) ?? [];
      const stored = new Set(own.map((row) => toHex(row.clientMsgId)));
      return view.pending.value.filter(
        ({ message }) => isHere(message) && this.isInScope(message) && !stored.has(toHex(message.clientMsgId)),
      );
    });
    this.unsubscribers = [
      session.on("record", (record) => {
        if (isHere(record)) this.applyReleased(record);
      }),
      session.on("gap", (gap) => isHere(gap) && this.applyGap(gap)),
      session.on("update", (message) => isHere(message) && this.change((slice) => this.applyUpdate(slice, message))),
      session.on("remove", (range) => isHere(range) && this.change((slice) => this.applyRemoval(slice, range))),
      session.on("redacted", (notice) => {
        if (isHere(notice)) this.rereadRedacted(notice).catch(ignore);
      }),
      session.on("reset", () => this.jumpToNewest()),
      // Only stored messages open by themselves.
      session.on(
        "encryption",
        ({ status }) => status === "ready" && this.slice.peek()?.rows.some(isWaiting) && this.jumpToNewest(),
      ),
      effect(() => this.scheduleExpiry()),
      view.connection.subscribe(() => this.retry()),
      view.connection.subscribe(() => this.summaries.resume()),
      () => this.summaries.clear(),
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
      const page = await (this.thread
        ? this.fetchRepliesAfter(this.thread, lastSeq)
        : this.fetchPagesFrom(lastSeq + 1n, lastSeq + 1n + BigInt(PAGE_RECORDS)));
      return (slice) => slice && dropOldest(join(slice, page));
    });
  }

  /**
   * Tells whether a user who has seen the rows up to `seqId` may mark the conversation as read up to there. It has one
   * read cursor, so a thread may move that only if it has all the unread messages.
   */
  canMarkRead(seqId: bigint): boolean {
    if (!this.thread) return true;
    const [row, slice] = [this.view.conversations.row(this.id), this.slice.value];
    if (!row || !slice || slice.gapBefore || row.headSeq < slice.lastSeq) return false;
    const unread = slice.rows.filter((one) => one.seqId > row.readSeq && isUnread(one, this.view.me));
    return seqId > row.readSeq && BigInt(unread.length) === row.unread;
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
    const hasNewer = before !== undefined && before <= ((await this.read({ limit: 1 })).records.at(-1)?.seqId ?? 0n);
    const { records, more, gapBefore } = checkPage(await this.read({ before, limit: PAGE_RECORDS }));
    return {
      rows: records.map(unwrapSystemMessage).filter((record) => isShown(record, this.session.now())),
      firstSeq: records[0]?.seqId ?? 0n,
      lastSeq: hasNewer ? before - 1n : (records.at(-1)?.seqId ?? 0n),
      hasOlder: more,
      hasNewer,
      gapBefore,
    };
  }

  /** The replies of a thread may be far apart, so they are not read by ranges of `seqId`s. */
  private async fetchRepliesAfter(root: bigint, after: bigint): Promise<Slice> {
    const { records, more } = checkPage(
      await this.session.thread(this.conversation, root, { after, limit: PAGE_RECORDS }),
    );
    return {
      rows: records,
      firstSeq: after + 1n,
      lastSeq: records.at(-1)?.seqId ?? after,
      hasOlder: true,
      hasNewer: more,
    };
  }

  /** The oldest page of a thread begins with its root. */
  private async read(query: HistoryQuery): Promise<HistoryPage> {
    if (!this.thread) return this.session.history(this.conversation, query);
    const { records, more, root } = await this.session.thread(this.conversation, this.thread, query);
    return { records: root && !more && isMessage(root) ? [root, ...records] : records, more };
  }

  private isInScope(message: proto.Record | proto.Outgoing): boolean {
    return !this.thread || threadOf(message) === this.thread;
  }

  /** A thread leaves out its removed replies, but not a removed root. */
  private hasRow(record: proto.Record): boolean {
    return isShown(record, this.session.now()) && (record.seqId === this.thread || this.isInScope(record));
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
    this.summaries.noteRecord(slice.rows, record);
    const rows = slice.rows
      .map((row) => (row.seqId === target ? applyChange(row, record, this.session.user.id) : row))
      .map((row) => (target === undefined || record.reacted ? row : withQuotedText(row, target, excerptOf(record))))
      .filter((row) => row.seqId !== target || this.hasRow(row));
    if (slice.hasNewer || record.seqId <= slice.lastSeq) return target === undefined ? slice : { ...slice, rows };
    const row = unwrapSystemMessage(record);
    if (this.hasRow(row)) rows.push(row);
    const longer = { ...slice, rows, lastSeq: record.seqId };
    return this.following ? dropOldest(longer) : dropNewest(longer);
  }

  private applyUpdate(slice: Slice, message: proto.Record): Slice {
    if (message.removed) this.summaries.noteRemoval(slice.rows, message.seqId, message.seqId);
    const { rows } = replaceSummary(replaceRow(slice, message), message);
    // A change of a group has no row once a moderator has hidden it.
    return { ...slice, rows: rows.filter((row) => row.seqId !== message.seqId || this.hasRow(row)) };
  }

  /** Reads the rows again that a notice names. The session does that only for those that it has stored. */
  private async rereadRedacted(notice: proto.Redacted): Promise<void> {
    let left = this.slice.peek()?.rows.filter((row) => isRedactedBy(row, notice)) ?? [];
    while (left[0]) {
      const request = { conversation: this.conversation, fromSeq: left[0].seqId, limit: PAGE_RECORDS };
      const { records, nextFromSeq } = await this.session.call("message.history", request);
      const named = records.filter((record) => left.some((row) => row.seqId === record.seqId));
      this.change((slice) =>
        named.filter((record) => !isOutdated(record, slice)).reduce((all, one) => this.applyUpdate(all, one), slice),
      );
      left = left.slice(1).filter((row) => nextFromSeq !== 0n && row.seqId >= nextFromSeq);
    }
  }

  private applyRemoval(slice: Slice, { fromSeq, toSeq }: RecordRange): Slice {
    this.summaries.noteRemoval(slice.rows, fromSeq, toSeq);
    return { ...slice, rows: slice.rows.filter((row) => row.seqId < fromSeq || row.seqId > toSeq) };
  }

  /** Removes the next disappearing message on time, whether or not it is stored. Returns the timer's cancellation. */
  private scheduleExpiry(): () => void {
    const removeExpired = (slice: Slice) => ({
      ...slice,
      rows: slice.rows.filter((row) => isShown(row, this.session.now())),
    });
    const rows = this.slice.value?.rows ?? [];
    const summaries = rows.flatMap(({ thread }) => (thread && thread.expiresAtMs > this.session.now() ? thread : []));
    return scheduleAt([...rows, ...summaries], this.session.now(), () => {
      this.summaries.invalidate(
        rows.filter(({ thread }) => thread?.expiresAtMs && thread.expiresAtMs <= this.session.now()),
      );
      this.change(removeExpired);
    });
  }
}

/** Calls `onExpiry` when the first of the records expires. Returns the timer's cancellation. */
export function scheduleExpiry(records: proto.Record[], nowMs: number, onExpiry: () => void): () => void {
  return scheduleAt(records, nowMs, onExpiry);
}

function scheduleAt(records: { expiresAtMs: bigint }[], nowMs: number, onExpiry: () => void): () => void {
  const expiries = records.map((record) => Number(record.expiresAtMs)).filter((atMs) => atMs > 0);
  if (expiries.length === 0) return () => undefined;
  const timer = setTimeout(onExpiry, Math.min(TIMER_MS_MAX, Math.min(...expiries) - nowMs));
  return () => clearTimeout(timer);
}

function checkPage<Page extends HistoryPage>(page: Page): Page {
  if (page.records.length === 0 && page.more)
    throw new SkeinError("disconnected", "these records are not on this device");
  return page;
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

function isWaiting(row: proto.Record): boolean {
  return unreadableOf(row) === "waiting";
}

/** A message can change without a record, as by an erasure, or with one that the server no longer has. */
function replaceRow(slice: Slice, message: proto.Record): Slice {
  return {
    ...slice,
    rows: slice.rows.map((row) => (row.seqId === message.seqId ? unwrapSystemMessage(message) : row)),
  };
}

/** Whether an edit or a recall has overtaken a message that was read from the server. */
function isOutdated(message: proto.Record, slice: Slice): boolean {
  const countEdits = (record: proto.Record) => record.changes?.edits ?? 0;
  const row = slice.rows.find(({ seqId }) => seqId === message.seqId);
  return row !== undefined && !message.removed && (row.removed || countEdits(message) < countEdits(row));
}

function replaceSummary(slice: Slice, { seqId, thread }: proto.Record): Slice {
  return {
    ...slice,
    rows: slice.rows.map((row) => (row.seqId === seqId && row.thread !== thread ? { ...row, thread } : row)),
  };
}
