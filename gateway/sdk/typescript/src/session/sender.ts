// The offline queue: it stores the app's messages, sends them, and records each outcome.
//
// Invariants: a message is stored before it is first sent, and keeps its `clientMsgId` unless the server has said that
// it did not store the message. It leaves the store only once the server has it, or the app discards it. Every tab
// sends every queued message; the server stores each once.

import { create } from "@bufbuild/protobuf";
import { checkPendingId } from "../arguments.js";
import type { Connection } from "../connection.js";
import { SkeinError, fromRefusal, toSkeinError } from "../error.js";
import * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { type PendingMessage, appendPending, deletePending, listPending, requeuePending } from "../replica/pending.js";
import { totalSize, updatePending, withMedia } from "../replica/pending.js";
import type { Replica } from "../replica/replica.js";
import { Serial } from "../serial.js";
import type { Transaction } from "../store/store.js";
import { Alarm, type ServerClock, monotonicMs } from "../timing.js";
import type { TransferProgress, Transfers } from "../transfer.js";
import { Outbox, type SendBatch } from "./outbox.js";
import { type Draft, type NewMessage, readContent, toDraft } from "./outgoing.js";
import { Uploader } from "./uploader.js";

/** The least delay before a resend, for refusals that name none. */
const RESEND_DELAY_MS = 50;

export interface SenderListener {
  /** The server has stored a message. The listener stores the record, and then calls `settle`. */
  acked(id: number, record: proto.Record): void;
  /** The queue changed in this tab. */
  changed(discardedId?: number): void;
  uploadProgressed(id: number, progress: TransferProgress): void;
}

export interface QueueLimits {
  messages: number;
  fileBytes: number;
}

interface Waiter {
  resolve(record: proto.Record): void;
  reject(error: SkeinError): void;
}

export class Sender {
  readonly #outbox = new Outbox();
  /** The calls of `send` that wait for an outcome, by pending id. */
  readonly #waiters = new Map<number, Waiter>();
  /** The pending id for each `clientMsgId`. */
  readonly #ids = new Map<string, number>();
  readonly #alarm = new Alarm(() => this.#sendBatches());
  /** Keeps the order of the calls while a file is being read. */
  readonly #appends = new Serial();
  readonly #uploader: Uploader;
  #link: { connection: Connection; messagesMax: number } | undefined;
  /** The messages that are being written to the store. */
  readonly #appending = new Set<Draft>();
  #stopReason: SkeinError | undefined;

  constructor(
    private readonly replica: Replica,
    private readonly clock: ServerClock,
    transfers: Transfers,
    private readonly limits: QueueLimits,
    private readonly listener: SenderListener,
  ) {
    this.#uploader = new Uploader(replica, transfers, clock, {
      list: () => this.list(),
      progressed: (id, progress) => listener.uploadProgressed(id, progress),
      changed: () => this.reload().then(() => listener.changed()),
      refused: (pending, error) => this.#fail(pending, error).then(() => this.#sendBatches()),
    });
  }

  list(): PendingMessage[] {
    return this.#outbox.list();
  }

  /** The pending id of an own message that arrived as a record, before or instead of its ack. */
  find(record: proto.Record): number | undefined {
    return record.sender === this.replica.owner.user ? this.#ids.get(toHex(record.clientMsgId)) : undefined;
  }

  async enqueue(conversation: Uint8Array, message: NewMessage, waiter?: Waiter): Promise<PendingMessage> {
    const draft = toDraft(conversation, message);
    if (this.#stopReason) throw this.#stopReason;
    this.#checkRoom(draft);
    this.#appending.add(draft);
    return this.#appends.run(async () => {
      const pending = await this.#append(draft).finally(() => this.#appending.delete(draft));
      if (waiter) this.#addWaiter(pending.id, waiter);
      this.#put(pending);
      this.listener.changed();
      if (pending.files) this.#resume();
      else this.#sendBatches();
      return pending;
    });
  }

  /** Moves a refused message to the end of the queue. It gets a new id, because the old one may be too old by now. */
  async retry(id: number): Promise<void> {
    checkPendingId(id);
    if (!this.#outbox.get(id)?.error) return;
    const [clientMsgId, nowMs] = [this.clock.newId(), this.clock.now()];
    const pending = await this.replica.tryWrite((transaction) => requeuePending(transaction, id, clientMsgId, nowMs));
    this.#remove(id);
    if (pending) this.#put(pending);
    this.listener.changed(id);
    this.#resume();
  }

  async discard(id: number): Promise<void> {
    checkPendingId(id);
    await this.replica.write((transaction) => deletePending(transaction, id));
    this.#abandon(id);
    this.listener.changed(id);
    this.#resume();
  }

  /** Adopts the stored queue, which another tab may have changed. */
  async reload(discardedId?: number): Promise<void> {
    if (discardedId !== undefined) this.#abandon(discardedId);
    const stored = await this.replica.read(listPending);
    const storedIds = new Set(stored.map(({ id }) => id));
    // A message with a waiter stays until this tab has learned its outcome too.
    for (const { id } of this.list()) if (!storedIds.has(id) && !this.#waiters.has(id)) this.#remove(id);
    for (const pending of stored) this.#put(pending);
    this.#resume();
  }

  /** Ends a message's time in the queue, after its removal from the store was committed. */
  settle(id: number, record: proto.Record): void {
    const hadFiles = this.#outbox.get(id)?.files !== undefined;
    this.#waiters.get(id)?.resolve(record);
    this.#remove(id);
    // If another tab has uploaded and sent it, it has been holding back this tab's later messages.
    if (hadFiles) this.#resume();
  }

  connected(connection: Connection, messagesMax: number): void {
    this.#link = { connection, messagesMax };
    this.#uploader.connected();
    this.#sendBatches();
  }

  disconnected(): void {
    this.#link = undefined;
    this.#uploader.disconnected();
    this.#alarm.set();
  }

  /** Call it before the link stops, or an upload would take that for a refusal. */
  stopUploads(): Promise<void> {
    return this.#uploader.stop();
  }

  /** Fails every waiting `send`. The messages stay in the store, for the next session. */
  async stop(reason: SkeinError): Promise<void> {
    this.#stopReason = reason;
    this.disconnected();
    for (const waiter of this.#waiters.values()) waiter.reject(reason);
    this.#waiters.clear();
    await this.#appends.run(() => undefined);
  }

  #resume(): void {
    this.#uploader.queueChanged();
    this.#sendBatches();
  }

  #checkRoom({ files }: Draft): void {
    const { messages, fileBytes } = this.limits;
    if (this.#outbox.size + this.#appending.size >= messages) {
      throw new SkeinError("queue_full", `the offline queue already has ${messages} messages`);
    }
    if (files.length === 0) return;
    const queued = [...this.list(), ...this.#appending].flatMap((message) => message.files ?? []);
    if (totalSize(queued) + totalSize(files) > fileBytes) {
      throw new SkeinError("queue_full", `the offline queue holds at most ${fileBytes} bytes of files`);
    }
  }

  async #append({ message, files, contents }: Draft): Promise<PendingMessage> {
    const bytes = await Promise.all(contents.map(readContent));
    const entry = {
      message: { ...message, clientMsgId: this.clock.newId() },
      queuedAtMs: this.clock.now(),
      ...(files.length > 0 && { files }),
    };
    const append = (transaction: Transaction) => appendPending(transaction, entry, bytes);
    // A store that has no room for a file may well have room for the session's other data.
    return files.length > 0 ? this.replica.tryWrite(append) : this.replica.write(append);
  }

  #sendBatches(): void {
    if (!this.#link || this.#link.connection.isClosed) return;
    const { connection, messagesMax } = this.#link;
    const limits = { messagesMax, frameBytesMax: connection.frameBytesMax };
    for (let batch; (batch = this.#outbox.takeBatch(limits, monotonicMs()));) {
      // Only the store can fail here, and that ends the session.
      this.#sendBatch(connection, batch).catch(() => undefined);
    }
    const { resumeAtMs } = this.#outbox;
    this.#alarm.set(resumeAtMs === undefined ? undefined : resumeAtMs - monotonicMs());
  }

  async #sendBatch(connection: Connection, batch: SendBatch): Promise<void> {
    const request = { epoch: batch.epoch, messages: batch.messages.map(withMedia) };
    const refused: [PendingMessage, SkeinError][] = [];
    try {
      const reply = await connection.call("message.send", request);
      const refusals = new Map(reply.refusals.map(({ position, error }) => [position, error]));
      batch.messages.forEach((pending, position) => {
        const refusal = refusals.get(position);
        if (refusal) refused.push([pending, fromRefusal(refusal)]);
        else this.listener.acked(pending.id, toRecord(withMedia(pending), this.replica.owner.user, reply, position));
      });
    } catch (cause) {
      for (const pending of batch.messages) refused.push([pending, toSkeinError(cause, "disconnected")]);
    }
    if (refused.some(([, error]) => error.code === "rate_limited")) this.#outbox.shrinkBelow(batch);
    await Promise.all(refused.map(([pending, error]) => this.#handleRefusal(connection, pending, error)));
    this.#outbox.finish(batch);
    this.#sendBatches();
  }

  async #handleRefusal(connection: Connection, pending: PendingMessage, error: SkeinError): Promise<void> {
    if (error.code !== "clock_skew" && !error.temporary) return this.#fail(pending, error);
    this.#outbox.postpone(pending.id, monotonicMs() + Math.max(error.retryAfterMs, RESEND_DELAY_MS));
    if (error.code === "clock_skew") await this.#replaceId(connection, pending, error);
    // This node will accept no more messages, but another one may.
    if (error.code === "draining" || error.code === "read_only") connection.close(error);
  }

  /** Gives a message a new id, because the old one contains a time that is ahead of the server's clock. */
  async #replaceId(connection: Connection, { id, message }: PendingMessage, error: SkeinError): Promise<void> {
    const pong = await connection.call("ping", {}).catch(() => undefined);
    if (pong) this.clock.adjust(pong.serverTimeMs);
    const replacement = { ...message, clientMsgId: this.clock.newId() };
    const updated = await this.replica.write((transaction) =>
      updatePending(transaction, id, (stored) => {
        const isReplacedByOtherTab = toHex(stored.message.clientMsgId) !== toHex(message.clientMsgId);
        return isReplacedByOtherTab ? stored : { ...stored, message: replacement };
      }),
    );
    if (updated) this.#put(updated);
    else this.#abandon(id, error);
  }

  async #fail({ id }: PendingMessage, error: SkeinError): Promise<void> {
    const failed = await this.replica.write((transaction) =>
      updatePending(transaction, id, (stored) => ({ ...stored, error })),
    );
    if (failed) this.#put(failed);
    else this.#abandon(id, error);
    this.listener.changed();
  }

  #addWaiter(id: number, waiter: Waiter): void {
    if (this.#stopReason) waiter.reject(this.#stopReason);
    else this.#waiters.set(id, waiter);
  }

  #put(pending: PendingMessage): void {
    const old = this.#outbox.get(pending.id);
    if (old) this.#ids.delete(toHex(old.message.clientMsgId));
    this.#ids.set(toHex(pending.message.clientMsgId), pending.id);
    this.#outbox.put(pending);
    if (!pending.error) return;
    this.#waiters.get(pending.id)?.reject(pending.error);
    this.#waiters.delete(pending.id);
  }

  #abandon(id: number, error = new SkeinError("discarded", "the message was removed from the offline queue")): void {
    this.#waiters.get(id)?.reject(error);
    this.#remove(id);
  }

  #remove(id: number): void {
    const pending = this.#outbox.get(id);
    if (pending) this.#ids.delete(toHex(pending.message.clientMsgId));
    this.#outbox.remove(id);
    this.#waiters.delete(id);
  }
}

/** The record that the server stored for the message at `position` of a batch. */
function toRecord(message: proto.Outgoing, sender: bigint, reply: proto.SendReply, position: number): proto.Record {
  const { conversation, clientMsgId, kind, content, extras } = message;
  return create(proto.RecordSchema, {
    conversation,
    clientMsgId,
    kind,
    content,
    extras,
    sender,
    seqId: reply.seqIds[position],
    serverMsgId: reply.serverMsgIds[position],
    sentAtMs: reply.serverTimesMs[position],
  });
}
