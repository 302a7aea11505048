// Finds each conversation's fork after a reset: the record up to which the store and the server agree.
//
// A server that has lost data still has the beginning of each conversation, so the search goes back from the newest
// stored record. It does not end at the first that the server has, because an own message may have been stored on top of
// lost ones before the reset arrived. It ends at a page that has stored records, and contradicts none.

import { create } from "@bufbuild/protobuf";
import { equalBytes } from "../bytes.js";
import type { Connection } from "../connection.js";
import { toSkeinError } from "../error.js";
import * as proto from "../generated/client_pb.js";
import { fromHex } from "../ids.js";
import type { Replica } from "../replica/replica.js";
import { type Span, records, spans } from "../replica/tables.js";
import { backoffMs, monotonicMs, sleep } from "../timing.js";

const PAGE_RECORDS = 32;
const READS_AT_ONCE = 16;
/** For this long, the search waits for a shard that is unavailable. After that, its conversations are read anew. */
const PATIENCE_MS = 30_000;

export class ForkSearch {
  /** The forks that are known, so that a new connection continues the search. 0: nothing is shared. */
  readonly #found = new Map<string, bigint>();

  constructor(
    private readonly replica: Replica,
    readonly history: Uint8Array,
  ) {}

  /** Lists the conversations that have a fork. Throws if the connection ends. */
  async run(connection: Connection): Promise<proto.CursorMove[]> {
    await this.replica.submit([]);
    const stored = await this.replica.read((reader) => spans.scan(reader));
    const left = stored.filter(({ conversation }) => !this.#found.has(conversation));
    const deadlineMs = monotonicMs() + PATIENCE_MS;
    const work = async () => {
      for (let span; (span = left.pop());) {
        this.#found.set(span.conversation, await this.#findFork(connection, span, deadlineMs));
      }
    };
    await Promise.all(Array.from({ length: READS_AT_ONCE }, work));
    return [...this.#found]
      .filter(([, seqId]) => seqId > 0n)
      .map(([key, seqId]) => create(proto.CursorMoveSchema, { conversation: fromHex(key), seqId }));
  }

  async #findFork(connection: Connection, { conversation: key, first, last }: Span, deadlineMs: number) {
    let fork = 0n;
    for (let fromSeq = last; fromSeq > 0n && fromSeq >= first;) {
      const page = await readPage(connection, fromHex(key), fromSeq, deadlineMs);
      if (!page) return 0n;
      const range = records.between([key], page.nextFromSeq + 1n, fromSeq);
      const stored = await this.replica.read((reader) => records.scan(reader, range));
      const comparison = comparePage(stored, page.records, fork);
      if (comparison.isFinal) return comparison.fork;
      [fork, fromSeq] = [comparison.fork, page.nextFromSeq < fromSeq ? page.nextFromSeq : 0n];
    }
    return fork;
  }
}

/** Corrects the `fork` that newer pages have shown by a page of the server's, which is newest first. */
export function comparePage(stored: proto.Record[], page: proto.Record[], fork: bigint) {
  const bySeqId = new Map(stored.map((record) => [record.seqId, record]));
  let [agrees, differs] = [false, false];
  for (const current of page) {
    const known = bySeqId.get(current.seqId);
    if (!known) continue;
    if (isSameRecord(known, current)) [agrees, fork] = [true, fork || current.seqId];
    else [differs, fork] = [true, 0n];
  }
  return { fork, isFinal: agrees && !differs };
}

/** A server whose clock is behind its log may issue an id again, so the sender's id counts too. */
function isSameRecord(a: proto.Record, b: proto.Record): boolean {
  return a.serverMsgId === b.serverMsgId && (a.removed || b.removed || equalBytes(a.clientMsgId, b.clientMsgId));
}

/** Returns `undefined` if the server refuses the page. */
async function readPage(connection: Connection, conversation: Uint8Array, fromSeq: bigint, deadlineMs: number) {
  const request = { conversation, fromSeq, newestFirst: true, limit: PAGE_RECORDS };
  for (let failures = 0; ; failures++) {
    try {
      // Nothing is decrypted, because the keyring would take note of the records' positions.
      return await connection.callAsIs("message.history", request);
    } catch (cause) {
      const error = toSkeinError(cause, "disconnected");
      if (connection.isClosed) throw error;
      if (error.code !== "rate_limited" && !(error.temporary && monotonicMs() < deadlineMs)) return undefined;
      await sleep(Math.max(error.retryAfterMs, backoffMs(failures, Math.random())));
    }
  }
}
