// The newest messages of a room and its settings, without I/O.
//
// Invariants: `messages` is in `seqId` order, and is replaced instead of changed. A quote that has text follows its
// original: it changes with an edit, and is emptied when the original goes.

import type * as proto from "../generated/client_pb.js";
import { isMessage, targetOf } from "../records.js";
import { applyChange, excerptOf, withQuotedText, withoutContent } from "../replica/rules.js";
import { type RoomMessage, type RoomSettings, Watching } from "./room.js";

const MESSAGES_MAX = 200;
const UNKNOWN_SENDER = { senderName: "", admin: false, bot: false };

export class Tail {
  messages: readonly RoomMessage[] = [];
  settings: RoomSettings | undefined;
  skipped = 0;
  /** The newest record that has been received or skipped. */
  uptoSeq = 0n;
  /** The skipped records that no message follows yet. */
  #skippedAtEnd = 0;

  /** `user` is 0 for a guest. */
  constructor(private readonly user: bigint) {}

  /** When the first of the messages expires. */
  get nextExpiryMs(): number | undefined {
    const times = this.messages.map(({ record }) => Number(record.expiresAtMs)).filter((atMs) => atMs > 0);
    return times.length > 0 ? Math.min(...times) : undefined;
  }

  /** Takes a reply or a push, and returns the records that are new. */
  apply({ records, senders, skipped, uptoSeq, restarted, room, removedSeqs }: proto.Watched): proto.Record[] {
    const fresh = records.filter(({ seqId }) => seqId > this.uptoSeq);
    if (restarted) [this.messages, this.#skippedAtEnd] = [[], 0];
    let [unplaced, previous] = [Number(skipped), this.uptoSeq];
    for (const record of restarted ? records : fresh) {
      // The server does not say which records it has skipped, so they count at the first gap.
      if (record.seqId > previous + 1n) [this.#skippedAtEnd, unplaced] = [this.#skippedAtEnd + unplaced, 0];
      previous = record.seqId;
      this.#applyRecord(record);
    }
    for (const seqId of removedSeqs) this.#removeContent(seqId);
    this.#skippedAtEnd += unplaced;
    this.skipped += Number(skipped);
    this.uptoSeq = uptoSeq;
    this.#name(senders);
    if (room) this.#changeSettings(room);
    return fresh;
  }

  /** Shows a message that the server has acknowledged, because the watch may skip it. */
  addOwn(record: proto.Record, accountName: string): void {
    if (this.#find(record.seqId)) return;
    this.#put({ ...(this.#findSender(record.sender) ?? { ...UNKNOWN_SENDER, senderName: accountName }), record }, 0);
  }

  expire(nowMs: number): void {
    const expired = this.messages.filter(({ record }) => record.expiresAtMs > 0n && record.expiresAtMs <= nowMs);
    if (expired.length > 0) this.messages = this.messages.filter((message) => !expired.includes(message));
    for (const { record } of expired) this.#replaceQuotesOf(record.seqId, "");
  }

  #applyRecord(record: proto.Record): void {
    const target = targetOf(record);
    if (isMessage(record)) {
      this.#put({ ...(this.#findSender(record.sender) ?? UNKNOWN_SENDER), record }, this.#skippedAtEnd);
      this.#skippedAtEnd = 0;
      const quoted = record.extras?.replyTo?.seqId;
      if (quoted !== undefined && this.#find(quoted)?.record.removed) this.#replaceQuotesOf(quoted, "");
    } else if (target !== undefined) {
      this.#update((message) => message.seqId === target && applyChange(message, record, this.user));
      if (!record.reacted) this.#replaceQuotesOf(target, excerptOf(record));
    } else if (record.group?.what.case === "set") {
      this.#changeSettings(record.group.what.value);
    }
  }

  #removeContent(seqId: bigint): void {
    this.#update((record) => record.seqId === seqId && !record.removed && withoutContent(record));
    this.#replaceQuotesOf(seqId, "");
  }

  #find(seqId: bigint): RoomMessage | undefined {
    return this.messages.find(({ record }) => record.seqId === seqId);
  }

  /** An earlier message has the sender's name, in case the server cannot read it now. */
  #findSender(user: bigint): RoomMessage | undefined {
    return this.messages.find(({ record }) => record.sender === user);
  }

  #put(message: Omit<RoomMessage, "skippedBefore">, skippedBefore: number): void {
    const { seqId } = message.record;
    const older = this.messages.filter(({ record }) => record.seqId < seqId);
    const newer = this.messages.filter(({ record }) => record.seqId > seqId);
    this.messages = [...older, { ...message, skippedBefore }, ...newer].slice(-MESSAGES_MAX);
  }

  /** `change` returns false for a message that stays as it is. */
  #update(change: (record: proto.Record) => proto.Record | false): void {
    this.messages = this.messages.map((message) => {
      const record = change(message.record);
      return record && record !== message.record ? { ...message, record } : message;
    });
  }

  #replaceQuotesOf(quoted: bigint, preview: string): void {
    this.#update((record) => withQuotedText(record, quoted, preview));
  }

  #name(senders: proto.RoomSender[]): void {
    const byUser = new Map(senders.map((sender) => [sender.user, sender]));
    this.messages = this.messages.map((message) => {
      const sender = byUser.get(message.record.sender);
      if (!sender) return message;
      const [senderName, { admin, bot }] = [sender.nickname.trim() || sender.name, sender];
      const isSame = senderName === message.senderName && admin === message.admin && bot === message.bot;
      return isSame ? message : { ...message, senderName, admin, bot };
    });
  }

  #changeSettings(set: proto.GroupSet): void {
    const old = this.settings;
    this.settings = {
      name: set.name ?? old?.name ?? "",
      description: set.description ?? old?.description ?? "",
      watching: set.watching ?? old?.watching ?? Watching.NOBODY,
      watchersPost: set.watchersPost ?? old?.watchersPost ?? false,
      adminsPost: set.adminsPost ?? old?.adminsPost ?? false,
      slowSeconds: set.slowSeconds ?? old?.slowSeconds ?? 0,
    };
  }
}
