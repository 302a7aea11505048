// What happens to the store when a sign-in ends, and what the app can still read of it.
//
// Invariant: nothing here reads or deletes the data of a user who has signed in to the store since.

import { checkAtLeast, checkPendingId } from "../arguments.js";
import type { SkeinError } from "../error.js";
import { type PendingMessage, listPending, readFile, readFiles } from "../replica/pending.js";
import type { Replica } from "../replica/replica.js";
import { EVERY_KEY, owners } from "../replica/tables.js";
import { DRAFTS, transactOrRebuild } from "../replica/wipe.js";
import type { Store, Transaction } from "../store/store.js";
import type { Credentials } from "./credentials.js";
import { checkStore } from "./options.js";

/** An offline queue, and who wrote it. */
export interface Unsent {
  /** `name` is empty until a sign-in has ended. */
  readonly user: { readonly id: bigint; readonly name: string };
  readonly pending: PendingMessage[];
}

/** The messages that wait in a store, if there are any. It needs no session, so a sign-in page can show them. */
export async function storedUnsent(store: Store): Promise<Unsent | undefined> {
  checkStore(store);
  return transactOrRebuild(store, "readonly", async (transaction) => {
    const [owner, pending] = await Promise.all([owners.get(transaction, ["owner"]), listPending(transaction)]);
    return owner && pending.length > 0 ? { user: { id: owner.user, name: owner.name ?? "" }, pending } : undefined;
  });
}

export class Ending {
  /** The drafts of a deleted account by key. */
  drafts = new Map<string, Uint8Array>();
  /** The files of a deleted account's offline queue by pending id, which last only as long as the closed session. */
  readonly #handedBack = new Map<number, (Uint8Array | undefined)[]>();

  constructor(
    private readonly replica: Replica,
    private readonly credentials: Credentials,
  ) {}

  /** Removes what must not outlast a session that ended with this error. Returns whether other tabs must end too. */
  async afterError(error: SkeinError): Promise<boolean> {
    const loss = this.credentials.lossAfter(error);
    if (loss === "everything") await this.replica.read((reader) => this.#takeUnsent(reader)).catch(() => undefined);
    if (!loss || !(await this.credentials.forget(loss, error.history)) || loss === "tokens") return false;
    await this.replica.store.deleteSetAside?.();
    return true;
  }

  /** Deletes all of the user's data. */
  async signOut(): Promise<void> {
    const { store, owner } = this.replica;
    this.#handedBack.clear();
    this.drafts = new Map();
    await transactOrRebuild(store, "readwrite", async (transaction) => {
      const user = (await owners.get(transaction, ["owner"]))?.user ?? owner.user;
      if (user === owner.user) transaction.delete(EVERY_KEY);
    });
    await store.deleteSetAside?.();
  }

  /** Reads a file of the offline queue, whether or not the sign-in has ended. */
  async readFile(id: number, index: number): Promise<Uint8Array | undefined> {
    checkPendingId(id);
    checkAtLeast(index, 0, "`index`");
    const { store, owner } = this.replica;
    const read = async (transaction: Transaction) => {
      const isOwn = (await owners.get(transaction, ["owner"]))?.user === owner.user;
      return isOwn ? readFile(transaction, id, Math.floor(index)) : undefined;
    };
    return this.#handedBack.get(id)?.[index] ?? store.transaction("readonly", read);
  }

  async #takeUnsent(transaction: Transaction): Promise<void> {
    this.drafts = new Map(await transaction.scan(DRAFTS));
    for (const pending of await listPending(transaction)) {
      this.#handedBack.set(pending.id, await readFiles(transaction, pending));
    }
  }
}
