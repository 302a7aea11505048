// The kinds of records, and what each means to a client.

import type * as proto from "./generated/client_pb.js";
import { toHex } from "./ids.js";
import { decodeUtf8 } from "./platform/utf8.js";

/** The values of `Record.kind`. */
export const Kind = {
  Text: 1,
  Custom: 2,
  Image: 3,
  Voice: 4,
  Video: 5,
  File: 6,
  Location: 7,
  Card: 8,
  Forward: 9,
  MergedForward: 10,
  /** An encrypted message that has not opened. One that has opened has its real kind. */
  Encrypted: 11,
  Membership: 128,
  Recall: 129,
  GroupChange: 130,
  Edit: 135,
  Reaction: 136,
  /** Encryption was turned on, or a device has asked for a key or shared one. */
  Keys: 137,
  Signal: 140,
  Note: 141,
} as const;

/** Whether a record is a message that someone sent, and not a change or a signal. */
export function isMessage(record: { kind: number }): boolean {
  return record.kind < Kind.Membership;
}

/** Whether a record was imported from another system. It arrives like a new one, but calls for no alert or answer. */
export function isImported({ clientMsgId }: proto.Record): boolean {
  return /^ffff.{8}8/.test(toHex(clientMsgId));
}

/** Whether a record takes an ordinal and can be unread. */
export function isCountable(record: { kind: number }): boolean {
  return isMessage(record) || record.kind === Kind.Signal;
}

/** The `seqId` of the earlier message that a record edits, recalls or reacts to. */
export function targetOf(record: proto.Record): bigint | undefined {
  return (record.edited ?? record.recalled ?? record.reacted)?.seqId;
}

/** The `seqId` of the root of the thread in which a message is a reply. */
export function threadOf(message: {
  kind: number;
  extras?: { thread?: bigint | undefined } | undefined;
}): bigint | undefined {
  const root = isMessage(message) ? message.extras?.thread : undefined;
  return root === 0n ? undefined : root;
}

/** The content of a text or of an edit of one, and otherwise the preview. */
export function textOf(message: proto.Record | proto.Outgoing): string {
  const kind = ("edited" in message ? message.edited?.kind : undefined) ?? message.kind;
  return kind === Kind.Text ? decodeUtf8(message.content) : (message.extras?.preview ?? "");
}

/**
 * Why an encrypted message cannot be shown:
 *
 * - `waiting`: its key has not arrived, or the device needs the recovery key. It opens by itself afterwards.
 * - `earlier_identity`: it was sent to an identity that the user has replaced since.
 * - `rejected`: it was altered, forged or repeated, or is plaintext. The server or its sender is dishonest.
 */
export type Unreadable = "waiting" | "earlier_identity" | "rejected";

/** Returns why a message or an edit cannot be shown, if it is encrypted and has not opened. */
export function unreadableOf(record: proto.Record): Unreadable | undefined {
  if ((record.edited ?? record).kind !== Kind.Encrypted || record.removed) return undefined;
  const reason = record.extras?.extra;
  return reason === "earlier_identity" || reason === "rejected" ? reason : "waiting";
}

/** Whether this is the record with which its sender turned encryption on. */
export function beginsEncryption({ kind, content }: proto.Record): boolean {
  return kind === Kind.Keys && content[0] === 1;
}
