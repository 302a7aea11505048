// Tells the server of a sign-out that happened without a connection.
//
// Invariants: the tokens of such a sign-out stay in the store until the server has answered. They open no session, and go
// only to the server that issued them.

import { Connection, DEFAULT_TIMEOUT_MS } from "../connection.js";
import { SkeinError } from "../error.js";
import { VERSION } from "../frame.js";
import { describeRuntime } from "../platform/describe.js";
import { type OpenSocket, type PlatformOptions, resolvePlatform } from "../platform/platform.js";
import { type SignOut, signOuts } from "../replica/tables.js";
import type { Store, Transaction } from "../store/store.js";
import { checkStore } from "./options.js";
import { type TokenProvider, toTokens } from "./tokens.js";

const KEY = ["sign-outs"];
const SIGN_OUTS_MAX = 8;

/** How a session reaches its server. */
export interface Route {
  urls: string[];
  openSocket: OpenSocket;
  timeoutMs: number;
  provider?: TokenProvider | undefined;
}

/** `refused`: the tokens have expired, so no later attempt can do better. */
type Outcome = "ended" | "refused" | "unreachable";

/**
 * Tells the server of the sign-outs that it has missed, and resolves with whether none is left open. Call it on a sign-in
 * page, and when the network returns. A session does so by itself.
 */
export async function finishSignOut(store: Store, options: PlatformOptions = {}): Promise<boolean> {
  checkStore(store);
  return tellServer(store, { openSocket: resolvePlatform(options).openSocket, timeoutMs: DEFAULT_TIMEOUT_MS });
}

export async function tellServer(store: Store, route: Omit<Route, "urls">): Promise<boolean> {
  let haveAllEnded = true;
  for (const signOut of await store.transaction("readonly", readSignOuts)) {
    const outcome = await deliver(signOut, route);
    haveAllEnded &&= outcome === "ended";
    if (outcome === "unreachable") continue;
    await store.transaction("readwrite", async (transaction) => {
      const left = (await readSignOuts(transaction)).filter(({ accessToken }) => accessToken !== signOut.accessToken);
      writeSignOuts(transaction, left);
    });
  }
  return haveAllEnded;
}

export async function readSignOuts(transaction: Transaction): Promise<SignOut[]> {
  return (await signOuts.get(transaction, KEY)) ?? [];
}

export function writeSignOuts(transaction: Transaction, list: SignOut[]): void {
  if (list.length > 0) signOuts.put(transaction, KEY, list.slice(-SIGN_OUTS_MAX));
  else signOuts.delete(transaction, KEY);
}

/** Whether an error says that the server no longer has the sign-in. */
export function isSessionOver(error: unknown): boolean {
  return hasCode(error, "session_over") || hasCode(error, "no_such_user") || hasCode(error, "account_disabled");
}

async function deliver(signOut: SignOut, { openSocket, timeoutMs, provider }: Omit<Route, "urls">): Promise<Outcome> {
  for (const url of signOut.urls) {
    const attempt = (tokens: SignOut) => endSession(new Connection(url, openSocket, timeoutMs), tokens);
    try {
      await attempt(signOut).catch(async (error: unknown) => {
        if (!provider || !hasCode(error, "unauthenticated")) throw error;
        const { user, accessToken } = toTokens(await provider());
        if (String(user) !== signOut.user) throw error;
        await attempt({ ...signOut, accessToken, refreshToken: "" });
      });
      return "ended";
    } catch (error) {
      if (isSessionOver(error)) return "ended";
      if (hasCode(error, "unauthenticated")) return "refused";
    }
  }
  return "unreachable";
}

async function endSession(connection: Connection, signOut: SignOut): Promise<void> {
  const { device, refreshToken } = signOut;
  try {
    const { accessToken } = refreshToken ? await connection.call("account.refresh", { refreshToken }) : signOut;
    await connection.call("hello", { version: VERSION, token: accessToken, device, client: describeRuntime() });
    // A newly minted token is not part of the session that registered the device for notifications.
    const { sessions, devices } = await connection.call("account.sessions", {});
    const earlier = sessions.filter((one, at) => one.minted && !one.this && devices[at]?.name === device);
    for (const { session } of earlier) await connection.call("account.signout", { session });
    await connection.call("account.signout", {});
  } finally {
    connection.close();
  }
}

function hasCode(error: unknown, code: SkeinError["code"]): boolean {
  return error instanceof SkeinError && (error.code === code || hasCode(error.cause, code));
}
