// The send logic, without I/O. Messages are sent in the order of their ids, in batches, with several batches in flight.
//
// Invariant: after a refusal that ends the epoch, nothing is sent until every batch in flight is answered. Sending then
// resumes in a new epoch from the oldest message that is not stored, so a conversation's messages keep their order.
// For the same reason, a message that is still editable, or whose files are not uploaded yet, holds back the later ones
// of its conversation.

import { toBinary } from "@bufbuild/protobuf";
import { HEADER_BYTES } from "../frame.js";
import * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { type PendingMessage, awaitsUpload, withMedia } from "../replica/pending.js";

const BATCHES_IN_FLIGHT_MAX = 8;
/** Upper bounds of what a `Send` frame needs besides its messages, and of each message's tag and length. */
const SEND_OVERHEAD_BYTES = HEADER_BYTES + 16;
const MESSAGE_OVERHEAD_BYTES = 6;

export interface SendBatch {
  epoch: number;
  messages: PendingMessage[];
}

export class Outbox {
  /** In the order of ids. */
  #messages = new Map<number, PendingMessage>();
  /** The messages that are in flight, or whose outcome is being stored. */
  readonly #taken = new Set<number>();
  readonly #inFlight = new Set<SendBatch>();
  /** Lowered by `rate_limited` until the queue is empty, because a batch above the rate limit is never accepted. */
  #batchMessagesMax = Infinity;
  #highestId = 0;
  #epoch = 1;
  #epochHasEnded = false;
  #resumeAtMs = 0;

  get size(): number {
    return this.#messages.size;
  }

  get epoch(): number {
    return this.#epoch;
  }

  /** When sending resumes, if it waits only for a retry delay. */
  get resumeAtMs(): number | undefined {
    return this.#epochHasEnded && this.#inFlight.size === 0 ? this.#resumeAtMs : undefined;
  }

  list(): PendingMessage[] {
    return [...this.#messages.values()];
  }

  get(id: number): PendingMessage | undefined {
    return this.#messages.get(id);
  }

  /** Adds a message, or replaces the one with its id. */
  put(pending: PendingMessage): void {
    const isOutOfOrder = pending.id < this.#highestId && !this.#messages.has(pending.id);
    this.#highestId = Math.max(this.#highestId, pending.id);
    this.#messages.set(pending.id, pending);
    if (isOutOfOrder) this.#messages = new Map([...this.#messages].sort(([a], [b]) => a - b));
  }

  remove(id: number): void {
    this.#messages.delete(id);
    this.#taken.delete(id);
    if (this.#messages.size === 0) this.#batchMessagesMax = Infinity;
  }

  /** The ids of the messages that could be sent if they were no longer editable. */
  listReady(): number[] {
    const [ready, heldBack] = [[] as number[], new Set<string>()];
    for (const pending of this.#messages.values()) {
      const isUploading = awaitsUpload(pending);
      if (pending.error || this.#taken.has(pending.id) || !(pending.editable || isUploading)) continue;
      const key = toHex(pending.message.conversation);
      if (isUploading) heldBack.add(key);
      else if (!heldBack.has(key)) ready.push(pending.id);
    }
    return ready;
  }

  /** Keeps a message listed without sending it, because another tab has dealt with it. */
  withhold(id: number): void {
    this.#taken.add(id);
  }

  /** Returns the next batch, if one may be sent now. */
  takeBatch(limits: { messagesMax: number; frameBytesMax: number }, nowMs: number): SendBatch | undefined {
    if (this.#epochHasEnded) {
      if (this.#inFlight.size > 0 || nowMs < this.#resumeAtMs) return undefined;
      this.#epoch++;
      this.#epochHasEnded = false;
    }
    if (this.#inFlight.size >= BATCHES_IN_FLIGHT_MAX) return undefined;
    const batch: SendBatch = { epoch: this.#epoch, messages: [] };
    const messagesMax = Math.min(limits.messagesMax, this.#batchMessagesMax);
    let bytes = SEND_OVERHEAD_BYTES;
    const heldBack = new Set<string>();
    for (const pending of this.#messages.values()) {
      if (pending.error || this.#taken.has(pending.id)) continue;
      if (pending.editable || awaitsUpload(pending)) heldBack.add(toHex(pending.message.conversation));
      if (heldBack.size > 0 && heldBack.has(toHex(pending.message.conversation))) continue;
      bytes += MESSAGE_OVERHEAD_BYTES + toBinary(proto.OutgoingSchema, withMedia(pending)).length;
      // An oversized message forms a batch of its own, so that it is refused instead of stuck.
      const isFull = bytes > limits.frameBytesMax || batch.messages.length >= messagesMax;
      // An edit is a request of its own.
      const hasEdit = (pending.editOf ?? batch.messages[0]?.editOf) !== undefined;
      if ((isFull || hasEdit) && batch.messages.length > 0) break;
      batch.messages.push(pending);
      this.#taken.add(pending.id);
    }
    if (batch.messages.length === 0) return undefined;
    this.#inFlight.add(batch);
    return batch;
  }

  /** Ends the epoch, and makes a message that was taken wait for the next one. */
  postpone(id: number, resumeAtMs: number): void {
    this.#taken.delete(id);
    this.#epochHasEnded = true;
    this.#resumeAtMs = Math.max(this.#resumeAtMs, resumeAtMs);
  }

  /** Ends an epoch in which a message from outside the queue was refused, unless it is over already. */
  endEpoch(epoch: number): void {
    if (epoch === this.#epoch) this.#epochHasEnded = true;
  }

  /** Makes later batches at most half as large as this one. */
  shrinkBelow(batch: SendBatch): void {
    this.#batchMessagesMax = Math.min(this.#batchMessagesMax, Math.ceil(batch.messages.length / 2));
  }

  /** Call this once each message of a batch has its outcome. */
  finish(batch: SendBatch): void {
    this.#inFlight.delete(batch);
  }
}
