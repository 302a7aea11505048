// Applies a list of changes to a store in one transaction, and collects what to tell the app after the commit.
//
// Invariant: a session writes only while the store's cursor belongs to the history that the session follows. A tab that
// has not yet heard of a restore therefore cannot bring back what another tab has dropped.

import { create } from "@bufbuild/protobuf";
import { max, min } from "../bigint.js";
import * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { isMessage, targetOf } from "../records.js";
import type { Transaction } from "../store/store.js";
import { type RecordRange, type RecordsAfterGap, StoredConversation, type VerifiedPage } from "./conversation.js";
import { noteOwnWriting } from "./lost.js";
import { deletePending } from "./pending.js";
import {
  SEQ_MAX,
  cursors,
  expiries,
  profiles,
  reads,
  receipts,
  records,
  replies,
  rows,
  spans,
  unverified,
} from "./tables.js";

export type Change =
  /**
   * The next record of its conversation, in which the session has passed the position `follows`. `isEcho` means that it
   * was built from the ack of an own message.
   */
  | { type: "record"; record: proto.Record; isFirst: boolean; isEcho: boolean; follows?: bigint }
  /** Records that follow a gap which begins at `gapFrom`, and which the server cannot read. */
  | { type: "afterGap"; conversation: Uint8Array; gapFrom: bigint; records: proto.Record[]; isJoined: boolean }
  /** A page of history that ends where the span began, read while the span ended at `spanLast`. */
  | { type: "older"; key: string; records: proto.Record[]; first: bigint; spanFirst: bigint; spanLast: bigint }
  /** The server returns none of these records, which follow the last one. */
  | { type: "skip"; key: string; fromSeq: bigint; toSeq: bigint }
  /** The newest page of the messages that were unverified up to `upTo`. Without a page, there is none to compare. */
  | { type: "verified"; conversation: Uint8Array; upTo: bigint; page: VerifiedPage | undefined }
  /** The server has less text than the stored records of this conversation. */
  | { type: "outdated"; key: string }
  /** The server has removed text that the store may have. */
  | { type: "redacted"; notice: proto.Redacted }
  /** An encrypted message has opened since it was stored. */
  | { type: "opened"; envelope: Uint8Array; record: proto.Record }
  | { type: "row"; row: proto.Conversation }
  /** The current profiles of `users`. A user without one was deleted. */
  | { type: "profiles"; users: bigint[]; found: proto.Profile[] }
  | { type: "receipt"; receipt: proto.Receipt }
  /** The user has read up to `seqId`, or everything. */
  | { type: "read"; conversation: Uint8Array; seqId: bigint | undefined }
  | { type: "steps"; steps: proto.CursorStep[] }
  /** The server's history is `history`, and shares only `forks` with the previous one. */
  | { type: "history"; history: Uint8Array; forks: proto.CursorMove[] }
  /** A message of the offline queue is on the server. */
  | { type: "sent"; id: number }
  | { type: "expire" };

export type Effect =
  | ["record" | "message" | "update", proto.Record]
  | ["conversation", proto.Conversation]
  | ["profile", proto.Profile]
  | ["receipt", proto.Receipt]
  | ["remove", RecordRange]
  | ["gap", RecordsAfterGap]
  | ["reset", undefined];

/** One sweep removes at most this many expired messages. */
const EXPIRIES_MAX = 1000;

export class Batch {
  readonly effects: Effect[] = [];
  /** The conversations whose row must be read from the server, because records cannot tell all of it. */
  readonly staleRows = new Set<string>();
  /** Whether stored messages must be compared with the server's. */
  hasUnverified = false;
  /** Whether stored messages wait for their keys. */
  hasWaiting = false;
  readonly #conversations = new Map<string, StoredConversation>();
  #cursor = create(proto.CursorSchema);

  constructor(
    private readonly transaction: Transaction,
    private readonly user: bigint,
    private readonly nowMs: number,
    /** The history that the session follows, in hexadecimal. */
    public history: string,
  ) {}

  async apply(changes: Change[]): Promise<void> {
    this.#cursor = (await cursors.get(this.transaction, ["session"])) ?? this.#cursor;
    for (const change of changes) {
      if (change.type === "history") await this.#switchHistory(change.history, change.forks);
      else if (change.type === "sent") deletePending(this.transaction, change.id);
      else if (change.type === "expire") await this.#expire();
      else if (this.history === toHex(this.#cursor.history)) await this.#applyInHistory(change);
    }
    await this.#saveConversations();
    cursors.put(this.transaction, ["session"], this.#cursor);
  }

  /** When the next stored message expires. */
  async nextExpiryMs(): Promise<number | undefined> {
    const [first] = await this.transaction.scan(expiries.under([]), { limit: 1 });
    return first && parseInt(first[0].split("/")[1] ?? "", 16);
  }

  async #applyInHistory(change: Exclude<Change, { type: "history" | "sent" | "expire" }>): Promise<void> {
    switch (change.type) {
      case "record":
        return this.#appendRecord(change);
      case "afterGap":
        return this.#storeAfterGap(change);
      case "older":
        return this.#prependRecords(change);
      case "skip":
        return (await this.#load(change.key)).skip(change.fromSeq, change.toSeq);
      case "verified":
        return (await this.#load(change.conversation)).verify(change.upTo, change.page, this.nowMs);
      case "outdated":
        return (await this.#load(change.key)).markOutdated();
      case "redacted":
        return this.#applyRedaction(change.notice);
      case "opened":
        return (await this.#load(change.record.conversation)).replaceWaiting(change.envelope, change.record);
      case "row":
        return (await this.#load(change.row.conversation)).replaceRow(change.row, this.nowMs);
      case "profiles":
        return this.#replaceProfiles(change);
      case "receipt":
        return this.#applyReceipt(change.receipt);
      case "read":
        return this.#markRead(change.conversation, change.seqId);
      case "steps":
        return this.#advanceCursor(change.steps);
    }
  }

  async #appendRecord({ record, isFirst, isEcho, follows = 0n }: Change & { type: "record" }): Promise<void> {
    const stored = await this.#load(record.conversation);
    const lifetimeMs = stored.row?.lifetimeMs ?? 0n;
    if (isEcho && lifetimeMs > 0n) record.expiresAtMs = record.sentAtMs + lifetimeMs;
    if (!stored.row || record.membership?.joined.includes(this.user)) this.staleRows.add(stored.key);
    // Another tab's reset may have dropped records that this session will not bring again.
    await stored.append(record, isFirst || (stored.span?.last ?? 0n) < follows, this.nowMs);
    this.effects.push(["record", record]);
    if (isMessage(record) && stored.isVisible(record, this.nowMs)) this.effects.push(["message", record]);
    await this.#reportTarget(stored, record);
  }

  async #storeAfterGap({ conversation, gapFrom, records, isJoined }: Change & { type: "afterGap" }): Promise<void> {
    const stored = await this.#load(conversation);
    if (!isJoined) await stored.widenGap(records[0]?.seqId ?? 0n);
    await stored.storeAfterGap(gapFrom, records, this.nowMs);
    if (!stored.row) this.staleRows.add(stored.key);
    const gapBefore = stored.span?.gapBefore;
    if (gapBefore === undefined) return;
    const visible = records.filter((record) => stored.isVisible(record, this.nowMs));
    this.effects.push(["gap", { conversation, gapBefore, records: visible }]);
    for (const record of records) await this.#reportTarget(stored, record);
  }

  async #reportTarget(stored: StoredConversation, record: proto.Record): Promise<void> {
    const target = targetOf(record);
    const changed = target === undefined ? undefined : await stored.getRecord(target);
    if (changed) this.effects.push(["update", changed]);
  }

  async #prependRecords(page: Change & { type: "older" }): Promise<void> {
    const stored = await StoredConversation.load(this.transaction, this.user, page.key);
    // A record that arrived in the meantime may have changed a message of the page.
    const isCurrent = stored.span?.first === page.spanFirst && stored.span.last === page.spanLast;
    if (!isCurrent || this.#conversations.has(page.key)) return;
    await stored.prepend(page.records, page.first, this.nowMs);
    await stored.save();
    this.hasWaiting ||= stored.hasWaiting;
  }

  async #applyRedaction(notice: proto.Redacted): Promise<void> {
    const key = toHex(notice.conversation);
    // A conversation that has none of the text must not cause a `conversation` event.
    const stored = this.#conversations.get(key) ?? (await StoredConversation.load(this.transaction, this.user, key));
    if (await stored.holdsRedacted(notice)) (await this.#load(key)).markOutdated();
  }

  #replaceProfiles({ users, found }: Change & { type: "profiles" }): void {
    for (const user of users) profiles.delete(this.transaction, [user]);
    for (const profile of found) {
      profiles.put(this.transaction, [profile.user], profile);
      this.effects.push(["profile", profile]);
    }
  }

  async #applyReceipt(receipt: proto.Receipt): Promise<void> {
    // Another member's receipt leaves the row alone, so it must not cause a `conversation` event.
    const stored = await (receipt.user === this.user
      ? this.#load(receipt.conversation)
      : StoredConversation.load(this.transaction, this.user, toHex(receipt.conversation)));
    this.effects.push(["receipt", await stored.applyReceipt(receipt)]);
  }

  async #markRead(conversation: Uint8Array, upTo: bigint | undefined): Promise<void> {
    const wasLoaded = this.#conversations.has(toHex(conversation));
    const stored = await this.#load(conversation);
    const seqId = min(upTo ?? SEQ_MAX, max(stored.row?.headSeq ?? 0n, stored.span?.last ?? 0n));
    const unsent = (await reads.get(this.transaction, [stored.key]))?.seqId ?? 0n;
    const moves = stored.row ? stored.advanceRead(seqId) : seqId > unsent;
    if (moves) reads.put(this.transaction, [stored.key], create(proto.CursorMoveSchema, { conversation, seqId }));
    // An app that marks as read on every `conversation` event must not cause another one.
    else if (!wasLoaded) this.#conversations.delete(stored.key);
  }

  #advanceCursor(steps: proto.CursorStep[]): void {
    for (const step of steps) {
      const stored = this.#cursor.steps.find(({ slot }) => slot === step.slot);
      if (stored) stored.value = max(stored.value, step.value);
      else this.#cursor.steps.push({ ...step });
    }
  }

  async #switchHistory(history: Uint8Array, forks: proto.CursorMove[]): Promise<void> {
    await this.#saveConversations();
    if (this.history !== "") this.effects.push(["reset", undefined]);
    this.history = toHex(history);
    if (this.history === toHex(this.#cursor.history)) return;
    this.#cursor = create(proto.CursorSchema, { history });
    const shared = new Map(forks.map((fork) => [toHex(fork.conversation), fork.seqId]));
    await noteOwnWriting(this.transaction, this.user, shared);
    for (const { conversation: key } of await spans.scan(this.transaction)) {
      const fork = shared.get(key);
      if (fork === undefined) {
        unverified.delete(this.transaction, [key]);
        for (const table of [records, replies]) this.transaction.delete(table.under([key]));
        spans.delete(this.transaction, [key]);
      } else {
        await (await this.#load(key)).rollBack(fork);
      }
    }
    for (const table of [rows, receipts, reads]) this.transaction.delete(table.under([]));
  }

  async #expire(): Promise<void> {
    const due = expiries.between([], 0n, BigInt(Math.floor(this.nowMs)));
    for (const [key, { conversation, seqId }] of await expiries.entries(this.transaction, due, EXPIRIES_MAX)) {
      this.transaction.delete(key);
      await (await this.#load(conversation)).expire(seqId, this.nowMs);
    }
  }

  async #load(conversation: Uint8Array | string): Promise<StoredConversation> {
    const key = typeof conversation === "string" ? conversation : toHex(conversation);
    const stored = this.#conversations.get(key) ?? (await StoredConversation.load(this.transaction, this.user, key));
    this.#conversations.set(key, stored);
    return stored;
  }

  async #saveConversations(): Promise<void> {
    for (const stored of this.#conversations.values()) {
      await stored.save();
      this.hasUnverified ||= stored.isUnverified;
      this.hasWaiting ||= stored.hasWaiting;
      for (const record of stored.updated) this.effects.push(["update", record]);
      for (const range of stored.removed) this.effects.push(["remove", range]);
      if (stored.row) this.effects.push(["conversation", stored.row]);
    }
    this.#conversations.clear();
  }
}
