// The operations that precede a session.

import { Connection, DEFAULT_TIMEOUT_MS } from "./connection.js";
import type * as proto from "./generated/client_pb.js";
import { uuid7 } from "./ids.js";
import { type Operation, type Reply, type Request, toRequest, withRequestId } from "./operations.js";
import { type PlatformOptions, resolvePlatform } from "./platform/platform.js";
import { socketUrl } from "./url.js";

/** Creates an account and signs in to it. */
export function register(
  url: string,
  request: Request<"account.register">,
  options?: PlatformOptions,
): Promise<proto.Tokens> {
  return callAnonymously(url, "account.register", request, options);
}

/** Signs in with a name and a password. */
export function login(
  url: string,
  request: Request<"account.login">,
  options?: PlatformOptions,
): Promise<proto.Tokens> {
  return callAnonymously(url, "account.login", request, options);
}

/** Runs an operation that needs no token, such as `account.external` or `bot.login`, on a connection of its own. */
export async function callAnonymously<O extends Operation>(
  url: string,
  operation: O,
  request: Request<O>,
  options: PlatformOptions = {},
): Promise<Reply<O>> {
  const checked = toRequest(operation, request);
  const { openSocket, randomBytes } = resolvePlatform(options);
  const connection = new Connection(socketUrl(url), openSocket, DEFAULT_TIMEOUT_MS);
  try {
    const { serverTimeMs } = await connection.call("ping", {});
    const newId = () => uuid7(Number(serverTimeMs), randomBytes);
    return await connection.call(operation, withRequestId(operation, checked, newId));
  } finally {
    connection.close();
  }
}
