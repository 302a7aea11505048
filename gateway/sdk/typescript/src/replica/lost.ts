// The user's own messages and edits across a restore of the server.
//
// A restore drops the stored records, so the own messages among them are noted first. Those that the restored server
// turns out to lack go back into the offline queue as failed, where the user decides whether to send them again.

import { create } from "@bufbuild/protobuf";
import { SkeinError } from "../error.js";
import * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { Kind, isImported } from "../records.js";
import type { Transaction } from "../store/store.js";
import type { ServerClock } from "../timing.js";
import { appendPending, listPending, updatePending } from "./pending.js";
import { SEQ_MAX, lostMessages, records, spans } from "./tables.js";

/** How many of a conversation's newest records are searched for own messages. */
const SEARCHED_RECORDS_MAX = 10_000;

/**
 * Notes the user's stored messages that were sent or edited after their conversation's fork, before they are dropped.
 * A conversation without a fork may have lost everything.
 */
export async function noteOwnWriting(
  transaction: Transaction,
  user: bigint,
  forks = new Map<string, bigint>(),
): Promise<void> {
  for (const { conversation: key } of await spans.scan(transaction)) {
    await noteConversation(transaction, user, key, forks.get(key) ?? 0n);
  }
  // The position of a queued edit's message may now belong to another one.
  for (const { id, editOf } of await listPending(transaction)) {
    if (editOf === undefined) continue;
    const error = lossOf("message");
    await updatePending(transaction, id, (stored) => ({ ...stored, editOf: undefined, error, editable: true }));
  }
}

async function noteConversation(transaction: Transaction, user: bigint, key: string, fork: bigint): Promise<void> {
  const range = records.between([key], fork + 1n, SEQ_MAX);
  for (const record of await records.scan(transaction, range, { reverse: true, limit: SEARCHED_RECORDS_MAX })) {
    if (record.sender !== user) continue;
    const message = record.edited ? await records.get(transaction, [key, record.edited.seqId]) : record;
    // No client can send a merged forward.
    if (message?.sender !== user || message.kind >= Kind.MergedForward || message.removed) continue;
    if (record.edited ?? !isImported(message)) {
      lostMessages.put(transaction, [key, message.seqId, toHex(message.clientMsgId)], message);
    }
  }
}

/** The conversations that have noted messages. */
export async function listNotedConversations(transaction: Transaction): Promise<string[]> {
  const keys: string[] = [];
  for (let range = lostMessages.under([]); ;) {
    const [first] = await lostMessages.scan(transaction, range, { limit: 1 });
    if (!first) return keys;
    keys.push(toHex(first.conversation));
    range = lostMessages.after(keys.slice(-1));
  }
}

/** The verdict on a conversation's noted messages. */
export interface Losses {
  /** The server has the messages up to this one. */
  keptSeq: bigint;
  /** The messages among those whose last edit it lacks. */
  edits: Set<bigint>;
  /** The roots that it lacks. Their replies come back as ordinary messages. */
  roots: Set<bigint>;
}

/** Moves a conversation's lost messages and edits to the offline queue, and forgets the other noted messages. */
export async function handBack(
  transaction: Transaction,
  key: string,
  { keptSeq, edits, roots }: Losses,
  clock: ServerClock,
): Promise<void> {
  const noted = await lostMessages.scan(transaction, lostMessages.under([key]));
  transaction.delete(lostMessages.under([key]));
  const queued = new Set((await listPending(transaction)).map(({ message }) => toHex(message.clientMsgId)));
  for (const record of noted.filter(({ seqId }) => seqId > keptSeq || edits.has(seqId))) {
    const { conversation, seqId, kind, content, extras, changes, sentAtMs, expiresAtMs } = record;
    if (queued.has(toHex(record.clientMsgId)) || (expiresAtMs !== 0n && expiresAtMs <= clock.now())) continue;
    delete extras?.stream;
    if (extras?.thread && roots.has(extras.thread)) Object.assign(extras, { thread: undefined, replyTo: undefined });
    const isEdit = seqId <= keptSeq;
    const clientMsgId = isEdit ? clock.newId() : record.clientMsgId;
    const message = create(proto.OutgoingSchema, { conversation, clientMsgId, kind, content, extras });
    const entry = isEdit
      ? { queuedAtMs: Number(changes?.editedAtMs), error: lossOf("edit"), editOf: seqId }
      : { queuedAtMs: Number(sentAtMs), error: lossOf("message") };
    await appendPending(transaction, { ...entry, message, editable: true }, []);
  }
}

function lossOf(what: "message" | "edit"): SkeinError {
  return new SkeinError("lost", `the server lost the ${what} when it was restored from a backup`);
}
