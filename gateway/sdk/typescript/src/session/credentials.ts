// A session's tokens.
//
// Invariant: the store has the newest refresh token, and every refresh starts from it, because presenting an older one
// ends the session. Tabs need no lock: the server gives concurrent refreshes of one token equally valid results.

import { toMessage } from "../arguments.js";
import type { Connection } from "../connection.js";
import { SkeinError } from "../error.js";
import * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import type { Replica } from "../replica/replica.js";
import { EVERY_KEY, type Owner, owners, signInCounts, tokens as tokenTable } from "../replica/tables.js";
import type { Store, Transaction } from "../store/store.js";
import { type SessionOptions, checkStore } from "./options.js";

const KEY = ["tokens"];
const SIGN_INS_KEY = ["sign-ins"];

/** The tokens of the user who is signed in to a store, if there is one. */
export async function storedTokens(store: Store): Promise<proto.Tokens | undefined> {
  checkStore(store);
  return store.transaction("readonly", (transaction) => tokenTable.get(transaction, KEY));
}

/** The tokens with which a session begins. */
export async function initialTokens(options: SessionOptions): Promise<proto.Tokens> {
  const found = options.tokens ?? (await storedTokens(options.store)) ?? (await options.fetchTokens?.());
  if (!found) throw new SkeinError("unauthenticated", "no user is signed in to this store: pass `tokens`");
  const tokens = toMessage(proto.TokensSchema, found, "tokens");
  if (tokens.user === 0n || tokens.accessToken === "") throw new TypeError("tokens need `user` and `accessToken`");
  return tokens;
}

/** Makes a store belong to the user of `tokens`. Removes the data of any other user. */
export async function claimStore(
  transaction: Transaction,
  tokens: proto.Tokens,
  areNew: boolean,
  deviceId: Uint8Array,
): Promise<Owner> {
  let owner = await owners.get(transaction, ["owner"]);
  if (owner?.user !== tokens.user) {
    if (owner) transaction.delete(EVERY_KEY);
    owner = { user: tokens.user, device: toHex(deviceId) };
    owners.put(transaction, ["owner"], owner);
  }
  const stored = await tokenTable.get(transaction, KEY);
  // An app may pass the tokens of its first sign-in every time, although they have been exchanged since.
  const areOutdated = stored?.refreshToken && tokens.refreshToken && tokens.accessExpiresMs < stored.accessExpiresMs;
  if (!stored || (areNew && !areOutdated)) {
    tokenTable.put(transaction, KEY, tokens);
    if (tokens.accessToken !== stored?.accessToken) await countSignIn(transaction);
  }
  return owner;
}

async function readSignIns(transaction: Transaction): Promise<number> {
  return (await signInCounts.get(transaction, SIGN_INS_KEY)) ?? 0;
}

async function countSignIn(transaction: Transaction): Promise<void> {
  signInCounts.put(transaction, SIGN_INS_KEY, (await readSignIns(transaction)) + 1);
}

export class Credentials {
  /** The last access token that `get` returned. */
  #inUse = "";
  /** The store's count of sign-ins at that time. */
  #signIns: number | undefined;

  constructor(
    private readonly replica: Replica,
    private readonly fetchTokens: SessionOptions["fetchTokens"],
  ) {}

  canRefresh(tokens: proto.Tokens): boolean {
    return this.fetchTokens !== undefined || tokens.refreshToken !== "";
  }

  /** Returns the stored tokens, or new ones if the access token has expired or is `outdated`. */
  async get(connection: Connection, nowMs: number, outdated?: string): Promise<proto.Tokens> {
    const [stored, signIns] = await this.replica.read((transaction) =>
      Promise.all([tokenTable.get(transaction, KEY), readSignIns(transaction)]),
    );
    if (!stored) throw new SkeinError("session_over", "the session has ended: sign in again");
    this.#inUse = stored.accessToken;
    this.#signIns = signIns;
    const hasExpired = stored.accessExpiresMs !== 0n && stored.accessExpiresMs <= nowMs;
    const needsRefresh = (hasExpired || stored.accessToken === outdated) && this.canRefresh(stored);
    const tokens = needsRefresh ? await this.#refresh(connection, stored) : stored;
    this.#inUse = tokens.accessToken;
    return tokens;
  }

  /**
   * Removes the tokens that the server no longer accepts, or everything. Does nothing if the user has signed in again
   * in another tab.
   */
  forget(what: "tokens" | "everything"): Promise<void> {
    return this.replica.write(async (transaction) => {
      const stored = await tokenTable.get(transaction, KEY);
      if (!stored) return;
      const isInUse = stored.accessToken === this.#inUse;
      if (what === "tokens" && isInUse) tokenTable.delete(transaction, KEY);
      // Tokens that another tab has refreshed belong to the session that has ended.
      const hasEnded = isInUse || (await readSignIns(transaction)) === this.#signIns;
      if (what === "everything" && hasEnded) transaction.delete(EVERY_KEY);
    });
  }

  async #refresh(connection: Connection, old: proto.Tokens): Promise<proto.Tokens> {
    const fresh = this.fetchTokens
      ? toMessage(proto.TokensSchema, await this.fetchTokens(), "tokens")
      : await connection.call("account.refresh", { refreshToken: old.refreshToken });
    if (fresh.user !== old.user) throw new SkeinError("forbidden", "the new tokens belong to another user");
    return this.replica.write(async (transaction) => {
      const stored = await tokenTable.get(transaction, KEY);
      if (stored && stored.accessToken !== old.accessToken) return stored;
      tokenTable.put(transaction, KEY, fresh);
      if (this.fetchTokens) await countSignIn(transaction);
      return fresh;
    });
  }
}
