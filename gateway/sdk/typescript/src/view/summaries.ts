// Keeps the thread summaries of a timeline's rows current.
//
// A row may be outside the store, and another tab may have stored a change first. So whatever may have changed a summary
// has its root read again: from the store if it is there, and otherwise from the server.
//
// Invariant: a root stays stale until a read that began after the last change has succeeded.

import type * as proto from "../generated/client_pb.js";
import { threadOf } from "../records.js";
import type { Session } from "../session/session.js";
import { ignore } from "./ignore.js";

export class Summaries {
  private readonly stale = new Set<bigint>();
  private isReading = false;

  constructor(
    private readonly session: Session,
    private readonly conversation: Uint8Array,
    private readonly show: (root: proto.Record) => void,
  ) {}

  /** Call it with the rows as they were before a record arrived. */
  noteRecord(rows: proto.Record[], record: proto.Record): void {
    const root = threadOf(record);
    if (root !== undefined) this.invalidate(rows.filter(({ seqId }) => seqId === root));
    if (record.recalled) this.noteRemoval(rows, record.recalled.seqId, record.recalled.seqId);
  }

  noteRemoval(rows: proto.Record[], fromSeq: bigint, toSeq: bigint): void {
    const removed = rows.find((row) => row.seqId === fromSeq && fromSeq === toSeq && !row.removed);
    const mayLoseReply = ({ seqId, thread }: proto.Record) =>
      removed ? seqId === threadOf(removed) : thread !== undefined && seqId < toSeq && fromSeq <= thread.newestSeq;
    this.invalidate(rows.filter(mayLoseReply));
  }

  invalidate(roots: proto.Record[]): void {
    for (const { seqId } of roots) this.stale.add(seqId);
    if (roots.length > 0) this.resume();
  }

  /** Call it on each new connection. */
  resume(): void {
    if (!this.isReading) void this.readStale();
  }

  clear(): void {
    this.stale.clear();
  }

  private async readStale(): Promise<void> {
    this.isReading = true;
    const failed: bigint[] = [];
    // The iteration also visits the roots that are added meanwhile.
    for (const seqId of this.stale) {
      this.stale.delete(seqId);
      const page = await this.session.history(this.conversation, { before: seqId + 1n, limit: 1 }).catch(ignore);
      const root = page?.records.find((record) => record.seqId === seqId);
      if (root) this.show(root);
      else if (page?.records.length === 0 && page.more) failed.push(seqId);
    }
    for (const seqId of failed) this.stale.add(seqId);
    this.isReading = false;
  }
}
