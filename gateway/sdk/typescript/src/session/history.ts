// Pages of history: from the store and, where the store ends, from the server.

import { checkType, toUint64 } from "../arguments.js";
import { min } from "../bigint.js";
import type { Connection } from "../connection.js";
import { SkeinError } from "../error.js";
import { toHex } from "../ids.js";
import { type HistoryPage, type HistoryQuery, PAGE_RECORDS, readPage } from "../replica/queries.js";
import type { Replica } from "../replica/replica.js";
import { SEQ_MAX } from "../replica/tables.js";

/** A larger limit would not fit a request or a read of IndexedDB. */
const LIMIT_MAX = 2 ** 31;

export async function readHistory(
  replica: Replica,
  connection: Connection | undefined,
  conversation: Uint8Array,
  query: HistoryQuery,
): Promise<HistoryPage> {
  const { before, limit, storedOnly } = checkQuery(query);
  const key = toHex(conversation);
  const { span, ...stored } = await replica.read((transaction) => readPage(transaction, key, before, limit));
  if (!connection || storedOnly || !stored.more || stored.records.length === limit) return stored;

  const end = min(before, span?.first ?? SEQ_MAX);
  const fromSeq = end === SEQ_MAX ? 0n : end - 1n;
  const request = { conversation, fromSeq, newestFirst: true, limit: limit - stored.records.length };
  const page = await connection.call("message.history", request).catch((error: unknown) => {
    if (!(error instanceof SkeinError)) throw error;
    if (error.temporary || (error.code === "damaged" && stored.records.length > 0)) return undefined;
    throw error;
  });
  if (!page) return stored;

  const records = page.records.reverse();
  if (span?.first === end && page.headSeq >= span.last) {
    const first = page.nextFromSeq + 1n;
    await replica.submit([{ type: "older", key, records, first, spanFirst: span.first, spanLast: span.last }]);
  }
  return { ...stored, records: [...records, ...stored.records], more: page.nextFromSeq !== 0n };
}

export function checkQuery(query: HistoryQuery) {
  checkType(query, "object", "`query`");
  const limit = query.limit ?? PAGE_RECORDS;
  checkType(limit, "number", "`limit`");
  if (!Number.isInteger(limit) || limit < 1) throw new RangeError(`limit must be a positive integer, not ${limit}`);
  const before = toUint64(query.before ?? SEQ_MAX, "`before`");
  return { before, limit: Math.min(limit, LIMIT_MAX), storedOnly: query.storedOnly };
}
