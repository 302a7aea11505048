// Reads of a store.

import { checkAtLeast, checkBytes, checkType, isSet } from "../arguments.js";
import { max, min } from "../bigint.js";
import { createMatcher } from "../match.js";
import { decodeUtf8 } from "../platform/utf8.js";
import type * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { Kind, isMessage } from "../records.js";
import type { Transaction } from "../store/store.js";
import type { Replica } from "./replica.js";
import { SEQ_MAX, type Span, records, rows, spans } from "./tables.js";

export interface HistoryQuery {
  /** Return only records with a lower `seqId`. Default: start at the newest. */
  before?: bigint | undefined;
  /** Default: 50. */
  limit?: number | undefined;
  /** Do not ask the server for records that the store lacks. */
  storedOnly?: boolean | undefined;
}

export interface HistoryPage {
  /** Oldest first. Messages have their current content and reactions. */
  records: proto.Record[];
  /** Whether there may be older records. Offline, it can be set although `records` is empty. */
  more: boolean;
  /** Set while the server cannot read the records before this `seqId`, which may be outside the page. */
  gapBefore?: bigint | undefined;
}

export interface SearchQuery {
  /** Default: all conversations. */
  conversation?: Uint8Array | undefined;
  /** Default: 50. */
  limit?: number | undefined;
}

export const PAGE_RECORDS = 50;
/** A search reads this many records per transaction, so that it does not hold up writes. */
const SEARCH_STEP_RECORDS = 2000;

/** The rows in display order: pinned first, then newest first. */
export async function listRows(transaction: Transaction): Promise<proto.Conversation[]> {
  const rank = (row: proto.Conversation) => (row.marks?.pinned ? 1 : 0);
  return (await rows.scan(transaction)).sort((a, b) => rank(b) - rank(a) || Number(b.lastTimeMs - a.lastTimeMs));
}

/** Reads the stored part of a page of history. */
export async function readPage(
  transaction: Transaction,
  key: string,
  before: bigint,
  limit: number,
): Promise<HistoryPage & { span: Span | undefined }> {
  const [span, row] = await Promise.all([spans.get(transaction, [key]), rows.get(transaction, [key])]);
  const range = records.between([key], 0n, max(before - 1n, 0n));
  const found = await records.scan(transaction, range, { reverse: true, limit: limit + 1 });
  const storedFrom = min(before, span?.first ?? (row ? row.headSeq + 1n : SEQ_MAX));
  const more = found.length > limit || storedFrom > max(row?.visibleFrom ?? 0n, 1n);
  return {
    records: found.slice(0, limit).reverse(),
    more,
    span,
    ...(span?.gapBefore && { gapBefore: span.gapBefore }),
  };
}

/** The `seqId` of the last record that is stored after a damaged part of the history, or 0. */
export async function lastAfterGap(transaction: Transaction, key: string): Promise<bigint> {
  const { records: newest, gapBefore } = await readPage(transaction, key, SEQ_MAX, 1);
  return (gapBefore && newest[0]?.seqId) ?? 0n;
}

/** The texts of a message that the server searches too: its content and its preview, depending on its kind. */
function searchedTexts(record: proto.Record): string[] {
  const [kind, preview] = [record.edited?.kind ?? record.kind, record.extras?.preview ?? ""];
  const captioned: number[] = [Kind.Image, Kind.Voice, Kind.Video, Kind.File, Kind.Forward];
  if (kind === Kind.Text) return [decodeUtf8(record.content)];
  if (captioned.includes(kind)) return [decodeUtf8(record.content), preview];
  return kind < Kind.MergedForward ? [preview] : [];
}

/** Finds the stored messages that match a query by the server's rules. */
export async function search(replica: Replica, text: string, query: SearchQuery): Promise<proto.Record[]> {
  checkType(text, "string", "the text");
  checkType(query, "object", "`query`");
  if (isSet(query.conversation)) checkBytes(query.conversation, "`conversation`");
  if (isSet(query.limit)) checkAtLeast(query.limit, 0, "`limit`");
  const matches = createMatcher(text);
  const { from, to } = records.under(query.conversation ? [toHex(query.conversation)] : []);
  let found: proto.Record[] = [];
  for (let range = { from, to }; ;) {
    const options = { limit: SEARCH_STEP_RECORDS };
    const step = await replica.read((transaction) => records.scan(transaction, range, options));
    found.push(...step.filter((record) => isMessage(record) && matches(...searchedTexts(record))));
    found.sort((a, b) => Number(b.sentAtMs - a.sentAtMs) || Number(b.seqId - a.seqId));
    found = found.slice(0, query.limit ?? PAGE_RECORDS);
    const last = step[SEARCH_STEP_RECORDS - 1];
    if (!last) return found;
    range = { from: records.between([toHex(last.conversation)], last.seqId + 1n, SEQ_MAX).from, to };
  }
}
