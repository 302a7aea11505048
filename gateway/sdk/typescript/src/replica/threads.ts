// The index of one conversation's stored replies by thread, within one transaction.
//
// Invariant: the index has exactly the stored replies that are not removed. The span of a stored root has every later
// record, so its summary follows from the index alone, also offline.

import { create } from "@bufbuild/protobuf";
import { min } from "../bigint.js";
import * as proto from "../generated/client_pb.js";
import { threadOf } from "../records.js";
import type { Transaction } from "../store/store.js";
import { SEQ_MAX, records, replies } from "./tables.js";

/** As on the server, the count of a longer thread leaves out its older replies. */
const COUNTED_REPLIES_MAX = 10_000;

export class ThreadIndex {
  /** The roots whose summaries may have changed. */
  readonly #changed = new Set<bigint>();

  constructor(
    private readonly transaction: Transaction,
    private readonly key: string,
  ) {}

  /** Notes a record that is being stored. */
  add(record: proto.Record): void {
    const { seqId, sender, sentAtMs, expiresAtMs } = record;
    // The server's summary may count replies that are removed before they arrive.
    if (record.thread) this.#changed.add(seqId);
    const root = this.touch(record);
    if (root === undefined || record.removed) return;
    const alone = { count: 1, newestSeq: seqId, newestSender: sender, newestAtMs: sentAtMs, expiresAtMs };
    replies.put(this.transaction, [this.key, root, seqId], create(proto.ThreadSummarySchema, alone));
  }

  /** Notes that a stored record is being recalled or deleted. */
  delete(record: proto.Record): void {
    const root = this.touch(record);
    if (root !== undefined) replies.delete(this.transaction, [this.key, root, record.seqId]);
  }

  /** Call it before the records of a range are deleted. */
  async deleteRange(fromSeq: bigint, toSeq: bigint): Promise<void> {
    if (fromSeq === toSeq) {
      const record = await records.get(this.transaction, [this.key, fromSeq]);
      return record && this.delete(record);
    }
    for (const [key] of await this.transaction.scan(replies.between([this.key], 0n, toSeq))) {
      const [root = 0n, seqId = 0n] = key
        .split("/")
        .slice(-2)
        .map((hex) => BigInt(`0x${hex}`));
      if (seqId < fromSeq || seqId > toSeq) continue;
      this.transaction.delete(key);
      this.#changed.add(root);
    }
  }

  /** Has the summary of a reply's thread written again, and returns its root. */
  touch(record: proto.Record): bigint | undefined {
    const root = threadOf(record);
    if (root !== undefined) this.#changed.add(root);
    return root;
  }

  /** Writes the summaries that may have changed, and returns their roots. The records up to `asOfSeq` are stored. */
  async save(asOfSeq: bigint): Promise<proto.Record[]> {
    const roots: proto.Record[] = [];
    for (const seqId of this.#changed) {
      const root = await records.get(this.transaction, [this.key, seqId]);
      if (!root) continue;
      root.thread = await this.#summarize(seqId, asOfSeq);
      records.put(this.transaction, [this.key, seqId], root);
      roots.push(root);
    }
    return roots;
  }

  async #summarize(root: bigint, asOfSeq: bigint): Promise<proto.ThreadSummary | undefined> {
    const options = { reverse: true, limit: COUNTED_REPLIES_MAX };
    const counted = await replies.scan(this.transaction, replies.under([this.key, root]), options);
    const expiryMs = counted.reduce((first, { expiresAtMs }) => min(first, expiresAtMs || SEQ_MAX), SEQ_MAX);
    const expiresAtMs = expiryMs === SEQ_MAX ? 0n : expiryMs;
    return counted[0] && { ...counted[0], count: counted.length, asOfSeq, expiresAtMs };
  }
}
