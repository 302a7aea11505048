// Opens the records of encrypted conversations in pushes and replies, before any other part of the session sees them.
//
// Invariant: pushes keep their order. Those behind one that waits for a key wait too, and are dropped with the connection.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import type { Connection } from "../connection.js";
import { SkeinError } from "../error.js";
import * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { type Push } from "../operations.js";
import { Kind, unreadableOf } from "../records.js";
import { StoredConversation } from "../replica/conversation.js";
import type { Replica } from "../replica/replica.js";
import { waiting } from "../replica/tables.js";
import type { Transaction } from "../store/store.js";
import type { Keys } from "./keys.js";
import type { Marks } from "./marks.js";

/** With more pushes waiting, the connection is closed, and the next one catches up. */
const WAITING_PUSHES_MAX = 20_000;
/** The number of waiting messages that are opened and stored together. */
const PAGE_MESSAGES = 256;

/** The source of records: a push, a page of history, or the list of the versions of the message with this seq_id. */
export type Source = "delivered" | "history" | bigint;

export class Opener {
  #pushes: Push[] = [];

  constructor(
    private readonly keys: Keys,
    private readonly marks: Marks,
    private readonly replica: Replica,
    /** Called after a record of keys, which leaves work for the background. */
    private readonly wake: () => void,
    /** Called when the server has lost data but kept its history id. Later pushes wait for it. */
    private readonly rolledBack: () => Promise<void>,
  ) {}

  disconnected(): void {
    this.#pushes = [];
  }

  /** Passes a push on to `deliver`, at once unless it or an earlier one must be opened. */
  pushed(connection: Connection, push: Push, deliver: (push: Push) => void): void {
    if (this.#pushes.length === 0 && !this.#needsKeys(push)) return deliver(push);
    if (this.#pushes.push(push) === 1) void this.#drain(connection, this.#pushes, deliver);
    if (this.#pushes.length > WAITING_PUSHES_MAX) {
      connection.close(new SkeinError("disconnected", "records arrive faster than they are decrypted"));
    }
  }

  /** Takes note of the rows that are encrypted, and returns their previews. */
  previewsOf(rows: proto.Conversation[]): proto.Record[] {
    for (const row of rows) this.marks.add(row.conversation, row.encryptedFrom);
    return rows.flatMap(({ last }) => last ?? []);
  }

  /** Changes the records of encrypted conversations in place. Returns `undefined` if there are none. */
  open(records: proto.Record[], source: Source): Promise<void> | undefined {
    const sealed = this.#select(records);
    if (sealed.length === 0) return undefined;
    return this.#openSelected(sealed, source).then(() => {
      if (sealed.some((record) => record.kind === Kind.Keys)) this.wake();
    });
  }

  /** Opens the stored messages whose keys have arrived. Returns whether none is left. */
  async openWaiting(): Promise<boolean> {
    let hasOpenedAll = true;
    for (let range = waiting.under([]); ;) {
      const { last, messages } = await this.replica.write((transaction) => listWaiting(transaction, range));
      if (last === undefined) return hasOpenedAll;
      range = { ...range, from: `${last}\0` };
      const changes = messages.map((record) => ({ type: "opened" as const, envelope: record.content, record }));
      if (messages.length > 0) await this.#openSelected(messages, "history");
      const opened = changes.filter(({ record }) => unreadableOf(record) !== "waiting");
      hasOpenedAll &&= opened.length === changes.length;
      await this.replica.submit(opened);
    }
  }

  #select(records: proto.Record[]): proto.Record[] {
    // The first pass finds each conversation's start, whatever the order of the records.
    const covered = records.filter((record) => this.marks.covers(record));
    return covered.length > 0 && this.keys.isSupported ? records.filter((record) => this.marks.covers(record)) : [];
  }

  async #openSelected(records: proto.Record[], source: Source): Promise<void> {
    const bytes = toBinary(proto.DeliverSchema, create(proto.DeliverSchema, { records }));
    const versionOf = typeof source === "bigint" ? source : 0n;
    const results = await this.keys.use((keyring) =>
      keyring.open(this.keys.history, bytes, source === "delivered", versionOf),
    );
    records.forEach((record, index) => apply(record, results[index]));
  }

  #needsKeys(push: Push): boolean {
    if (isRollback(push)) return this.keys.isSupported;
    if (push.name === "push.attached") this.previewsOf(push.body.conversations);
    if (push.name === "push.call_signal") return push.body.number !== 0 && this.keys.isSupported;
    return push.name === "push.deliver" && this.#select(push.body.records).length > 0;
  }

  async #drain(connection: Connection, queue: Push[], deliver: (push: Push) => void): Promise<void> {
    try {
      while (queue.length > 0 && !connection.isClosed) {
        const taken = queue.slice(0, PAGE_MESSAGES);
        const rollback = taken.findIndex(isRollback);
        if (rollback >= 0) taken.length = rollback + 1;
        await this.#openPushes(taken);
        if (rollback >= 0) await this.rolledBack();
        for (const push of taken) if (queue === this.#pushes && connection === this.keys.connection) deliver(push);
        queue.splice(0, taken.length);
      }
    } catch (error) {
      connection.close(new SkeinError("disconnected", (error as Error).message, { cause: error }));
    }
  }

  async #openPushes(pushes: Push[]): Promise<void> {
    for (const push of pushes) if (push.name === "push.attached") this.previewsOf(push.body.conversations);
    await this.open(
      pushes.flatMap((push) => (push.name === "push.deliver" ? push.body.records : [])),
      "delivered",
    );
    for (const push of pushes) if (push.name === "push.call_signal") await this.#openSignal(push.body);
  }

  /** A signal that does not open counts as a keep-alive, so its sender repeats it. */
  async #openSignal(signal: proto.CallSignal): Promise<void> {
    if (signal.number === 0 || this.marks.from(signal.conversation) === undefined) return;
    const opening = this.keys.use((keyring) => keyring.openSignal(toBinary(proto.CallSignalSchema, signal)));
    Object.assign(
      signal,
      await opening.then(
        (data) => ({ data }),
        () => ({ number: 0, data: "" }),
      ),
    );
  }
}

function isRollback(push: Push): boolean {
  return push.name === "push.cursor_reset" && push.body.history.length === 0;
}

function apply(record: proto.Record, result: Uint8Array | string | null | undefined): void {
  if (result === undefined) return;
  if (result === null)
    return void Object.assign(record, { removed: true, content: new Uint8Array(), extras: undefined });
  const { thread, call } = record.extras ?? {};
  if (typeof result === "string") {
    (record.edited ?? record).kind = Kind.Encrypted;
    if (result !== "waiting") record.content = new Uint8Array();
    record.extras = create(proto.ExtrasSchema, { extra: result, thread });
    return;
  }
  const { kind, content, extras } = fromBinary(proto.PayloadSchema, result);
  (record.edited ?? record).kind = kind;
  record.content = content;
  record.extras = (thread ?? call) ? { ...(extras ?? create(proto.ExtrasSchema)), thread, call } : extras;
}

/** Returns a page of the waiting messages, and deletes the entries of those that have opened or gone. */
async function listWaiting(transaction: Transaction, range: { from: string; to: string }) {
  const [entries, messages] = [await waiting.entries(transaction, range, PAGE_MESSAGES), [] as proto.Record[]];
  for (const [key, { conversation, seqId }] of entries) {
    const message = await (await StoredConversation.load(transaction, 0n, toHex(conversation))).findMessage(seqId);
    if (message && unreadableOf(message) === "waiting") messages.push(message);
    else transaction.delete(key);
  }
  return { last: entries[entries.length - 1]?.[0], messages };
}
