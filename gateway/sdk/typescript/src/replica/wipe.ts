// Empties a store of all but what no server can send again: when a sign-in ends, and when the store is damaged.
//
// Invariant: unsent messages stay only together with the owner who wrote them, so no other user can send them.

import { SkeinError } from "../error.js";
import type { KeyRange, Store, Transaction } from "../store/store.js";
import { listPending, repairQueue } from "./pending.js";
import {
  EVERY_KEY,
  type Owner,
  encrypted,
  gatewayLists,
  lostMessages,
  owners,
  signInCounts,
  signOuts,
  tokens,
} from "./tables.js";

const under = (prefix: string): KeyRange => ({ from: `${prefix}/`, to: `${prefix}0` });

export const DRAFTS = under("app/draft");
const LOST = under("lost");
/** These lists are in the order of the keys. */
export const QUEUE = ["counter", "file", "pending"].map(under);
const UNSENT = ["app/draft", "counter", "encrypted", "file", "lost", "pending"].map(under);
const IRREPLACEABLE = ["account", "app", "counter", "encrypted", "file", "keys", "lost", "pending"].map(under);

/**
 * Deletes everything but the offline queue, the app's drafts and the own messages that a restore may have lost. These
 * wait for the user's next sign-in.
 */
export async function keepOnlyUnsent(
  transaction: Transaction,
  { user, name }: { user: bigint; name: string },
): Promise<void> {
  const found = await Promise.all([
    listPending(transaction),
    ...[DRAFTS, LOST].map((range) => transaction.scan(range, { limit: 1 })),
  ]);
  if (found.every(({ length }) => length === 0)) return transaction.delete(EVERY_KEY);
  deleteExcept(transaction, UNSENT);
  owners.put(transaction, ["owner"], { user, device: "", generation: 0, name });
}

/**
 * Sets a damaged store aside. What can be read of the sign-in, the offline queue and the app's data stays. `known` is
 * the owner as a running session remembers them.
 */
export async function rebuild(store: Store, known?: Owner): Promise<void> {
  await store.setAside?.();
  await store.transaction("readwrite", async (transaction) => {
    deleteExcept(transaction, IRREPLACEABLE);
    gatewayLists.delete(transaction, ["gateways"]);
    await Promise.all([
      owners.deleteDamaged(transaction, ["owner"]),
      tokens.deleteDamaged(transaction, ["tokens"]),
      signInCounts.deleteDamaged(transaction, ["sign-ins"]),
      signOuts.deleteDamaged(transaction, ["sign-outs"]),
      lostMessages.deleteDamaged(transaction),
      encrypted.deleteDamaged(transaction),
      repairQueue(transaction),
    ]);
    const signedIn = await tokens.get(transaction, ["tokens"]);
    const fromTokens = signedIn && { user: signedIn.user, device: "", generation: 0 };
    const owner = (await owners.get(transaction, ["owner"])) ?? known ?? fromTokens;
    if (owner) owners.put(transaction, ["owner"], { ...owner, generation: owner.generation + 1 });
    else transaction.delete(EVERY_KEY);
  });
}

/** Runs a transaction outside a session. If the store is damaged, rebuilds it and runs the transaction again. */
export async function transactOrRebuild<T>(
  store: Store,
  mode: "readonly" | "readwrite",
  body: (transaction: Transaction) => T | Promise<T>,
): Promise<T> {
  try {
    return await store.transaction(mode, body);
  } catch (error) {
    if (!isDamage(error)) throw error;
    await rebuild(store);
    return store.transaction(mode, body);
  }
}

export function isDamage(error: unknown): error is SkeinError {
  return error instanceof SkeinError && error.code === "store_damaged";
}

function deleteExcept(transaction: Transaction, kept: KeyRange[]): void {
  let { from } = EVERY_KEY;
  for (const range of kept) {
    transaction.delete({ from, to: range.from });
    from = range.to;
  }
  transaction.delete({ from, to: EVERY_KEY.to });
}
