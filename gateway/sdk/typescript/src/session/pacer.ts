// Decides how much history to have in flight, without I/O.
//
// A reply waits behind everything that the server has sent before it, a browser sees nothing of a reply until all of it
// has arrived, and a lost connection loses what is in flight. So only a second or two of the link's capacity is
// requested at a time. As in TCP, the window grows while replies are quick, and is halved when one is slow.

const WINDOW_RECORDS_MIN = 16;
const WINDOW_RECORDS_FIRST = 32;
const WINDOW_RECORDS_MAX = 1600;
const PAGE_RECORDS_MAX = 200;
const READS_MAX = 16;
const QUICK_MS = 1000;
const SLOW_MS = 2500;

export interface PacedRead {
  /** How many records to ask for. */
  limit: number;
  startMs: number;
  /** The window when the read began. */
  window: number;
}

export class Pacer {
  #window = WINDOW_RECORDS_FIRST;
  #recordsInFlight = 0;
  #readsInFlight = 0;

  get hasRoom(): boolean {
    return this.#recordsInFlight < this.#window && this.#readsInFlight < READS_MAX;
  }

  /** Begins a read of up to `wanted` records. It takes at most half of the window, so that the link is never idle. */
  begin(wanted: number, nowMs: number): PacedRead {
    const limit = Math.max(Math.min(wanted, Math.ceil(this.#window / 2), PAGE_RECORDS_MAX), 1);
    this.#recordsInFlight += limit;
    this.#readsInFlight++;
    return { limit, startMs: nowMs, window: this.#window };
  }

  end(read: PacedRead, received: number, nowMs: number): void {
    this.#recordsInFlight -= read.limit;
    this.#readsInFlight--;
    const tookMs = nowMs - read.startMs;
    if (tookMs < QUICK_MS) this.#window = Math.min(this.#window + received, WINDOW_RECORDS_MAX);
    if (tookMs > SLOW_MS) this.#window = Math.max(Math.min(this.#window, read.window / 2), WINDOW_RECORDS_MIN);
  }
}
