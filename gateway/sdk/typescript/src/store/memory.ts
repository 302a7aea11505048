// A store that lasts as long as the process.

import { Serial } from "../serial.js";
import type { KeyRange, ScanOptions, Store, Transaction } from "./store.js";

type Entry = [key: string, value: Uint8Array];

/** Keeps everything in memory. */
export class MemoryStore implements Store {
  /** Sorted by key. */
  readonly #entries: Entry[] = [];
  readonly #transactions = new Serial();

  transaction<T>(_mode: "readonly" | "readwrite", body: (transaction: Transaction) => T | Promise<T>): Promise<T> {
    return this.#transactions.run(async () => {
      const transaction = new MemoryTransaction(this.#entries);
      try {
        return await body(transaction);
      } catch (error) {
        transaction.rollBack();
        throw error;
      }
    });
  }
}

class MemoryTransaction implements Transaction {
  readonly #undo: { index: number; inserted: number; removed: Entry[] }[] = [];

  constructor(private readonly entries: Entry[]) {}

  get(key: string): Promise<Uint8Array | undefined> {
    const entry = this.entries[this.#lowerBound(key)];
    return Promise.resolve(entry?.[0] === key ? entry[1].slice() : undefined);
  }

  scan({ from, to }: KeyRange, { reverse = false, limit = Infinity }: ScanOptions = {}): Promise<Entry[]> {
    const [start, end] = [this.#lowerBound(from), this.#lowerBound(to)];
    const found = reverse
      ? this.entries.slice(Math.max(start, end - limit), end).reverse()
      : this.entries.slice(start, Math.min(end, start + limit));
    return Promise.resolve(found.map(([key, value]) => [key, value.slice()]));
  }

  put(key: string, value: Uint8Array): void {
    const index = this.#lowerBound(key);
    const removed = this.entries.splice(index, this.entries[index]?.[0] === key ? 1 : 0, [key, new Uint8Array(value)]);
    this.#undo.push({ index, inserted: 1, removed });
  }

  delete(keys: string | KeyRange): void {
    const { from, to } = typeof keys === "string" ? { from: keys, to: `${keys}\0` } : keys;
    const index = this.#lowerBound(from);
    this.#undo.push({ index, inserted: 0, removed: this.entries.splice(index, this.#lowerBound(to) - index) });
  }

  rollBack(): void {
    for (const { index, inserted, removed } of this.#undo.reverse()) {
      const following = this.entries.splice(index).slice(inserted);
      for (const entry of removed.concat(following)) this.entries.push(entry);
    }
  }

  /** The index of the first entry whose key is not below `key`. */
  #lowerBound(key: string): number {
    let [low, high] = [0, this.entries.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.entries[middle] as Entry)[0] < key) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
