// A session's tokens, and whose they are.
//
// Invariants:
//
// - The store has the newest refresh token, and every refresh starts from it, because presenting an older one ends the
//   session. Tabs need no lock: the server gives concurrent refreshes of one token equally valid results.
// - A session with a token provider goes online only as a user whom the app has named, or has supplied tokens for.

import { isSet } from "../arguments.js";
import type { Connection } from "../connection.js";
import { SkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import type { CancelSignal } from "../platform/cancel.js";
import { noteOwnWriting } from "../replica/lost.js";
import type { Replica } from "../replica/replica.js";
import { EVERY_KEY, type Owner, cursors, owners, signInCounts, tokens as tokenTable } from "../replica/tables.js";
import { QUEUE, keepOnlyUnsent, transactOrRebuild } from "../replica/wipe.js";
import type { Store, Transaction } from "../store/store.js";
import { type SessionOptions, checkStore } from "./options.js";
import { type PresentUser, type TokenProvider, belongTo, toTokens } from "./tokens.js";

const KEY = ["tokens"];
const SIGN_INS_KEY = ["sign-ins"];

/** `received`: everything but the offline queue and the drafts. */
export type Loss = "tokens" | "received" | "everything";

/** How a session begins. */
export interface SignIn {
  tokens: proto.Tokens;
  /** `unconfirmed`: from the store, because the provider could not say who is present. */
  source: "app" | "store" | "unconfirmed";
}

/** The tokens of the user who is signed in to a store, if there is one. */
export async function storedTokens(store: Store): Promise<proto.Tokens | undefined> {
  checkStore(store);
  return transactOrRebuild(store, "readonly", (transaction) => tokenTable.get(transaction, KEY));
}

export async function findSignIn(options: SessionOptions, provider: TokenProvider | undefined): Promise<SignIn> {
  const { user } = options;
  if (isSet(options.tokens)) return acceptTokens(options.tokens, user);
  const found = await storedTokens(options.store);
  const stored = found && (!user || belongTo(found, user)) ? found : undefined;
  if (stored && (user || !provider)) return { tokens: stored, source: "store" };
  if (!provider) {
    throw new SkeinError(
      "unauthenticated",
      `${found ? "another" : "no"} user is signed in to this store: pass \`tokens\``,
    );
  }
  return provider().then(
    (fetched) => preferStored(acceptTokens(fetched, user), stored),
    (error: unknown) => {
      if (!stored) throw error;
      return { tokens: stored, source: "unconfirmed" };
    },
  );
}

function acceptTokens(given: unknown, user: PresentUser | undefined): SignIn {
  const tokens = toTokens(given);
  if (user && "name" in user) tokens.name ||= user.name;
  if (user && !belongTo(tokens, user)) throw new SkeinError("forbidden", "the tokens are not those of `user`");
  return { tokens, source: "app" };
}

/** New tokens would begin another session on the server, which would outlast the end of the device's present one. */
function preferStored(signIn: SignIn, stored: proto.Tokens | undefined): SignIn {
  return stored?.user === signIn.tokens.user && !hasExpired(stored, Date.now())
    ? { tokens: stored, source: "store" }
    : signIn;
}

function hasExpired({ accessExpiresMs }: proto.Tokens, nowMs: number): boolean {
  return accessExpiresMs !== 0n && accessExpiresMs <= nowMs;
}

/** Makes a store belong to the user who signs in. Removes the data of any other user, and then sets `isNewOwner`. */
export async function claimStore(
  transaction: Transaction,
  { tokens, source }: SignIn,
  deviceId: Uint8Array,
): Promise<{ owner: Owner; isNewOwner: boolean }> {
  const previous = await owners.get(transaction, ["owner"]);
  const isNewOwner = previous?.user !== tokens.user;
  // A store without an owner may have data that the app has put there before its first sign-in.
  if (isNewOwner) for (const range of previous ? [EVERY_KEY] : QUEUE) transaction.delete(range);
  const isSignedIn = !isNewOwner && previous.device !== "";
  const owner = isSignedIn ? previous : { user: tokens.user, device: toHex(deviceId), generation: 0 };
  if (!isSignedIn) owners.put(transaction, ["owner"], owner);
  const stored = await tokenTable.get(transaction, KEY);
  // An app may pass the tokens of its first sign-in every time, although they have been exchanged since.
  const areOutdated = stored?.refreshToken && tokens.refreshToken && tokens.accessExpiresMs < stored.accessExpiresMs;
  if (!stored || (source === "app" && !areOutdated)) {
    tokenTable.put(transaction, KEY, tokens);
    if (tokens.accessToken !== stored?.accessToken) await countSignIn(transaction);
  }
  return { owner, isNewOwner };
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
  #isAnotherUserPresent = false;

  constructor(
    private readonly replica: Replica,
    private readonly provider: TokenProvider | undefined,
    /** Whether the app has said that the store's user is present. */
    private isConfirmed: boolean,
    private readonly closed: CancelSignal,
  ) {}

  canRefresh(tokens: proto.Tokens): boolean {
    return this.provider !== undefined || tokens.refreshToken !== "";
  }

  /** Returns the stored tokens, or new ones if the access token has expired or is `outdated`. */
  async get(connection: Connection, nowMs: number, outdated?: string): Promise<proto.Tokens> {
    const [stored, signIns] = await this.replica.read((transaction) =>
      Promise.all([tokenTable.get(transaction, KEY), readSignIns(transaction)]),
    );
    if (!stored) throw new SkeinError("session_over", "the session has ended: sign in again");
    this.#inUse = stored.accessToken;
    this.#signIns = signIns;
    const needsRefresh =
      (hasExpired(stored, nowMs) || stored.accessToken === outdated || !this.isConfirmed) && this.canRefresh(stored);
    const tokens = needsRefresh ? await this.#refresh(connection, stored) : stored;
    this.#inUse = tokens.accessToken;
    return tokens;
  }

  /** What the store must lose when its session ends with this error. After a mere expiry, the user may well return. */
  lossAfter({ code, accountDeleted }: SkeinError): Loss | undefined {
    if (code === "no_such_user" || accountDeleted) return "everything";
    if (code === "session_over" || this.#isAnotherUserPresent) return "received";
    return code === "unauthenticated" ? "tokens" : undefined;
  }

  /** Does nothing, and returns false, if the user has signed in again in another tab. `history` is the server's. */
  forget(loss: Loss, history: Uint8Array | undefined): Promise<boolean> {
    return this.replica.write(async (transaction) => {
      const stored = await tokenTable.get(transaction, KEY);
      const isInUse = stored?.accessToken === this.#inUse;
      // Tokens that another tab has refreshed belong to the session that has ended.
      const hasEnded = isInUse || (loss !== "tokens" && (await readSignIns(transaction)) === this.#signIns);
      if (!stored || !hasEnded) return false;
      if (loss === "tokens") {
        tokenTable.delete(transaction, KEY);
        const owner = (await owners.get(transaction, ["owner"])) ?? this.replica.owner;
        owners.put(transaction, ["owner"], { ...owner, name: stored.name });
      } else if (loss === "received") {
        const followed = (await cursors.get(transaction, ["session"]))?.history;
        if (history && followed && toHex(history) !== toHex(followed)) await noteOwnWriting(transaction, stored.user);
        await keepOnlyUnsent(transaction, stored);
      } else transaction.delete(EVERY_KEY);
      return true;
    });
  }

  async #refresh(connection: Connection, old: proto.Tokens): Promise<proto.Tokens> {
    const fresh = this.provider
      ? toTokens(await this.provider(this.closed))
      : await connection.call("account.refresh", { refreshToken: old.refreshToken });
    this.#isAnotherUserPresent = fresh.user !== old.user;
    if (this.#isAnotherUserPresent) throw new SkeinError("forbidden", "the new tokens belong to another user");
    this.isConfirmed = true;
    fresh.name ||= old.name;
    return this.replica.write(async (transaction) => {
      const stored = await tokenTable.get(transaction, KEY);
      if (stored && stored.accessToken !== old.accessToken) return stored;
      tokenTable.put(transaction, KEY, fresh);
      if (this.provider) await countSignIn(transaction);
      return fresh;
    });
  }
}
