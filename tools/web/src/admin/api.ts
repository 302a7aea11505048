// Calls to the HTTP API. The service key is kept only in memory, so closing or reloading the page signs out.

import { signal } from "@preact/signals";
import { UserError } from "../errors.ts";
import type { Replies } from "./replies.ts";

/** Longer than the server's own limit for a request, so that its more exact error arrives first. */
const TIMEOUT_MS = 20_000;

export const serviceKey = signal<string>();
/** Why the operator was signed out, if the server ended the session. */
export const signOutReason = signal<string>();

/** A request that the server refused. Its message is the server's own. */
class Refusal extends UserError {
  constructor(
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

export async function signIn(key: string): Promise<void> {
  if (!/^sksvc_[\w-]+$/.test(key)) throw new UserError("A service key starts with sksvc_ and has no spaces.");
  await post(key, "admin.look_at_cluster", { here_only: true });
  signOutReason.value = undefined;
  serviceKey.value = key;
}

export async function call<Name extends keyof Replies>(operation: Name, request: object = {}): Promise<Replies[Name]> {
  try {
    return (await post(serviceKey.peek() ?? "", operation, request)) as Replies[Name];
  } catch (error) {
    if (error instanceof Refusal && error.code === "unauthenticated" && serviceKey.peek()) {
      signOutReason.value = `Signed out: ${error.message}.`;
      serviceKey.value = undefined;
    }
    throw error;
  }
}

/** Resolves one of the server's paths, under any path prefix. This script is served at `/admin/app.js`. */
export function serverUrl(path: string): string {
  return new URL(`..${path}`, import.meta.url).href;
}

export async function fetchMetrics(): Promise<string> {
  const response = await send("/metrics", {});
  if (!response.ok) throw new UserError(`/metrics answered with status ${response.status}`);
  return response.text();
}

async function post(key: string, operation: string, request: object): Promise<unknown> {
  const headers = { authorization: `Bearer ${key}` };
  const response = await send(`/v1/${operation}`, { method: "POST", headers, body: JSON.stringify(request) });
  if (response.ok) return response.json();
  // A proxy in front of the server may answer with something other than JSON.
  const body = (await response.json().catch(() => ({}))) as { error?: { name: string; message: string } };
  throw new Refusal(body.error?.name ?? "unknown", body.error?.message ?? `HTTP status ${response.status}`);
}

async function send(path: string, options: RequestInit): Promise<Response> {
  try {
    return await fetch(serverUrl(path), { ...options, cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });
  } catch {
    throw new UserError("The server does not answer.");
  }
}
