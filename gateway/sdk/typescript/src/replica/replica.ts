// A session's view of its store.
//
// Invariants: changes are committed in the order in which they were submitted. Changes submitted in one turn of the
// event loop are committed together. Nothing is read or written once the store belongs to another sign-in.

import { SkeinError, toSkeinError } from "../error.js";
import type { Store, Transaction } from "../store/store.js";
import type { ServerClock } from "../timing.js";
import { Batch, type Change, type Effect } from "./batch.js";
import { type Owner, owners } from "./tables.js";

export interface Commit {
  changes: Change[];
  effects: Effect[];
  staleRows: Set<string>;
  hasUnverified: boolean;
  nextExpiryMs: number | undefined;
}

export interface ReplicaListener {
  committed(commit: Commit): void;
  /** The store failed, or the user signed out in another tab. */
  failed(error: SkeinError): void;
}

export class Replica {
  #queued: Change[] = [];
  /** Resolves when the queued changes are committed. */
  #committed: Promise<void> = Promise.resolve();
  #hasFailed = false;

  constructor(
    readonly store: Store,
    readonly owner: Owner,
    private history: string,
    private readonly clock: ServerClock,
    private readonly listener: ReplicaListener,
  ) {}

  /** The number of changes that wait for a transaction. */
  get backlog(): number {
    return this.#queued.length;
  }

  /** Resolves once these changes and all earlier ones are committed, or the listener has been told of a failure. */
  submit(changes: Change[]): Promise<void> {
    if (this.#queued.length === 0 && changes.length > 0) this.#committed = this.#committed.then(() => this.#commit());
    for (const change of changes) this.#queued.push(change);
    return this.#committed;
  }

  read<T>(body: (transaction: Transaction) => T | Promise<T>): Promise<T> {
    return this.#transact("readonly", body);
  }

  write<T>(body: (transaction: Transaction) => T | Promise<T>): Promise<T> {
    return this.#transact("readwrite", body);
  }

  /** Like `write`, but a failure does not end the session. */
  tryWrite<T>(body: (transaction: Transaction) => T | Promise<T>): Promise<T> {
    return this.#transactAsOwner("readwrite", body);
  }

  async #commit(): Promise<void> {
    const changes = this.#queued;
    this.#queued = [];
    // After a lost batch, a later one would move the cursor past records that are not stored.
    if (this.#hasFailed) return;
    const result = await this.write(async (transaction) => {
      const batch = new Batch(transaction, this.owner.user, this.clock.now(), this.history);
      await batch.apply(changes);
      return { batch, nextExpiryMs: await batch.nextExpiryMs() };
    }).catch(() => undefined);
    if (!result) return;
    const { batch, nextExpiryMs } = result;
    this.history = batch.history;
    const { effects, staleRows, hasUnverified } = batch;
    this.listener.committed({ changes, effects, staleRows, hasUnverified, nextExpiryMs });
  }

  async #transact<T>(mode: "readonly" | "readwrite", body: (transaction: Transaction) => T | Promise<T>): Promise<T> {
    try {
      return await this.#transactAsOwner(mode, body);
    } catch (error) {
      this.#hasFailed = true;
      this.listener.failed(error as SkeinError);
      throw error;
    }
  }

  async #transactAsOwner<T>(
    mode: "readonly" | "readwrite",
    body: (transaction: Transaction) => T | Promise<T>,
  ): Promise<T> {
    try {
      return await this.store.transaction(mode, async (transaction) => {
        const owner = await owners.get(transaction, ["owner"]);
        if (owner?.device !== this.owner.device) throw new SkeinError("session_over", "the user has signed out");
        return body(transaction);
      });
    } catch (cause) {
      throw toSkeinError(cause, "store_failed");
    }
  }
}
