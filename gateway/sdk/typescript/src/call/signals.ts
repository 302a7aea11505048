// Numbers, confirms and repeats the signals of one call, without I/O. The server may drop any of them.
//
// Invariants: a signal stays in the queue until the other device has confirmed it. The other device's signals are taken
// once each, in order.

import { SkeinError } from "../error.js";
import { encodeUtf8 } from "../platform/utf8.js";

const SIGNAL_BYTES_MAX = 32 << 10;
/** An offer and its candidates are a few dozen signals. */
const UNCONFIRMED_MAX = 256;
const REPEAT_MS = 1000;

/** A keep-alive has the number 0 and no data. */
export interface Signal {
  number: number;
  received: number;
  data: string;
}

export class Signals {
  /** The first has the number `#confirmed + 1`. */
  readonly #queue: { data: string; sentAtMs: number }[] = [];
  #confirmed = 0;
  /** How many of the queue have been sent in this round. */
  #sent = 0;
  #received = 0;
  #owesConfirmation = false;

  add(data: string): void {
    const bytes = encodeUtf8(data).length;
    if (bytes === 0) throw new TypeError("a signal must not be empty");
    if (bytes > SIGNAL_BYTES_MAX) {
      throw new SkeinError("too_long", `the signal is ${bytes} bytes, and the limit is ${SIGNAL_BYTES_MAX}`);
    }
    if (this.#queue.length >= UNCONFIRMED_MAX) {
      throw new SkeinError("queue_full", `the other device has not confirmed the last ${UNCONFIRMED_MAX} signals`);
    }
    this.#queue.push({ data, sentAtMs: 0 });
  }

  /** When `next` has something to say. */
  get dueMs(): number {
    if (this.#owesConfirmation || this.#sent < this.#queue.length) return -Infinity;
    return (this.#queue[0]?.sentAtMs ?? Infinity) + REPEAT_MS;
  }

  /** Returns the signal to send now, or else a keep-alive. */
  next(nowMs: number): Signal {
    const isOverdue = nowMs >= (this.#queue[0]?.sentAtMs ?? Infinity) + REPEAT_MS;
    // A round is finished first, or a slow link would only ever carry the first few.
    if (isOverdue && this.#sent === this.#queue.length) this.#sent = 0;
    this.#owesConfirmation = false;
    const entry = this.#queue[this.#sent];
    if (!entry) return { number: 0, received: this.#received, data: "" };
    entry.sentAtMs = nowMs;
    return { number: this.#confirmed + ++this.#sent, received: this.#received, data: entry.data };
  }

  /** Starts again from the oldest unconfirmed signal, after a request has failed. */
  rewind(): void {
    this.#sent = 0;
  }

  /** Drops the signals that the other device has taken. */
  confirm(received: number): void {
    const count = this.#queue.splice(0, Math.max(received - this.#confirmed, 0)).length;
    this.#confirmed += count;
    this.#sent = Math.max(this.#sent - count, 0);
  }

  /** Returns whether a signal is the next. A repeated one is confirmed again, but a keep-alive never is. */
  take(number: number): boolean {
    if (number === 0) return false;
    this.#owesConfirmation = true;
    if (number !== this.#received + 1) return false;
    this.#received = number;
    return true;
  }
}
