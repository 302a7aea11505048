// Pages of a thread: from the store if that has its root, and with it every reply, and otherwise from the server.

import { isSet, toUint64 } from "../arguments.js";
import type { Connection } from "../connection.js";
import { SkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import type { HistoryQuery } from "../replica/queries.js";
import type { Replica } from "../replica/replica.js";
import { SEQ_MAX, records, replies, spans } from "../replica/tables.js";
import type { Transaction } from "../store/store.js";
import { checkQuery, readHistory } from "./history.js";

export interface ThreadQuery extends HistoryQuery {
  /** Read forwards: return the oldest replies with a higher `seqId`. Default: the newest replies. */
  after?: bigint | undefined;
}

export interface ThreadPage {
  /** The replies that are not removed, oldest first. */
  records: proto.Record[];
  /** Whether there may be more replies in the direction of reading. Offline, it can be set although `records` is empty. */
  more: boolean;
  /** The root with its `thread` summary, unless the user cannot see it, or it is neither stored nor reachable. */
  root: proto.Record | undefined;
}

type Replies = Omit<ThreadPage, "root">;

/** The replies from `first` to `last`, inclusive. */
interface Range {
  conversation: Uint8Array;
  thread: bigint;
  first: bigint;
  last: bigint;
  limit: number;
  newestFirst: boolean;
}

/** The error for a server that would ignore the field, and so put a reply outside its thread. */
export function findThreadRefusal({ capabilities }: { capabilities: string[] }): SkeinError | undefined {
  if (capabilities.includes("threads")) return undefined;
  return new SkeinError("not_allowed", "this server does not support threads");
}

export async function readThread(
  replica: Replica,
  connection: Connection | undefined,
  conversation: Uint8Array,
  root: bigint,
  query: ThreadQuery,
): Promise<ThreadPage> {
  const { before, limit, storedOnly } = checkQuery(query);
  const thread = toUint64(root, "`root`");
  if (thread === 0n || thread === SEQ_MAX) throw new RangeError(`root must be the seqId of a message, not ${thread}`);
  const after = isSet(query.after) ? toUint64(query.after, "`after`") : 0n;
  const first = (after > thread ? after : thread) + 1n;
  const range = { conversation, thread, first, last: before - 1n, limit, newestFirst: !isSet(query.after) };
  const [page, around] = await Promise.all([
    readReplies(replica, storedOnly ? undefined : connection, range),
    readHistory(replica, connection, conversation, { before: thread + 1n, limit: 1, storedOnly }),
  ]);
  return { ...page, root: around.records.find(({ seqId }) => seqId === thread) };
}

async function readReplies(replica: Replica, connection: Connection | undefined, range: Range): Promise<Replies> {
  if (range.first > range.last) return { records: [], more: false };
  const { isWhole, ...stored } = await replica.read((transaction) => readStored(transaction, range));
  if (isWhole || !connection) return stored;
  return fetchReplies(connection, range).catch((error: unknown) => {
    if (error instanceof SkeinError && (error.temporary || error.code === "damaged")) return stored;
    throw error;
  });
}

async function readStored(transaction: Transaction, range: Range): Promise<Replies & { isWhole: boolean }> {
  const { thread, first, last, limit, newestFirst } = range;
  const key = toHex(range.conversation);
  const span = await spans.get(transaction, [key]);
  const coversStart = span !== undefined && span.first <= first && thread <= span.last;
  // Reading forwards from outside the span would pass over replies.
  if (!coversStart && !newestFirst) return { records: [], more: true, isWhole: false };
  const options = { reverse: newestFirst, limit: limit + 1 };
  const found = await replies.scan(transaction, replies.between([key, thread], first, last), options);
  const page = await Promise.all(
    found.slice(0, limit).map(({ newestSeq }) => records.get(transaction, [key, newestSeq])),
  );
  return {
    records: (newestFirst ? page.reverse() : page).filter(isSet),
    more: found.length > limit || !coversStart,
    isWhole: coversStart && !span.gapBefore,
  };
}

/** A page of the server's may be empty without being the last. */
async function fetchReplies(connection: Connection, range: Range): Promise<Replies> {
  const refusal = findThreadRefusal(connection);
  if (refusal) throw refusal;
  const { conversation, thread, first, limit, newestFirst } = range;
  const last = range.last === SEQ_MAX - 1n ? 0n : range.last;
  const toSeq = newestFirst ? first : last;
  for (let fromSeq = newestFirst ? last : first; ;) {
    const page = await connection.call("message.history", { conversation, thread, fromSeq, toSeq, limit, newestFirst });
    fromSeq = page.nextFromSeq;
    if (page.records.length === 0 && fromSeq !== 0n) continue;
    return { records: newestFirst ? page.records.reverse() : page.records, more: fromSeq !== 0n };
  }
}
