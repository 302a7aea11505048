// The options of a session.

import { checkAtLeast, checkOptional, checkType, isSet, toUint64, wrongArgument } from "../arguments.js";
import type { KeysLoader } from "../encryption/encryption.js";
import type { PlatformOptions } from "../platform/platform.js";
import type { Store } from "../store/store.js";
import type { PresentUser, TokensInit } from "./tokens.js";

export interface SessionOptions extends PlatformOptions {
  /** The server's HTTP listener, such as `https://chat.example.org`, or several nodes to try in turn. */
  url: string | string[];
  /** Whether to ask `url` which gateway to connect to (`GET /v1/ipconf`). Default: false. */
  ipconf?: boolean | undefined;
  /** With `ipconf`: the zone whose gateways to prefer. */
  zone?: string | undefined;
  store: Store;
  /** The app's present user. The session never opens as anyone else. Default: the user of the tokens. */
  user?: PresentUser | undefined;
  /** From `login`, `register` or the HTTP API. Default: the stored tokens. Another user's tokens empty the store. */
  tokens?: TokensInit | undefined;
  /**
   * Supplies tokens instead of `account.refresh`, for apps whose backend mints them. Without `user` or `tokens`, it is
   * also asked when the session opens, to learn who is present.
   */
  fetchTokens?: (() => Promise<TokensInit>) | undefined;
  /** How long `fetchTokens` may take. Default: 10,000. */
  fetchTokensTimeoutMs?: number | undefined;
  /** How the user's list of devices describes this one. Default: the browser and system, as in "Safari 18 on iPad". */
  client?: string | undefined;
  /** Which records to deliver of a conversation that is new to the store. Default: `"newest"`. */
  backlog?: "newest" | "all" | undefined;
  /** Whether to send `receipt.delivered` for received messages. Default: true. */
  deliveryReceipts?: boolean | undefined;
  /** How long nothing may arrive while a request waits, before the connection is given up. Default: 10,000. */
  requestTimeoutMs?: number | undefined;
  /** The size of the offline queue. Default: 4,096. */
  pendingMax?: number | undefined;
  /** How many bytes of files the offline queue holds. Default: 256 MiB. */
  pendingBytesMax?: number | undefined;
  /** Changes the URLs that the server signs for files, for a client that reaches the media store under another name. */
  rewriteUrl?: ((url: string) => string) | undefined;
  /**
   * Turns on support for end-to-end encryption: pass `loadKeys()` of `skein-client/encryption`. Its WebAssembly is
   * loaded only when it is needed. Without it, encrypted messages do not open, and none can be sent.
   */
  encryption?: KeysLoader | undefined;
}

export function checkOptions(options: SessionOptions): void {
  checkType(options, "object", "`options`");
  checkStore(options.store);
  checkOptional(options, { ipconf: "boolean", zone: "string", client: "string", deliveryReceipts: "boolean" });
  checkOptional(options, { fetchTokens: "function", rewriteUrl: "function", encryption: "function" });
  if (isSet(options.backlog) && !["newest", "all"].includes(options.backlog)) {
    throw new TypeError('`backlog` must be "newest" or "all"');
  }
  if (isSet(options.requestTimeoutMs)) checkAtLeast(options.requestTimeoutMs, 1, "`requestTimeoutMs`");
  if (isSet(options.fetchTokensTimeoutMs)) checkAtLeast(options.fetchTokensTimeoutMs, 1, "`fetchTokensTimeoutMs`");
  if (isSet(options.user)) checkUser(options.user);
  if (isSet(options.pendingMax)) checkAtLeast(options.pendingMax, 0, "`pendingMax`");
  if (isSet(options.pendingBytesMax)) checkAtLeast(options.pendingBytesMax, 0, "`pendingBytesMax`");
}

export function checkStore(store: unknown): void {
  if (typeof (store as Partial<Store> | undefined)?.transaction === "function") return;
  throw wrongArgument("`store`", "a Store, such as `new MemoryStore()`", store);
}

function checkUser(user: unknown): void {
  const { id, name } = user as { id?: unknown; name?: unknown };
  if (isSet(id)) toUint64(id, "`user.id`");
  else if (typeof name !== "string" || name === "") throw wrongArgument("`user`", "`{ id }` or `{ name }`", user);
}
