// Decides how much history to have in flight, without I/O.
//
// A reply waits behind everything that the server has sent before it, a browser sees nothing of a reply until all of it
// has arrived, and a lost connection loses what is in flight. So only a second or two of the link's capacity is
// requested at a time. As in TCP, the window grows while replies are quick, and is halved when one is slow. A lost
// read shrinks it further, also for the next connection, until a page of long messages fits between two drops.

/** Slow replies shrink the window only this far, because they may be due to the link's delay. */
const WINDOW_RECORDS_SLOW = 16;
const WINDOW_RECORDS_MIN = 2;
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

  /** Prepares for a new connection, which may be on a slower network. */
  restart(): void {
    this.#window = Math.min(this.#window, WINDOW_RECORDS_FIRST);
  }

  /** Begins a read of up to `wanted` records. It takes at most half of the window, so that the link is never idle. */
  begin(wanted: number, nowMs: number): PacedRead {
    const limit = Math.max(Math.min(wanted, Math.ceil(this.#window / 2), PAGE_RECORDS_MAX), 1);
    this.#recordsInFlight += limit;
    this.#readsInFlight++;
    return { limit, startMs: nowMs, window: this.#window };
  }

  end(read: PacedRead, received: number, nowMs: number): void {
    this.#release(read);
    const tookMs = nowMs - read.startMs;
    if (tookMs > SLOW_MS) this.#shrinkTo(Math.max(read.window / 2, WINDOW_RECORDS_SLOW));
    else if (tookMs < QUICK_MS || this.#window < WINDOW_RECORDS_SLOW) {
      this.#window = Math.min(this.#window + received, WINDOW_RECORDS_MAX);
    }
  }

  /** Ends a read that its connection did not outlast. */
  lose(read: PacedRead): void {
    this.#release(read);
    this.#shrinkTo(Math.max(read.window / 4, WINDOW_RECORDS_MIN));
  }

  #release(read: PacedRead): void {
    this.#recordsInFlight -= read.limit;
    this.#readsInFlight--;
  }

  #shrinkTo(window: number): void {
    this.#window = Math.min(this.#window, window);
  }
}
