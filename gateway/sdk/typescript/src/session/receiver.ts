// Feeds the inbox from a connection, reads its gaps from the server, and submits what it releases to the store.
//
// Catch-up brings only the rows, and the missed records are read as gaps. So the list of conversations comes first,
// other replies do not wait behind megabytes, and a new connection continues after the last page that arrived.
//
// Invariant: from a reset until its forks are found, the inbox gets nothing. What arrives meanwhile waits.

import { max } from "../bigint.js";
import { equalBytes } from "../bytes.js";
import type { Connection } from "../connection.js";
import { SkeinError, isInvisible, toSkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import type { Push } from "../operations.js";
import { lastAfterGap } from "../replica/queries.js";
import type { Replica } from "../replica/replica.js";
import { Alarm, monotonicMs } from "../timing.js";
import { ForkSearch } from "./forks.js";
import type { Fill, Inbox } from "./inbox.js";
import { Pacer } from "./pacer.js";

/** A new device reads the previews of this many conversations before any records. */
const PREVIEWS = 20;
/** A WebSocket cannot pause reading, so a session whose store is this far behind disconnects for a while. */
const UNCOMMITTED_CHANGES_MAX = 50_000;
/** How many of a damaged conversation's newest records are read at first. */
const FIRST_TAIL_RECORDS = 200n;
/** How many are read at most to reach the ones from an earlier read. */
const JOINING_RECORDS_MAX = 2000n;

export interface ReceiverListener {
  /** These records came from the server, in any order and perhaps not for the first time. */
  received(records: proto.Record[]): void;
  caughtUp(): void;
  /** The store has data that the server may have lost. `caughtUp` follows once that is gone. */
  resetBegan(): void;
}

/** A reset that the inbox has yet to hear of. */
interface PendingReset {
  /** The history of each of its pushes. The first is empty if the server has kept its history id. */
  histories: Uint8Array[];
  /** The inbox's later inputs. */
  inputs: (() => void)[];
}

export class Receiver {
  readonly #alarm = new Alarm(() => this.#advance());
  readonly #pacer = new Pacer();
  #connection: Connection | undefined;
  #hasAskedForPreviews = false;
  #hasReportedCaughtUp = false;
  #isReadingTail = false;
  #reset: PendingReset | undefined;
  #forkSearch: ForkSearch | undefined;

  constructor(
    private readonly inbox: Inbox,
    private readonly replica: Replica,
    private readonly listener: ReceiverListener,
  ) {}

  /** The cursor for a new connection, once the store has caught up with the previous one. */
  async cursor(): Promise<proto.Cursor | undefined> {
    await this.replica.submit([]);
    return this.inbox.cursor;
  }

  connected(connection: Connection, hello: proto.HelloReply): void {
    this.#connection = connection;
    this.#pacer.restart();
    this.#hasReportedCaughtUp = false;
    this.inbox.connected(hello.history, hello.attachRecords);
    if (!this.#hasAskedForPreviews && !this.inbox.cursor?.steps.length) void this.#readPreviews(connection);
    this.#advance();
  }

  disconnected(): void {
    this.#connection = undefined;
    // The cursor is unchanged, so the next connection brings the reset again.
    this.#reset = undefined;
    this.#alarm.set();
  }

  /** Call it after closing the connection, when the store has lost what was received. */
  startOver(): void {
    this.inbox.clear();
    this.#reset = this.#forkSearch = undefined;
    this.#hasAskedForPreviews = false;
  }

  pushed(push: Push): void {
    if (push.name === "push.cursor_reset") return this.#beginReset(push.body.history);
    if (this.#reset) return this.#defer(this.#reset, () => this.pushed(push));
    const nowMs = monotonicMs();
    if (push.name === "push.deliver") this.inbox.delivered(push.body, nowMs);
    else if (push.name === "push.attached") this.inbox.attached(push.body);
    else if (push.name === "push.caught_up") this.inbox.caughtUp(push.body, nowMs);
    else if (push.name === "push.receipts") {
      void this.replica.submit(push.body.receipts.map((receipt) => ({ type: "receipt", receipt })));
    }
    this.#advance();
    if (push.name === "push.deliver") this.listener.received(push.body.records);
  }

  prefer(conversation: Uint8Array): void {
    this.inbox.prefer(conversation);
  }

  acked(record: proto.Record): void {
    if (this.#reset) return this.#defer(this.#reset, () => this.acked(record));
    this.inbox.acked(record, monotonicMs());
    this.#advance();
  }

  #beginReset(history: Uint8Array): void {
    const connection = this.#connection;
    if (!connection) return;
    const reset: PendingReset = { histories: [...(this.#reset?.histories ?? []), history], inputs: [] };
    this.#reset = reset;
    this.#hasReportedCaughtUp = false;
    this.inbox.dropHeld();
    this.listener.resetBegan();
    if (history.length === 0) return;
    if (!this.#forkSearch || !equalBytes(this.#forkSearch.history, history)) {
      this.#forkSearch = new ForkSearch(this.replica, history);
    }
    this.#forkSearch.run(connection).then(
      (forks) => this.#finishReset(reset, forks),
      (cause: unknown) => connection.close(toSkeinError(cause, "disconnected")),
    );
  }

  #finishReset(reset: PendingReset, forks: proto.CursorMove[]): void {
    if (this.#reset !== reset) return;
    this.#reset = this.#forkSearch = undefined;
    for (const history of reset.histories) this.inbox.reset(history, forks);
    this.#advance();
    for (const input of reset.inputs) input();
  }

  #defer({ inputs }: PendingReset, input: () => void): void {
    if (inputs.push(input) <= UNCOMMITTED_CHANGES_MAX) return;
    this.#connection?.close(new SkeinError("disconnected", "too much has arrived during a reset"));
  }

  /** Carries out whatever the inbox wants done after an input. */
  #advance(): void {
    const committed = this.replica.submit(this.inbox.takeChanges());
    const connection = this.#connection;
    if (!connection || connection.isClosed) return;
    if (this.replica.backlog > UNCOMMITTED_CHANGES_MAX) {
      return connection.close(new SkeinError("disconnected", "records arrive faster than the store commits them"));
    }
    if (this.inbox.isCaughtUp && !this.#hasReportedCaughtUp) {
      this.#hasReportedCaughtUp = true;
      this.#forkSearch = undefined;
      void committed.then(() => connection.isClosed || this.listener.caughtUp());
    }
    for (let fill; this.#pacer.hasRoom && (fill = this.inbox.takeFill(monotonicMs()));) {
      void this.#fill(connection, fill);
    }
    const tail = this.#isReadingTail ? undefined : this.inbox.takeTail();
    if (tail) void this.#readTail(connection, tail);
    const dueMs = this.#pacer.hasRoom ? this.inbox.nextDueMs : Infinity;
    this.#alarm.set(dueMs === Infinity ? undefined : dueMs - monotonicMs());
  }

  async #fill(connection: Connection, fill: Fill): Promise<void> {
    const { conversation, fromSeq, toSeq } = fill;
    const read = this.#pacer.begin(Number(toSeq - fromSeq) + 1, monotonicMs());
    const page = await connection
      .call("message.history", { conversation, fromSeq, toSeq, limit: read.limit })
      .catch((cause: unknown) => {
        const error = toSkeinError(cause, "disconnected");
        // An empty page skips the range if its head covers the range.
        if (isInvisible(error)) return { records: [], headSeq: toSeq, nextFromSeq: 0n };
        this.inbox.failed(fill, error, monotonicMs(), Math.random());
        return undefined;
      });
    if (connection.isClosed) this.#pacer.lose(read);
    else this.#pacer.end(read, page?.records.length ?? 0, monotonicMs());
    if (page && !this.inbox.filled(fill, page, monotonicMs())) {
      connection.close(new SkeinError("disconnected", `the server does not return records ${fromSeq} to ${toSeq}`));
    }
    this.#advance();
    if (page) this.listener.received(page.records);
  }

  async #readTail(connection: Connection, tail: Fill): Promise<void> {
    this.#isReadingTail = true;
    // After a failure, the next failed read of the gap brings another attempt.
    const { records, isJoined } = await this.#readNewest(connection, tail).catch(() => ({
      records: [],
      isJoined: true,
    }));
    this.#isReadingTail = false;
    this.inbox.tailRead(tail, records, isJoined);
    this.#advance();
    this.listener.received(records);
  }

  /** Reads back to the records that are already stored after the gap, so that no second gap opens. */
  async #readNewest(connection: Connection, tail: Fill): Promise<{ records: proto.Record[]; isJoined: boolean }> {
    const stored = await this.replica.read((transaction) => lastAfterGap(transaction, toHex(tail.conversation)));
    const known = max(stored, tail.gap.tail?.readTo ?? 0n);
    const floor = max(known, tail.toSeq - (known > 0n ? JOINING_RECORDS_MAX : FIRST_TAIL_RECORDS));
    const { records, after } = await readBackToDamage(connection, { ...tail, fromSeq: max(tail.fromSeq, floor + 1n) });
    return { records, isJoined: known === 0n || after <= max(known, tail.fromSeq - 1n) };
  }

  /** Attached rows have no preview. This is tried once, as the reply may be more than a connection lasts to carry. */
  async #readPreviews(connection: Connection): Promise<void> {
    this.#hasAskedForPreviews = true;
    const page = await connection.call("conversation.list", { limit: PREVIEWS }).catch(() => undefined);
    // Without it, the previews come with the records.
    if (!page) return;
    await this.replica.submit(page.conversations.map((row) => ({ type: "row", row })));
  }
}

/** Reads a range from its end until a record is damaged. Returns the records oldest first, and the newest unread one. */
async function readBackToDamage(
  connection: Connection,
  range: Fill,
): Promise<{ records: proto.Record[]; after: bigint }> {
  const records: proto.Record[] = [];
  let fromSeq = range.toSeq;
  for (let size = fromSeq - range.fromSeq + 1n; size > 0n && fromSeq >= range.fromSeq;) {
    const toSeq = max(range.fromSeq, fromSeq - size + 1n);
    const request = { conversation: range.conversation, fromSeq, toSeq, limit: Number(size), newestFirst: true };
    try {
      const page = await connection.call("message.history", request);
      records.push(...page.records);
      fromSeq = page.nextFromSeq > 0n && page.nextFromSeq < fromSeq ? page.nextFromSeq : toSeq - 1n;
    } catch (error) {
      if (toSkeinError(error, "disconnected").code !== "damaged") throw error;
      size /= 2n;
    }
  }
  return { records: records.reverse(), after: fromSeq };
}
