// Finds out which of the user's own messages and edits a restored server has lost.
//
// A backup has a conversation up to some record. So the search goes from the newest own message back, and ends at the
// first that the server has.

import type { Connection } from "../connection.js";
import { ignoreInvisible } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { threadOf } from "../records.js";
import { handBack, listNotedConversations } from "../replica/lost.js";
import type { Replica } from "../replica/replica.js";
import { lostMessages } from "../replica/tables.js";
import type { ServerClock } from "../timing.js";
import type { ChoreSteps } from "./chore.js";

const PAGE_RECORDS = 50;

export function lostMessageSearch(replica: Replica, clock: ServerClock, queueChanged: () => Promise<void>): ChoreSteps {
  return {
    list: () => replica.read(listNotedConversations),
    step: async (connection, key) => {
      const noted = await replica.read((reader) => lostMessages.scan(reader, lostMessages.under([key])));
      const keptSeq = await findNewestKept(connection, noted);
      const edited = noted.filter(({ seqId, changes }) => seqId <= keptSeq && changes?.edits);
      const edits = await findLostEdits(connection, edited);
      const roots = await findLostRoots(connection, noted, keptSeq);
      await replica.write((transaction) => handBack(transaction, key, { keptSeq, edits, roots }, clock));
      if (edits.size > 0 || noted.some(({ seqId }) => seqId > keptSeq)) await queueChanged();
    },
  };
}

/** The `seqId` of the newest of these messages, which are oldest first, that the server has; 0 if it has none. */
async function findNewestKept(connection: Connection, messages: proto.Record[]): Promise<bigint> {
  for await (const [kept] of findKept(connection, messages)) return kept.seqId;
  return 0n;
}

/** The `seqId`s of those of these messages of which the server has an earlier version. */
async function findLostEdits(connection: Connection, messages: proto.Record[]): Promise<Set<bigint>> {
  const lost = new Set<bigint>();
  for await (const [stored, current] of findKept(connection, messages)) {
    const isEarlier = (current.changes?.editedAtMs ?? 0n) < (stored.changes?.editedAtMs ?? 0n);
    if (isEarlier && !current.removed && toHex(current.content) !== toHex(stored.content)) lost.add(stored.seqId);
  }
  return lost;
}

/** The roots of these messages that the server lacks. Whatever has taken a root's position is newer than its replies. */
async function findLostRoots(connection: Connection, messages: proto.Record[], keptSeq: bigint): Promise<Set<bigint>> {
  const lost = new Set<bigint>();
  for (const [root, { conversation, sentAtMs }] of new Map(messages.map((one) => [threadOf(one) ?? 0n, one]))) {
    if (root <= keptSeq) continue;
    const request = { conversation, fromSeq: root, toSeq: root };
    const page = await connection.call("message.history", request).catch(ignoreInvisible);
    if (!page?.records.some((record) => record.sentAtMs <= sentAtMs)) lost.add(root);
  }
  return lost;
}

/** Yields those of these messages that the server has, newest first, each with the server's copy. */
async function* findKept(connection: Connection, messages: proto.Record[]) {
  for (let newest, left = messages; (newest = left.at(-1));) {
    const { conversation, seqId: fromSeq } = newest;
    const request = { conversation, fromSeq, newestFirst: true, limit: PAGE_RECORDS };
    const page = await connection.call("message.history", request).catch(ignoreInvisible);
    if (!page) return;
    for (const current of page.records) {
      const stored = left.find(
        ({ seqId, clientMsgId }) => seqId === current.seqId && toHex(clientMsgId) === toHex(current.clientMsgId),
      );
      if (stored) yield [stored, current] as const;
    }
    left = left.slice(0, -1).filter(({ seqId }) => seqId <= page.nextFromSeq);
  }
}
