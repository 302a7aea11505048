// What happens to the store when a sign-in ends, and what the app can still read of it.
//
// Invariant: nothing here reads or deletes the data of a user who has signed in to the store since.

import { checkAtLeast, checkPendingId } from "../arguments.js";
import type { SkeinError } from "../error.js";
import { type PendingMessage, listPending, readFile, readFiles } from "../replica/pending.js";
import type { Replica } from "../replica/replica.js";
import { EVERY_KEY, owners, tokens } from "../replica/tables.js";
import { DRAFTS, transactOrRebuild } from "../replica/wipe.js";
import type { Store, Transaction } from "../store/store.js";
import type { Credentials } from "./credentials.js";
import { checkStore } from "./options.js";
import { type Route, readSignOuts, tellServer, writeSignOuts } from "./sign-out.js";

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
    private readonly route: Route,
  ) {}

  /** Removes what must not outlast a session that ended with this error. Returns whether other tabs must end too. */
  async afterError(error: SkeinError): Promise<boolean> {
    const loss = this.credentials.lossAfter(error);
    if (loss === "everything") await this.replica.read((reader) => this.#takeUnsent(reader)).catch(() => undefined);
    if (!loss || !(await this.credentials.forget(loss, error.history)) || loss === "tokens") return false;
    await this.replica.store.deleteSetAside?.();
    return true;
  }

  /** Deletes all of the user's data. Returns whether tokens of theirs remain for `tellServer`. */
  async signOut(hasEnded: boolean): Promise<boolean> {
    const { store, owner } = this.replica;
    this.#handedBack.clear();
    this.drafts = new Map();
    const keepsTokens = await transactOrRebuild(store, "readwrite", async (transaction) => {
      const stored = await owners.get(transaction, ["owner"]);
      if (stored && stored.user !== owner.user) return false;
      const [waiting, open] = await Promise.all([readSignOuts(transaction), tokens.get(transaction, ["tokens"])]);
      transaction.delete(EVERY_KEY);
      // A later sign-in of the same user has another device name, and has not ended with this session.
      const { device } = stored ?? owner;
      if (open && (!hasEnded || device !== owner.device)) {
        const { user, accessToken, refreshToken } = open;
        waiting.push({ urls: this.route.urls, user: String(user), device, accessToken, refreshToken });
      }
      writeSignOuts(transaction, waiting);
      return waiting.some(({ user }) => user === String(owner.user));
    });
    await store.deleteSetAside?.();
    return keepsTokens;
  }

  /** Tells the server of the sign-outs that it has missed. Returns whether they have all ended. */
  tellServer(): Promise<boolean> {
    return tellServer(this.replica.store, this.route);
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
