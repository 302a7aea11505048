// Changes to one conversation, within one transaction.
//
// Invariants:
//
// - Applying a record twice changes nothing, so tabs that share a store can each apply every record.
// - An edit's content is stored only with its message and in the row's preview, so a recall removes every version. So
//   are the texts of reactions.
// - A quote that has text follows its original: it changes with an edit, and is emptied when the original goes.
// - If the span passes over records that may have changed a message, the conversation is marked as unverified.
// - Records are stored outside the span only after a gap that the server cannot read. The span then grows over them.
// - A row's counts cover the records up to its `headSeq`.

import { create, equals } from "@bufbuild/protobuf";
import { max, min } from "../bigint.js";
import { equalBytes } from "../bytes.js";
import * as proto from "../generated/client_pb.js";
import { fromHex } from "../ids.js";
import { isCountable, isMessage, targetOf, unreadableOf } from "../records.js";
import type { Transaction } from "../store/store.js";
import { advanceRow, applyChange, excerptOf, hasLostText, isRedactedBy, isUnread, mentionsUser } from "./rules.js";
import {
  SEQ_MAX,
  type Span,
  expiries,
  quotes,
  reads,
  receipts,
  records,
  rows,
  spans,
  unverified,
  waiting,
} from "./tables.js";
import { ThreadIndex } from "./threads.js";

/** The records of a conversation from `fromSeq` to `toSeq`, inclusive. */
export interface RecordRange {
  conversation: Uint8Array;
  fromSeq: bigint;
  toSeq: bigint;
}

/** Records that follow a part of the history which the server cannot read. */
export interface RecordsAfterGap {
  conversation: Uint8Array;
  /** The `seqId` of the first stored record after the gap. */
  gapBefore: bigint;
  /** Oldest first. */
  records: proto.Record[];
}

/** A page of history that was read newest first, from `fromSeq` down. */
export type VerifiedPage = proto.HistoryReply & { fromSeq: bigint };

/** Above this many records after the read cursor, unread counts are estimated instead of counted. */
const RECOUNT_RECORDS_MAX = 10_000n;

const SEARCH_PAGE_RECORDS = 500;

export class StoredConversation {
  /** The ranges that this transaction removed. */
  readonly removed: RecordRange[] = [];
  /** The messages that this transaction changed, other than the targets of its records. */
  readonly updated: proto.Record[] = [];
  /** Whether this transaction marked the conversation as unverified. */
  isUnverified = false;
  /** Whether this transaction met a message that waits for its key. */
  hasWaiting = false;
  readonly #threads: ThreadIndex;
  #needsRecount = false;

  private constructor(
    private readonly transaction: Transaction,
    private readonly user: bigint,
    readonly key: string,
    public row: proto.Conversation | undefined,
    public span: Span | undefined,
  ) {
    this.#threads = new ThreadIndex(transaction, key);
  }

  static async load(transaction: Transaction, user: bigint, key: string): Promise<StoredConversation> {
    const [row, span] = await Promise.all([rows.get(transaction, [key]), spans.get(transaction, [key])]);
    return new StoredConversation(transaction, user, key, row, span);
  }

  /** Writes the row, the span and the summaries of threads. Call it after the last change. */
  async save(): Promise<void> {
    this.updated.push(...(await this.#threads.save(this.span?.last ?? 0n)));
    if (this.row && this.#needsRecount) await this.#recount(this.row);
    if (this.row) rows.put(this.transaction, [this.key], this.row);
    if (this.span?.gapBefore && this.span.gapBefore <= this.span.last) await this.#findGap(this.span);
    if (this.span) spans.put(this.transaction, [this.key], this.span);
  }

  getRecord(seqId: bigint): Promise<proto.Record | undefined> {
    return records.get(this.transaction, [this.key, seqId]);
  }

  /** Appends a record. `isFirst` means that the session has not seen the records before it. */
  async append(record: proto.Record, isFirst: boolean, nowMs: number): Promise<void> {
    // Each tab reports a reply's root, also if another tab has stored the reply.
    this.#threads.touch(record);
    this.hasWaiting ||= unreadableOf(record) === "waiting";
    if (this.span && record.seqId <= this.span.last) return;
    if (!this.span || (isFirst && record.seqId > this.span.last + 1n)) {
      await this.#deleteRecords(0n, record.seqId);
      this.span = { ...this.span, conversation: this.key, first: record.seqId, last: record.seqId };
    }
    // The ordinal of an own message is 0 if the session could not work it out.
    const ordinal = record.ordinal === 0n && isCountable(record) ? undefined : record.ordinal;
    this.#passOver(this.span, record.seqId - 1n, ordinal && ordinal - (isCountable(record) ? 1n : 0n));
    Object.assign(this.span, { last: record.seqId, ordinal });
    await this.#apply(record, nowMs);
  }

  /** Stores records that follow a gap, which begins at `gapFrom`. The span stays where it is. */
  async storeAfterGap(gapFrom: bigint, later: proto.Record[], nowMs: number): Promise<void> {
    const span = (this.span ??= { conversation: this.key, first: gapFrom, last: gapFrom - 1n });
    for (const record of later) {
      if (record.seqId > span.last && !(await this.getRecord(record.seqId))) await this.#apply(record, nowMs);
    }
    await this.#findGap(span);
  }

  /** Drops the records between the gap and `before`, so that a conversation never has a second gap. */
  async widenGap(before: bigint): Promise<void> {
    if (this.span?.gapBefore && this.span.gapBefore < before) await this.#forget(this.span.last + 1n, before - 1n);
  }

  /** Extends the span over records that the server does not return. */
  skip(fromSeq: bigint, toSeq: bigint): void {
    if (!this.span || this.span.last + 1n < fromSeq) return;
    this.#passOver(this.span, toSeq, this.row?.headSeq === toSeq ? this.row.headOrdinal : undefined);
  }

  /** Marks all stored records, and the preview, as unverified. */
  markOutdated(): void {
    this.#markUnverified(max(this.span?.last ?? 0n, this.row?.last?.seqId ?? 0n));
  }

  /** Whether a stored record, or the preview, has text that a notice names. */
  async holdsRedacted(notice: proto.Redacted): Promise<boolean> {
    const isNamed = (record: proto.Record | undefined) => record !== undefined && isRedactedBy(record, notice);
    if (isNamed(this.row?.last)) return true;
    for (const seqId of notice.seqIds) if (isNamed(await this.getRecord(seqId))) return true;
    return notice.user !== 0n && this.#holds(isNamed);
  }

  /** Makes the stored messages agree with a page that was read while they were unverified to `upTo`. */
  async verify(upTo: bigint, page: VerifiedPage | undefined, nowMs: number): Promise<void> {
    const mark = await unverified.get(this.transaction, [this.key]);
    // An older page would undo the changes that have arrived since.
    if (mark?.seqId !== upTo || (page && page.headSeq < (this.span?.last ?? 0n))) return;
    if (page?.nextFromSeq) unverified.put(this.transaction, [this.key], { ...mark, seqId: page.nextFromSeq });
    else unverified.delete(this.transaction, [this.key]);
    if (!page) return;
    const current = new Map(page.records.map((record) => [record.seqId, record]));
    const preview = this.row?.last?.seqId ?? 0n;
    if (this.row && page.nextFromSeq < preview && preview <= page.fromSeq) {
      this.row.last = current.get(preview) ?? (await this.#newestMessage());
    }
    // Newest first, so that no reply is written back with a quote that was erased in between.
    for (const stored of (await this.#scan(page.nextFromSeq + 1n, page.fromSeq)).reverse()) {
      const record = current.get(stored.seqId);
      if (isMessage(stored)) await this.#verifyMessage(stored, record);
      else if (stored.reacted?.counts.length || stored.reacted?.reaction) await this.#put(withoutChange(stored));
      else if (record && (hasLostText(stored, record) || (stored.removed && record.group))) await this.#update(record);
      current.delete(stored.seqId);
    }
    for (const record of current.values()) await this.#bringBack(record, nowMs);
  }

  /** Returns a stored message, or the preview at that position. */
  async findMessage(seqId: bigint): Promise<proto.Record | undefined> {
    return (await this.getRecord(seqId)) ?? (this.row?.last?.seqId === seqId ? this.row.last : undefined);
  }

  /** Gives a message that still has this envelope the kind, content and extras of its `opened` form. */
  async replaceWaiting(envelope: Uint8Array, { seqId, kind, content, extras }: proto.Record): Promise<void> {
    const message = await this.findMessage(seqId);
    if (!message || !equalBytes(message.content, envelope)) return;
    const opened = { ...message, kind, content, extras };
    if (await this.getRecord(seqId)) await this.#update(opened);
    else if (this.row) this.row.last = opened;
  }

  /** Removes a message if it has expired. After a restore, its position may belong to another message. */
  async expire(seqId: bigint, nowMs: number): Promise<void> {
    const record = await this.findMessage(seqId);
    if (!record || this.isVisible(record, nowMs)) return;
    await this.remove(seqId, seqId);
  }

  /** Extends the span downwards to `first`, with the records in between. */
  async prepend(older: proto.Record[], first: bigint, nowMs: number): Promise<void> {
    if (!this.span) return;
    for (const record of older) await this.#insert(record, nowMs);
    this.span.first = first;
  }

  /** Replaces the row with one from the server, and brings that up to date with what the store knows beyond it. */
  async replaceRow(row: proto.Conversation, nowMs: number): Promise<void> {
    const old = this.row;
    if (old && row.asOf < old.asOf) return;
    this.row = row;
    // A preview expires even if its message is not stored.
    if (row.last) this.#scheduleExpiry(row.last);
    if (row.last) this.#noteIfWaiting(row.last);
    // Attached rows have no preview.
    if (old?.last && (!row.last || old.headSeq > row.headSeq)) row.last = old.last;
    for (const record of await this.#scan(row.headSeq + 1n, SEQ_MAX)) this.#advanceRow(row, record, nowMs);
    this.advanceRead((await reads.get(this.transaction, [this.key]))?.seqId ?? 0n);
    if (row.visibleFrom > (old?.visibleFrom ?? 0n) && this.span) await this.remove(0n, row.visibleFrom - 1n);
    const wasHidden = new Set(old?.hidden);
    for (const seqId of row.hidden) if (!wasHidden.has(seqId)) await this.remove(seqId, seqId);
    row.last ??= await this.#newestMessage();
  }

  /** Applies a receipt, and returns it with the highest cursors seen so far. */
  async applyReceipt(receipt: proto.Receipt): Promise<proto.Receipt> {
    if (receipt.user === this.user) {
      if (this.row) this.row.deliveredSeq = max(this.row.deliveredSeq, receipt.deliveredSeq);
      this.advanceRead(receipt.readSeq);
      if (receipt.kept) await this.#applySettings(receipt.kept);
      return receipt;
    }
    const old = (await receipts.get(this.transaction, [this.key, receipt.user])) ?? receipt;
    const deliveredSeq = max(old.deliveredSeq, receipt.deliveredSeq);
    const highest = { ...receipt, deliveredSeq, readSeq: max(old.readSeq, receipt.readSeq) };
    receipts.put(this.transaction, [this.key, receipt.user], highest);
    return highest;
  }

  /** Returns whether the read cursor moved. */
  advanceRead(seqId: bigint): boolean {
    if (!this.row || seqId <= this.row.readSeq) return false;
    this.row.readSeq = seqId;
    if (this.row.marks) this.row.marks.unread = false;
    this.#needsRecount = true;
    return true;
  }

  /** Removes records that the user can no longer see. */
  async remove(fromSeq: bigint, toSeq: bigint): Promise<void> {
    if (toSeq === 0n) return;
    await this.#forget(fromSeq, toSeq);
    await this.#replaceQuotes(fromSeq, toSeq, "");
  }

  /** Drops the records after `fork`, which the server has lost, and the row, which it sends again. */
  async rollBack(fork: bigint): Promise<void> {
    const { row, span } = this;
    this.row = undefined;
    if (!span) return;
    const last = min(span.last, fork);
    // The server may have lost the clearing of older records too.
    const first = min(max(span.first, row?.visibleFrom ?? 0n), last + 1n);
    await this.#deleteRecords(last + 1n, SEQ_MAX);
    this.span = { conversation: this.key, first, last };
    const hasLostRecords = max(span.gapBefore ?? span.last, row?.headSeq ?? 0n) > last;
    // The keyring learns the positions of encrypted messages in the new history by opening them.
    const isEncrypted = (row?.encryptedFrom ?? 0n) !== 0n;
    // Hiding and erasing leave no record, so no fork shows whether they were lost.
    const isInDoubt = hasLostRecords || isEncrypted || row?.hidden.length || (await this.#holds((one) => one.removed));
    if (isInDoubt) this.#markUnverified(last);
  }

  /** Whether a record has neither expired nor been hidden or cleared by the user. */
  isVisible(record: proto.Record, nowMs: number): boolean {
    if (record.expiresAtMs !== 0n && record.expiresAtMs <= nowMs) return false;
    return !this.row || (record.seqId >= this.row.visibleFrom && !this.row.hidden.includes(record.seqId));
  }

  /** Moves the end of the span to `last`. `ordinal` is the number of countable records up to there, if it is known. */
  #passOver(span: Span, last: bigint, ordinal: bigint | undefined): void {
    if (last <= span.last) return;
    const wereCountable = ordinal !== undefined && span.ordinal && ordinal - span.ordinal === last - span.last;
    if (!wereCountable) this.#markUnverified(span.last);
    Object.assign(span, { last, ordinal });
  }

  async #holds(isWanted: (record: proto.Record) => boolean): Promise<boolean> {
    for (let next: bigint | undefined = 0n; next !== undefined;) {
      const range = records.between([this.key], next, SEQ_MAX);
      const page = await records.scan(this.transaction, range, { limit: SEARCH_PAGE_RECORDS });
      if (page.some(isWanted)) return true;
      const last: proto.Record | undefined = page.at(SEARCH_PAGE_RECORDS - 1);
      next = last && last.seqId + 1n;
    }
    return false;
  }

  async #findGap(span: Span): Promise<void> {
    const [next] = await records.scan(this.transaction, records.between([this.key], span.last + 1n, SEQ_MAX), {
      limit: 1,
    });
    span.gapBefore = next?.seqId;
  }

  #markUnverified(seqId: bigint): void {
    const mark = create(proto.CursorMoveSchema, { conversation: fromHex(this.key), seqId });
    unverified.put(this.transaction, [this.key], mark);
    this.isUnverified = true;
  }

  async #verifyMessage(stored: proto.Record, current: proto.Record | undefined): Promise<void> {
    if (current?.removed) this.#threads.delete(stored);
    if (!current) await this.remove(stored.seqId, stored.seqId);
    // The page's quote stays, because the stored original is compared later, and may have a change that was lost.
    else if (!hasSameState(stored, current)) await this.#update(current, { keepsQuote: true });
    if (current && (current.removed || current.changes?.edits)) await this.#updateQuotesOf(current.seqId, current);
  }

  /** Stores a message that the span lacks although the server shows it, as after it has lost that the user hid it. */
  async #bringBack(message: proto.Record, nowMs: number): Promise<void> {
    const isInSpan = this.span && this.span.first <= message.seqId && message.seqId <= this.span.last;
    if (!isInSpan || !isMessage(message) || !this.isVisible(message, nowMs)) return;
    await this.#update(message, { keepsQuote: true });
    this.#scheduleExpiry(message);
  }

  async #apply(record: proto.Record, nowMs: number): Promise<void> {
    // The span may grow over a reply that was stored after a gap, and has been removed since.
    if (record.removed && this.span?.gapBefore) await this.#threads.deleteRange(record.seqId, record.seqId);
    await this.#insert(record, nowMs);
    await this.#changeTarget(record);
    if (this.row) this.#advanceRow(this.row, record, nowMs);
  }

  async #insert(record: proto.Record, nowMs: number): Promise<void> {
    if (!this.isVisible(record, nowMs)) return;
    await this.#put(withoutChange(record));
    this.#scheduleExpiry(record);
  }

  async #forget(fromSeq: bigint, toSeq: bigint): Promise<void> {
    await this.#deleteRecords(fromSeq, toSeq);
    this.removed.push({ conversation: fromHex(this.key), fromSeq, toSeq });
    this.#needsRecount = true;
    const preview = this.row?.last?.seqId ?? 0n;
    if (this.row && fromSeq <= preview && preview <= toSeq) this.row.last = await this.#newestMessage();
  }

  async #deleteRecords(fromSeq: bigint, toSeq: bigint): Promise<void> {
    await this.#threads.deleteRange(fromSeq, toSeq);
    this.transaction.delete(records.between([this.key], fromSeq, toSeq));
  }

  #scheduleExpiry({ seqId, expiresAtMs }: proto.Record): void {
    if (expiresAtMs === 0n) return;
    const position = create(proto.CursorMoveSchema, { conversation: fromHex(this.key), seqId });
    expiries.put(this.transaction, [expiresAtMs, this.key, seqId], position);
  }

  /** Stores a record. The quoted message may have changed since its reply was written. */
  async #put(record: proto.Record, { keepsQuote = false } = {}): Promise<void> {
    const { conversation, seqId, extras } = record;
    const quote = extras?.replyTo;
    const original = quote?.preview && !keepsQuote ? await this.getRecord(quote.seqId) : undefined;
    if (quote && original) quote.preview = excerptOf(original);
    if (quote?.preview) {
      const position = create(proto.CursorMoveSchema, { conversation, seqId });
      quotes.put(this.transaction, [this.key, quote.seqId, seqId], position);
    }
    records.put(this.transaction, [this.key, seqId], record);
    this.#threads.add(record);
    this.#noteIfWaiting(record);
  }

  #noteIfWaiting(record: proto.Record): void {
    if (unreadableOf(record) !== "waiting" || !isMessage(record)) return;
    const { conversation, seqId } = record;
    waiting.put(this.transaction, [this.key, seqId], create(proto.CursorMoveSchema, { conversation, seqId }));
    this.hasWaiting = true;
  }

  async #update(message: proto.Record, options = { keepsQuote: false }): Promise<void> {
    await this.#put(message, options);
    if (this.row?.last?.seqId === message.seqId) this.row.last = message;
    this.updated.push(message);
    this.#needsRecount = true;
  }

  /** `version` is the message, or a record that edits or recalls it. */
  #updateQuotesOf(quoted: bigint, version: proto.Record): Promise<void> {
    return this.#replaceQuotes(quoted, quoted, excerptOf(version));
  }

  /** Replaces the text in the quotes of the messages from `fromSeq` to `toSeq`. */
  async #replaceQuotes(fromSeq: bigint, toSeq: bigint, text: string): Promise<void> {
    const isOutdated = (quote: proto.Quote | undefined): quote is proto.Quote =>
      quote !== undefined && fromSeq <= quote.seqId && quote.seqId <= toSeq && !["", text].includes(quote.preview);
    const range = quotes.between([this.key], fromSeq, toSeq);
    const replies = await quotes.scan(this.transaction, range);
    if (text === "" && replies.length > 0) this.transaction.delete(range);
    for (const { seqId } of replies) {
      const reply = await this.getRecord(seqId);
      const quote = reply?.extras?.replyTo;
      if (!reply || !isOutdated(quote)) continue;
      quote.preview = text;
      await this.#update(reply);
    }
    const inPreview = this.row?.last?.extras?.replyTo;
    if (isOutdated(inPreview)) inPreview.preview = text;
  }

  async #changeTarget(change: proto.Record): Promise<void> {
    const seqId = targetOf(change);
    if (seqId === undefined) return;
    const isPreview = this.row?.last?.seqId === seqId;
    const stored = await this.getRecord(seqId);
    const target = stored ?? (isPreview ? this.row?.last : undefined);
    if (!target) return change.reacted ? undefined : this.#updateQuotesOf(seqId, change);
    // An edit lacks its content if it did not decrypt, or if the user has left and returned since the message.
    if (change.edited && change.removed && !target.removed) this.markOutdated();
    const changed = applyChange(target, change, this.user);
    if (stored && changed.removed) this.#threads.delete(stored);
    if (stored) await this.#put(changed);
    if (this.row && isPreview) this.row.last = changed;
    if (isPreview) this.#noteIfWaiting(changed);
    if (!change.reacted) await this.#updateQuotesOf(seqId, changed);
  }

  #advanceRow(row: proto.Conversation, record: proto.Record, nowMs: number): void {
    const isNew = record.seqId > row.headSeq;
    advanceRow(row, record, this.user, this.isVisible(record, nowMs));
    if (isNew && (record.recalled ?? record.edited)) this.#needsRecount = true;
  }

  async #applySettings({ marks, draft, visibleFrom, hiddenSeq }: proto.Kept): Promise<void> {
    if (this.row) {
      Object.assign(this.row, { marks, draft, visibleFrom: max(this.row.visibleFrom, visibleFrom) });
      if (hiddenSeq !== 0n && !this.row.hidden.includes(hiddenSeq)) this.row.hidden.push(hiddenSeq);
    }
    if (visibleFrom > 1n) await this.remove(0n, visibleFrom - 1n);
    await this.remove(hiddenSeq, hiddenSeq);
  }

  async #recount(row: proto.Conversation): Promise<void> {
    const first = max(row.readSeq + 1n, row.visibleFrom);
    const unreadMax = max(row.headSeq + 1n - first, 0n);
    const isStored = this.span && this.span.first <= first && this.span.last >= row.headSeq;
    if (!isStored || unreadMax > RECOUNT_RECORDS_MAX) {
      row.unread = min(row.unread, unreadMax);
      row.mentions = min(row.mentions, unreadMax);
      return;
    }
    const unread = (await this.#scan(first, row.headSeq)).filter((record) => isUnread(record, this.user));
    row.unread = BigInt(unread.length);
    row.mentions = BigInt(unread.filter((record) => mentionsUser(record, this.user)).length);
  }

  async #newestMessage(): Promise<proto.Record | undefined> {
    const newest = await records.scan(this.transaction, records.under([this.key]), { reverse: true, limit: 50 });
    return newest.find(isCountable);
  }

  #scan(fromSeq: bigint, toSeq: bigint): Promise<proto.Record[]> {
    return records.scan(this.transaction, records.between([this.key], fromSeq, toSeq));
  }
}

/** An edit or a reaction is stored as a mere reference to its message, which has its text. */
function withoutChange(record: proto.Record): proto.Record {
  if (record.reacted) return { ...record, reacted: { ...record.reacted, reaction: "", counts: [] } };
  return record.edited ? { ...record, content: new Uint8Array(), extras: undefined } : record;
}

/** Whether two copies of a message agree in everything that can change. */
function hasSameState(stored: proto.Record, { removed, content, extras, changes }: proto.Record): boolean {
  return equals(proto.RecordSchema, stored, { ...stored, removed, content, extras, changes });
}
