// Pure questions about records and conversations.

import { fromBinary } from "@bufbuild/protobuf";
import * as proto from "../generated/client_pb.js";
import { decodeUtf8, encodeUtf8 } from "../platform/utf8.js";
import { Kind, beginsEncryption, isMessage } from "../records.js";

/** The sender of what a backend or an administrator does. No account has this id. */
export const SYSTEM_USER = 0n;

const PREVIEW_BYTES_MAX = 512;
const APPLICATION_SIGNAL = 7;

/** The part that a stored, a queued and a forwarded message have in common. */
export interface Content {
  kind: number;
  content: Uint8Array;
  extras?: Pick<proto.Extras, "preview" | "media"> &
    Partial<Pick<proto.Extras, "mentions" | "mentionsAll" | "replyTo" | "extra">> &
    Partial<Pick<proto.Extras, "thread">>;
}

/** Turns a signal that carries a system message into a text message. Returns any other record unchanged. */
export function unwrapSystemMessage(record: proto.Record): proto.Record {
  if (record.kind !== Kind.Signal || record.sender !== SYSTEM_USER) return record;
  const { news, text, content } = fromBinary(proto.SignalSchema, record.content);
  return news === APPLICATION_SIGNAL && text === "system" ? { ...record, kind: Kind.Text, content } : record;
}

/** Tells whether a record has a row in the timeline. Edits, recalls and reactions only change other rows. */
export function isShown(record: proto.Record, nowMs: number): boolean {
  const expired = record.expiresAtMs !== 0n && record.expiresAtMs <= nowMs;
  // A system message that a moderator has removed cannot be told from the system log's other signals.
  if (expired || isMemberData(record) || (record.removed && isSystemLog(record.conversation))) return false;
  return isMessage(record) || record.membership !== undefined || record.group !== undefined || beginsEncryption(record);
}

/** Tells whether a record changes the data that another app keeps for a member, which means nothing to a user. */
export function isMemberData(record: proto.Record): boolean {
  return record.group?.what.case === "memberExtra";
}

/** Returns what the sender wrote: the text, or the caption of a file. */
export function readText({ kind, content, extras }: Content): string {
  const textKinds: number[] = [Kind.Text, Kind.Forward, Kind.Image, Kind.Voice, Kind.Video, Kind.File];
  const text = textKinds.includes(kind) ? decodeUtf8(content) : undefined;
  // Only texts must be UTF-8. Other apps may put binary data in the other kinds, and describe it in the preview.
  const isBinary = text?.includes("\ufffd") && encodeUtf8(text).join() !== content.join();
  return text === undefined || isBinary ? (extras?.preview ?? "") : text;
}

/** Cuts a text to the size of a preview, between two characters. */
export function cutPreview(text: string): string {
  const bytes = encodeUtf8(text.slice(0, PREVIEW_BYTES_MAX + 1));
  let end = PREVIEW_BYTES_MAX;
  // A byte of the form 10xxxxxx continues a character.
  while ((bytes[end] ?? 0) >> 6 === 2) end--;
  return decodeUtf8(bytes.subarray(0, end));
}

// The top two bits of a conversation's id tell its type.

export function isGroup(conversation: Uint8Array): boolean {
  return (conversation[0] ?? 0) >> 6 === 2;
}

export function isSystemLog(conversation: Uint8Array): boolean {
  return (conversation[0] ?? 0) >> 6 === 3;
}
