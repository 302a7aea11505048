// The offline queue: it stores the app's messages, sends them, and records each outcome.
//
// Invariants: a message is stored before it is first sent, and keeps its `clientMsgId` unless the server has said that
// it did not store the message. It leaves the store only once the server has it, or the app discards it. Every tab
// sends every queued message; the server stores each once.

import { create } from "@bufbuild/protobuf";
import { checkPendingId } from "../arguments.js";
import type { Connection } from "../connection.js";
import { type ErrorCode, SkeinError, fromRefusal, toSkeinError } from "../error.js";
import * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { threadOf } from "../records.js";
import { type PendingMessage, appendPending, deletePending, listPending, requeuePending } from "../replica/pending.js";
import { type PendingFile, awaitsUpload, editPending, getPending, sealPending } from "../replica/pending.js";
import { totalSize, updatePending, withMedia } from "../replica/pending.js";
import type { Replica } from "../replica/replica.js";
import { Serial } from "../serial.js";
import type { Transaction } from "../store/store.js";
import { Alarm, type ServerClock, monotonicMs } from "../timing.js";
import type { TransferProgress, Transfers } from "../transfer.js";
import { Outbox, type SendBatch } from "./outbox.js";
import { type Draft, type NewMessage, readContent, toDraft, toEdit } from "./outgoing.js";
import { findThreadRefusal } from "./thread.js";
import { Uploader } from "./uploader.js";

/** The least delay before a resend, for refusals that name none. */
const RESEND_DELAY_MS = 50;

/** After these refusals a message waits, for a new id or the next sign-in. */
const NOT_ABOUT_THE_MESSAGE: ErrorCode[] = ["clock_skew", "session_over", "unauthenticated"];

export interface SenderListener {
  /** The server has stored a message. The listener stores the record, and then calls `settle`. */
  acked(id: number, record: proto.Record): void;
  /** The queue changed in this tab. */
  changed(discardedId?: number): void;
  uploadProgressed(id: number, progress: TransferProgress): void;
}

/** `too_late`: the message has left the queue, or may have reached the server. */
export type PendingOutcome = "done" | "too_late";

export interface QueueLimits {
  messages: number;
  fileBytes: number;
}

type Refused = [PendingMessage, SkeinError];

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
  readonly #changes = new Serial();
  readonly #uploader: Uploader;
  #link: { connection: Connection; messagesMax: number } | undefined;
  /** The messages that are being written to the store. */
  readonly #appending = new Set<Draft>();
  #isSealing = false;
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

  /** The epoch for a message that bypasses the queue. */
  get epoch(): number {
    return this.#outbox.epoch;
  }

  /** Call it after a temporary refusal of such a message. The next epoch begins once the queue's order allows. */
  endEpoch(epoch: number): void {
    this.#outbox.endEpoch(epoch);
    this.#sendBatches();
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
    this.#checkRoomForMessage();
    this.#checkRoomForFiles(draft.files);
    this.#appending.add(draft);
    return this.#changes.run(async () => {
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
    this.#replace(id, pending);
  }

  /** Changes a message that the server certainly lacks. A refused one is also retried. */
  async edit(id: number, message: NewMessage): Promise<PendingOutcome> {
    checkPendingId(id);
    const edit = toEdit(message);
    this.#checkRoomForFiles(edit.files ?? [], id);
    return this.#changes.run(async () => {
      const contents = await Promise.all(edit.contents.map(readContent));
      const pending = await this.replica.tryWrite(async (transaction) => {
        const edited = await editPending(transaction, id, edit, contents);
        return edited?.error ? requeuePending(transaction, id, this.clock.newId(), this.clock.now()) : edited;
      });
      if (!pending) return "too_late";
      if (edit.files) this.#uploader.restart(id);
      this.#replace(id, pending);
      return "done";
    });
  }

  /** Removes a message that the server certainly lacks. */
  async cancel(id: number): Promise<PendingOutcome> {
    checkPendingId(id);
    const isCancelled = await this.replica.write(async (transaction) => {
      const isEditable = (await getPending(transaction, id))?.editable;
      if (isEditable) deletePending(transaction, id);
      return isEditable;
    });
    if (isCancelled) this.#replace(id, undefined);
    return isCancelled ? "done" : "too_late";
  }

  async discard(id: number): Promise<void> {
    checkPendingId(id);
    await this.replica.write((transaction) => deletePending(transaction, id));
    this.#replace(id, undefined);
  }

  /** Forgets the queue, which the store no longer has. */
  clear(): void {
    for (const { id } of this.list()) this.#remove(id);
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
    await this.#changes.run(() => undefined);
  }

  #resume(): void {
    this.#uploader.queueChanged();
    this.#sendBatches();
  }

  /** The messages that a restore has handed back do not count, or they could keep the user from writing. */
  #checkRoomForMessage(): void {
    const room = this.limits.messages - this.#appending.size;
    if (this.#outbox.size < room || this.list().filter(({ error }) => error?.code !== "lost").length < room) return;
    throw new SkeinError("queue_full", `the offline queue already has ${this.limits.messages} messages`);
  }

  #checkRoomForFiles(files: PendingFile[], replacedId?: number): void {
    if (files.length === 0) return;
    const { fileBytes } = this.limits;
    const others = this.list().filter(({ id }) => id !== replacedId);
    const queued = [...others, ...this.#appending].flatMap((message) => message.files ?? []);
    if (totalSize(queued) + totalSize(files) > fileBytes) {
      throw new SkeinError("queue_full", `the offline queue holds at most ${fileBytes} bytes of files`);
    }
  }

  async #append({ message, files, contents }: Draft): Promise<PendingMessage> {
    const bytes = await Promise.all(contents.map(readContent));
    const entry = {
      message: { ...message, clientMsgId: this.clock.newId() },
      queuedAtMs: this.clock.now(),
      // A message that leaves at once is spared the second write that would end its time for edits.
      editable: !this.#isConnected() || files.length > 0 || this.list().some(awaitsUpload),
      ...(files.length > 0 && { files }),
    };
    const append = (transaction: Transaction) => appendPending(transaction, entry, bytes);
    // A store that has no room for a file may well have room for the session's other data.
    return files.length > 0 ? this.replica.tryWrite(append) : this.replica.write(append);
  }

  #sendBatches(): void {
    if (!this.#link || this.#link.connection.isClosed) return;
    this.#seal();
    const { connection, messagesMax } = this.#link;
    const limits = { messagesMax, frameBytesMax: connection.frameBytesMax };
    for (let batch; (batch = this.#outbox.takeBatch(limits, monotonicMs()));) {
      // Only the store can fail here, and that ends the session.
      this.#sendBatch(connection, batch).catch(() => undefined);
    }
    const { resumeAtMs } = this.#outbox;
    this.#alarm.set(resumeAtMs === undefined ? undefined : resumeAtMs - monotonicMs());
  }

  /** Notes in the store which messages are about to be sent, and adopts their last edits. */
  #seal(): void {
    if (this.#isSealing || this.#outbox.listReady().length === 0) return;
    this.#isSealing = true;
    const seal = async () => {
      const ids = this.#isConnected() ? this.#outbox.listReady() : [];
      const sealed = await this.replica.write((writer) => Promise.all(ids.map((id) => sealPending(writer, id))));
      ids.forEach((id, index) => {
        if (this.#waiters.has(id) && !sealed[index]) this.#outbox.withhold(id);
        else if (!sealed[index]) this.#remove(id);
        else if (this.#outbox.get(id)) this.#put(sealed[index]);
      });
      this.#isSealing = false;
      this.listener.changed();
      this.#resume();
    };
    // Only the store can fail here, and that ends the session.
    this.#changes.run(seal).catch(() => undefined);
  }

  #isConnected(): boolean {
    return this.#link?.connection.isClosed === false;
  }

  async #sendBatch(connection: Connection, batch: SendBatch): Promise<void> {
    const [first] = batch.messages;
    const sending = first?.editOf ? this.#sendEdit(connection, first) : this.#sendMessages(connection, batch);
    const refused = await sending.catch((cause: unknown) =>
      batch.messages.map((pending): Refused => [pending, toSkeinError(cause, "disconnected")]),
    );
    if (refused.some(([, error]) => error.code === "rate_limited")) this.#outbox.shrinkBelow(batch);
    await Promise.all(refused.map(([pending, error]) => this.#handleRefusal(connection, pending, error)));
    this.#outbox.finish(batch);
    this.#sendBatches();
  }

  async #sendMessages(connection: Connection, batch: SendBatch): Promise<Refused[]> {
    const noThreads = findThreadRefusal(connection);
    const refused = batch.messages.flatMap((one): Refused[] =>
      noThreads && threadOf(one.message) ? [[one, noThreads]] : [],
    );
    const messages = batch.messages.filter(({ message }) => !noThreads || !threadOf(message));
    if (messages.length === 0) return refused;
    const reply = await connection.call("message.send", { epoch: batch.epoch, messages: messages.map(withMedia) });
    const refusals = new Map(reply.refusals.map(({ position, error }) => [position, error]));
    messages.forEach((pending, position) => {
      const refusal = refusals.get(position);
      if (refusal) refused.push([pending, fromRefusal(refusal)]);
      else this.listener.acked(pending.id, toRecord(withMedia(pending), this.replica.owner.user, reply, position));
    });
    return refused;
  }

  async #sendEdit(connection: Connection, pending: PendingMessage): Promise<Refused[]> {
    const { conversation, clientMsgId: requestId, content, extras } = withMedia(pending);
    await connection.call("message.edit", { conversation, seqId: pending.editOf, requestId, content, extras });
    await this.discard(pending.id);
    return [];
  }

  async #handleRefusal(connection: Connection, pending: PendingMessage, error: SkeinError): Promise<void> {
    if (!error.temporary && !NOT_ABOUT_THE_MESSAGE.includes(error.code)) return this.#fail(pending, error);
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
      updatePending(transaction, id, (stored) => ({ ...stored, error, editable: true })),
    );
    if (failed) this.#put(failed);
    else this.#abandon(id, error);
    this.listener.changed();
  }

  /** Adopts what the app has made of a message in the store: another version, another message, or nothing. */
  #replace(id: number, pending: PendingMessage | undefined): void {
    const hasLeft = pending?.id !== id;
    if (hasLeft) this.#abandon(id);
    if (pending) this.#put(pending);
    this.listener.changed(hasLeft ? id : undefined);
    this.#resume();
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
export function toRecord(
  message: proto.Outgoing,
  sender: bigint,
  reply: proto.SendReply,
  position: number,
): proto.Record {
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
