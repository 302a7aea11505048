// Compares stored messages with the server's, where they may have changed without a record.
//
// History omits whatever lies between expired messages, and whatever happened while the user was not a member. The
// store notes each such conversation, each in which the auditor has found removed text, and each whose changes a reset
// has put in doubt. This works through their messages, newest first, a page at a time.

import type { Connection } from "../connection.js";
import { ignoreInvisible } from "../error.js";
import { max, min } from "../bigint.js";
import { toHex } from "../ids.js";
import type { Replica } from "../replica/replica.js";
import { rows, spans, unverified } from "../replica/tables.js";
import type { ChoreSteps } from "./chore.js";

const PAGE_RECORDS = 50;

export function verification(replica: Replica): ChoreSteps {
  return {
    list: async () => (await replica.read((reader) => unverified.scan(reader))).map((mark) => toHex(mark.conversation)),
    step: (connection, key) => verifyNextPage(replica, connection, key),
  };
}

async function verifyNextPage(replica: Replica, connection: Connection, key: string): Promise<void> {
  const next = await replica.read(async (transaction) => {
    const mark = await unverified.get(transaction, [key]);
    if (!mark) return undefined;
    const span = await spans.get(transaction, [key]);
    const newest = span && span.first <= mark.seqId ? min(span.last, mark.seqId) : 0n;
    const preview = (await rows.get(transaction, [key]))?.last?.seqId ?? 0n;
    return { ...mark, fromSeq: max(newest, preview <= mark.seqId ? preview : 0n) };
  });
  if (!next) return;

  const { conversation, seqId: upTo, fromSeq } = next;
  const request = { conversation, fromSeq, newestFirst: true, limit: PAGE_RECORDS };
  const reply = fromSeq > 0n ? await connection.call("message.history", request).catch(ignoreInvisible) : undefined;
  await replica.submit([{ type: "verified", conversation, upTo, page: reply && { ...reply, fromSeq } }]);
  const left = await replica.read((transaction) => unverified.get(transaction, [key]));
  if (left?.seqId === upTo) throw new Error("the page is older than the store");
}
