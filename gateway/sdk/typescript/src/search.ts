// Converts the requests and replies of `message.search`. The server counts in bytes of UTF-8, and JavaScript in UTF-16.

import { checkType } from "./arguments.js";
import type * as proto from "./generated/client_pb.js";
import type { Request } from "./operations.js";
import { decodeUtf8, encodeUtf8 } from "./platform/utf8.js";

export interface ServerSearchOptions {
  /** Default: all conversations, which needs `search.enabled` on the server. */
  conversation?: Uint8Array | undefined;
  sender?: bigint | undefined;
  /** Return only messages sent at or after this time, in milliseconds since 1970. */
  sinceMs?: number | bigint | undefined;
  /** Return only messages sent before this time. */
  untilMs?: number | bigint | undefined;
  /** The size of a page. Default: the server's. */
  limit?: number | undefined;
  /** `nextAfter` of the previous page. */
  after?: Uint8Array | undefined;
}

export interface SearchPage {
  /** Newest first. */
  hits: SearchHit[];
  /** Undefined on the last page. Any other page may be short or empty. */
  nextAfter: Uint8Array | undefined;
  /** The shards that are unreachable or whose index is behind. Their messages may be missing. */
  missingSlots: number[];
}

export interface SearchHit {
  record: proto.Record;
  /** The message's text or caption if that matches, and otherwise its preview, such as a file name. */
  text: string;
  /** The matches in `text`, in ascending order. */
  ranges: StringRange[];
  /** The matches in `record.extras.preview`. */
  previewRanges: StringRange[];
}

/** A part of a string, as in `text.slice(start, end)`. */
export interface StringRange {
  start: number;
  end: number;
}

/** `Session.call` checks the fields, and converts the times. */
export function toSearchRequest(query: string, options: ServerSearchOptions): Request<"message.search"> {
  checkType(query, "string", "the query");
  checkType(options, "object", "`options`");
  return { ...options, query } as Request<"message.search">;
}

export function toSearchPage({ records, matches, nextAfter, missingSlots }: proto.SearchReply): SearchPage {
  const hits = records.map((record, index) => toHit(record, matches[index]));
  return { hits, nextAfter: nextAfter.length > 0 ? nextAfter : undefined, missingSlots };
}

function toHit(record: proto.Record, match: proto.SearchMatch | undefined): SearchHit {
  const preview = record.extras?.preview ?? "";
  const previewRanges = toStringRanges(encodeUtf8(preview), match?.previewRanges ?? []);
  if (!match?.ranges.length) return { record, text: preview, ranges: previewRanges, previewRanges };
  return {
    record,
    text: decodeUtf8(record.content),
    ranges: toStringRanges(record.content, match.ranges),
    previewRanges,
  };
}

/** The ranges ascend, so each byte is decoded once. */
function toStringRanges(bytes: Uint8Array, ranges: proto.TextRange[]): StringRange[] {
  let offset = 0;
  let index = 0;
  const advanceTo = (next: number) => {
    index += decodeUtf8(bytes.subarray(offset, next)).length;
    offset = next;
    return index;
  };
  return ranges.map(({ start, end }) => ({ start: advanceTo(start), end: advanceTo(end) }));
}
