// A session's view of its store.
//
// Invariants: changes are committed in the order in which they were submitted. Changes submitted in one turn of the
// event loop are committed together. Nothing is read or written once the store belongs to another sign-in.
// What was received before a damaged store was rebuilt, by any tab, is not committed after it.

import { SkeinError, toSkeinError } from "../error.js";
import type { Store, Transaction, TransactionOptions } from "../store/store.js";
import type { ServerClock } from "../timing.js";
import { Batch, type Change, type Effect } from "./batch.js";
import { type Owner, owners } from "./tables.js";
import { isDamage, rebuild } from "./wipe.js";

/** A store that is damaged again and again is on a failing disk, and filling it once more would not help. */
const REBUILDS_MAX = 3;

type Mode = "readonly" | "readwrite";
type Body<T> = (transaction: Transaction) => T | Promise<T>;

export interface Commit {
  changes: Change[];
  effects: Effect[];
  staleRows: Set<string>;
  hasUnverified: boolean;
  hasWaiting: boolean;
  nextExpiryMs: number | undefined;
}

export interface ReplicaListener {
  committed(commit: Commit): void;
  /** The store was damaged, and has lost everything that was received. */
  rebuilt(): void;
  /** The store failed, or the user signed out in another tab. */
  failed(error: SkeinError): void;
}

export class Replica {
  #queued: Change[] = [];
  /** Resolves when the queued changes are committed. */
  #committed: Promise<void> = Promise.resolve();
  #hasFailed = false;
  #generation: number;
  #rebuilds = 0;
  /** Transactions wait for it. */
  #rebuilt: Promise<void> = Promise.resolve();

  constructor(
    readonly store: Store,
    readonly owner: Owner,
    private history: string,
    private readonly clock: ServerClock,
    private readonly listener: ReplicaListener,
  ) {
    this.#generation = owner.generation;
  }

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

  read<T>(body: Body<T>): Promise<T> {
    return this.#transact("readonly", body);
  }

  write<T>(body: Body<T>): Promise<T> {
    return this.#transact("readwrite", body);
  }

  /** Like `write`, but a failure does not end the session. */
  tryWrite<T>(body: Body<T>): Promise<T> {
    return this.#tryTransact("readwrite", body);
  }

  async #commit(): Promise<void> {
    const [taken, generation] = [this.#queued, this.#generation];
    this.#queued = [];
    // After a lost batch, a later one would move the cursor past records that are not stored.
    if (this.#hasFailed) return;
    const apply = async (transaction: Transaction) => {
      const changes = generation === this.#generation ? taken : taken.filter(outlastsRebuild);
      const batch = new Batch(transaction, this.owner.user, this.clock.now(), this.history);
      await batch.apply(changes);
      return { changes, batch, nextExpiryMs: await batch.nextExpiryMs() };
    };
    const isReplaceable = taken.every(({ type }) => type !== "read");
    const result = await this.#transact("readwrite", apply, { isReplaceable }).catch(() => undefined);
    if (!result) return;
    const { changes, batch, nextExpiryMs } = result;
    this.history = batch.history;
    const { effects, staleRows, hasUnverified, hasWaiting } = batch;
    this.listener.committed({ changes, effects, staleRows, hasUnverified, hasWaiting, nextExpiryMs });
  }

  async #transact<T>(mode: Mode, body: Body<T>, options?: TransactionOptions): Promise<T> {
    try {
      return await this.#tryTransact(mode, body, options);
    } catch (error) {
      this.#hasFailed = true;
      this.listener.failed(error as SkeinError);
      throw error;
    }
  }

  /** Runs the transaction again after a rebuild. Transactions that meet the same damage share one. */
  async #tryTransact<T>(mode: Mode, body: Body<T>, options?: TransactionOptions): Promise<T> {
    for (;;) {
      const rebuilds = this.#rebuilds;
      try {
        await this.#rebuilt;
        return await this.store.transaction(mode, (transaction) => this.#runAsOwner(transaction, body), options);
      } catch (cause) {
        if (!isDamage(cause)) throw toSkeinError(cause, "store_failed");
        if (rebuilds === REBUILDS_MAX) throw new SkeinError("store_failed", cause.message, { cause });
        if (rebuilds !== this.#rebuilds) continue;
        this.#rebuilds++;
        this.#rebuilt = rebuild(this.store, { ...this.owner, generation: this.#generation });
      }
    }
  }

  async #runAsOwner<T>(transaction: Transaction, body: Body<T>): Promise<T> {
    const owner = await owners.get(transaction, ["owner"]);
    if (owner?.device !== this.owner.device) throw new SkeinError("session_over", "the user has signed out");
    if (owner.generation !== this.#generation) {
      this.#generation = owner.generation;
      this.#queued = this.#queued.filter(outlastsRebuild);
      this.listener.rebuilt();
    }
    return body(transaction);
  }
}

function outlastsRebuild({ type }: Change): boolean {
  return type === "sent" || type === "expire";
}
