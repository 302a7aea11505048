// Compares stored messages with the server's, after the server has left out records that may have changed them.
//
// History omits whatever lies between expired messages, and whatever happened while the user was not a member. The
// store notes each such conversation, and this works through its messages, newest first, a page at a time.

import type { Connection } from "../connection.js";
import { unlessTemporary } from "../error.js";
import { toHex } from "../ids.js";
import type { Replica } from "../replica/replica.js";
import { records, unverified } from "../replica/tables.js";

const PAGE_RECORDS = 50;

/** Verifies one page, and returns whether there was one. Throws if it should be tried again later. */
export async function verifyNextPage(replica: Replica, connection: Connection): Promise<boolean> {
  const next = await replica.read(async (transaction) => {
    const [mark] = await unverified.scan(transaction, undefined, { limit: 1 });
    if (!mark) return undefined;
    const range = records.between([toHex(mark.conversation)], 0n, mark.seqId);
    const [newest] = await records.scan(transaction, range, { reverse: true, limit: 1 });
    return { ...mark, fromSeq: newest?.seqId ?? 0n };
  });
  if (!next) return false;

  const { conversation, seqId: upTo, fromSeq } = next;
  const request = { conversation, fromSeq, newestFirst: true, limit: PAGE_RECORDS };
  const reply = fromSeq > 0n ? await connection.call("message.history", request).catch(unlessTemporary) : undefined;
  await replica.submit([{ type: "verified", conversation, upTo, page: reply && { ...reply, fromSeq } }]);
  const left = await replica.read((transaction) => unverified.get(transaction, [toHex(conversation)]));
  if (left?.seqId === upTo) throw new Error("the page is older than the store");
  return true;
}
