// How a record changes an earlier message and its conversation's row. These are the server's rules, without I/O.

import { create, equals } from "@bufbuild/protobuf";
import { max } from "../bigint.js";
import * as proto from "../generated/client_pb.js";
import { Kind, beginsEncryption, isCountable, isMessage, targetOf, textOf, unreadableOf } from "../records.js";

/** The most code points in the text of a quote. */
const EXCERPT_CHARS = 100;

/** Returns `message` after an edit, a recall or a reaction. `message` may already include the change. */
export function applyChange(message: proto.Record, change: proto.Record, user: bigint): proto.Record {
  if (change.recalled) return withoutContent(message);
  if (message.removed || change.removed) return message;
  const changes = message.changes ?? create(proto.ChangesSchema);
  if (change.reacted) {
    const reactions = mergeReactions(changes.reactions, change.reacted, change.sender === user);
    return { ...message, changes: { ...changes, reactions } };
  }
  if (change.sentAtMs < changes.editedAtMs) return message;
  const edits = changes.edits + (change.sentAtMs > changes.editedAtMs ? 1 : 0);
  const { content, extras, sentAtMs: editedAtMs } = change;
  // An encrypted message may open in one version, and not in another.
  const { kind } = (unreadableOf(message) ?? unreadableOf(change)) ? (change.edited ?? message) : message;
  return { ...message, kind, content, extras, changes: { ...changes, edits, editedAtMs } };
}

export function withoutContent(message: proto.Record): proto.Record {
  return { ...message, removed: true, content: new Uint8Array(), extras: undefined, changes: undefined };
}

/** The text with which a reply quotes a message, or the version that an edit brings. */
export function excerptOf(version: proto.Record): string {
  const text = version.extras?.preview ? version.extras.preview : textOf(version);
  return Array.from(text.slice(0, 2 * EXCERPT_CHARS))
    .slice(0, EXCERPT_CHARS)
    .join("");
}

/** Returns a reply with another text in its quote of the message `quoted`. A quote without text gets none. */
export function withQuotedText(reply: proto.Record, quoted: bigint, preview: string): proto.Record {
  const { extras } = reply;
  if (extras?.replyTo?.seqId !== quoted || ["", preview].includes(extras.replyTo.preview)) return reply;
  return { ...reply, extras: { ...extras, replyTo: { ...extras.replyTo, preview } } };
}

/** A reaction record has the new counts, but does not say which reactions are the user's. */
function mergeReactions(old: proto.ReactionCount[], reacted: proto.Reacted, isOwn: boolean): proto.ReactionCount[] {
  return reacted.counts.map((count) => {
    const wasMine = old.some(({ reaction, mine }) => mine && reaction === count.reaction);
    return { ...count, mine: isOwn && count.reaction === reacted.reaction ? !reacted.removed : wasMine };
  });
}

/** Updates a row for a record. If the row already covers the record, only the preview can change. */
export function advanceRow(row: proto.Conversation, record: proto.Record, user: bigint, isVisible: boolean): void {
  const isLeaving = record.membership?.left.includes(user) === true && record.seqId >= row.headSeq;
  if (isLeaving || (isVisible && isBetterPreview(record, row.last))) row.last = record;
  if (beginsEncryption(record)) row.encryptedFrom = record.seqId;
  if (record.seqId <= row.headSeq) return;
  row.headSeq = record.seqId;
  if (record.membership) applyMembership(row, record.membership, user);
  if (isLeaving) row.lastTimeMs = record.sentAtMs;
  if (record.group?.what.case === "set") row.title = record.group.what.value.name ?? row.title;
  if (record.group?.what.case === "lifetimeMs") row.lifetimeMs = record.group.what.value;
  if (!isCountable(record)) return;
  row.headOrdinal = max(row.headOrdinal + 1n, record.ordinal);
  row.lastTimeMs = max(row.lastTimeMs, record.sentAtMs);
  if (isMessage(record) && record.sender === user) {
    row.draft = "";
  } else if (isVisible && record.seqId > row.readSeq && isUnread(record, user)) {
    row.unread += 1n;
    if (mentionsUser(record, user)) row.mentions += 1n;
  }
}

/** Whether a record has text that an erasure or a recall would remove. */
export function hasRemovableText(record: proto.Record): boolean {
  const isGroupText = ["set", "announced", "nicknamed", "memberExtra"].includes(record.group?.what.case ?? "");
  return !record.removed && (isCountable(record) || isGroupText);
}

/** Whether the server's copy of a record lacks text that the stored one has. History may omit all but messages. */
export function hasLostText(stored: proto.Record, current: proto.Record | undefined): boolean {
  if (!hasRemovableText(stored)) return false;
  if (!current) return isMessage(stored);
  if (current.removed || (stored.extras?.replyTo?.preview && !current.extras?.replyTo?.preview)) return true;
  if (stored.kind !== Kind.MergedForward && !stored.group) return false;
  return !equals(proto.RecordSchema, stored, { ...stored, content: current.content, group: current.group });
}

/** Whether a record may have text that a notice says is gone. */
export function isRedactedBy(record: proto.Record, { user, seqIds }: proto.Redacted): boolean {
  if (record.removed) return false;
  const quote = record.extras?.replyTo?.preview ? record.extras.replyTo : undefined;
  const isByUser = user !== 0n && ((isCountable(record) && record.sender === user) || quote?.sender === user);
  return isByUser || seqIds.some((seqId) => seqId === record.seqId || seqId === quote?.seqId);
}

/** Whether a record above the read cursor counts as unread. */
export function isUnread(record: proto.Record, user: bigint): boolean {
  return isCountable(record) && !record.removed && !(isMessage(record) && record.sender === user);
}

export function mentionsUser({ extras }: proto.Record, user: bigint): boolean {
  return extras !== undefined && (extras.mentionsAll || extras.mentions.includes(user));
}

/** The preview is the newest message or, without one, the newest record that changes no earlier message. */
function isBetterPreview(record: proto.Record, preview: proto.Record | undefined): boolean {
  if (targetOf(record) !== undefined || record.kind === Kind.Keys) return false;
  if (!preview) return true;
  return isCountable(record) === isCountable(preview) ? record.seqId > preview.seqId : isCountable(record);
}

function applyMembership(row: proto.Conversation, { joined, left }: proto.Membership, user: bigint): void {
  if (joined.includes(user)) row.active = true;
  if (left.includes(user)) row.active = false;
  row.memberCount = row.active ? Math.max(row.memberCount + joined.length - left.length, 0) : 0;
}
