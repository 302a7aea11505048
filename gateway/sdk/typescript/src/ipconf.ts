// IPConf: asks a server which gateways to connect to, and races attempts with a head start for the earlier ones.

import { checkOptional, checkType } from "./arguments.js";
import { DEFAULT_TIMEOUT_MS } from "./connection.js";
import { SkeinError } from "./error.js";
import { type CancelSignal, Canceller, onAbort } from "./platform/cancel.js";
import { isSuccess, request } from "./platform/http.js";
import { type PlatformOptions, resolveHttp } from "./platform/platform.js";
import { decodeUtf8 } from "./platform/utf8.js";
import { ipconfUrl } from "./url.js";

/** How long an attempt runs before the next one starts beside it, as in Happy Eyeballs (RFC 8305). */
const HEAD_START_MS = 250;
/** Further gateways of a list are ignored. */
const GATEWAYS_MAX = 16;
const RESPONSE_BYTES_MAX = 64 << 10;

/** A gateway that clients may connect to. */
export interface ListedGateway {
  /** The `host:port` of its client port, or "". */
  tcp: string;
  /** The URL of its WebSocket, or "". */
  websocket: string;
  zone: string;
  /** False if it is overloaded or full, or cannot store messages. */
  healthy: boolean;
}

export interface ListOptions {
  /** The zone to prefer. */
  zone?: string | undefined;
  /** Default: 10,000. */
  timeoutMs?: number | undefined;
  signal?: AbortSignal | undefined;
  http?: PlatformOptions["http"];
}

/** Asks the HTTP listener at `server` for the gateways to connect to, best first. */
export async function listGateways(server: string, options: ListOptions = {}): Promise<ListedGateway[]> {
  checkType(options, "object", "`options`");
  checkOptional(options, { zone: "string", timeoutMs: "number", signal: "object" });
  return fetchGateways(server, options, options.signal);
}

export async function fetchGateways(
  server: string,
  options: Omit<ListOptions, "signal">,
  stop: CancelSignal | undefined,
): Promise<ListedGateway[]> {
  const [url, http, signal] = [ipconfUrl(server, options.zone), resolveHttp(options), new Canceller()];
  const timeoutMs = options.timeoutMs ?? DEFAULT_TIMEOUT_MS;
  const timer = setTimeout(() => signal.abort(new Error(`no response within ${timeoutMs} ms`)), timeoutMs);
  const stopListening = onAbort(stop, () => signal.abort());
  const tooLarge = new Error(`the response is larger than ${RESPONSE_BYTES_MAX} bytes`);
  const onReceived = (bytes: number) => {
    if (bytes > RESPONSE_BYTES_MAX) signal.abort(tooLarge);
  };
  try {
    const response = await request(http, { method: "GET", url, refusesRedirects: true, signal, onReceived });
    if (!isSuccess(response)) throw new Error(`the status is ${response.status}`);
    if (response.body.length > RESPONSE_BYTES_MAX) throw tooLarge;
    return parseList(decodeUtf8(response.body));
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    throw new SkeinError("disconnected", `cannot get the list of gateways from ${url}: ${reason}`, { cause });
  } finally {
    clearTimeout(timer);
    stopListening();
  }
}

function parseList(json: string): ListedGateway[] {
  const gateways = (JSON.parse(json) as { gateways?: unknown } | null)?.gateways;
  if (!Array.isArray(gateways)) throw new Error("the response is not a list of gateways");
  const text = (value: unknown) => (typeof value === "string" ? value : "");
  return (gateways as (Record<string, unknown> | null)[]).slice(0, GATEWAYS_MAX).map((gateway) => ({
    tcp: text(gateway?.tcp),
    websocket: text(gateway?.websocket),
    zone: text(gateway?.zone),
    healthy: gateway?.healthy === true,
  }));
}

/**
 * Tries `targets` in order, each when an earlier attempt has failed or after a head start, and resolves with the first
 * success. Aborts the signals of all other attempts. If all fail, rejects with the error of the first.
 */
export async function firstSuccess<Target, Result>(
  targets: Target[],
  attempt: (target: Target, signal: CancelSignal) => Promise<Result>,
  stop: CancelSignal,
): Promise<Result> {
  const running = new Map<Canceller, Promise<{ result: Result; winner: Canceller } | undefined>>();
  const errors: unknown[] = [];
  const start = (target: Target, position: number) => {
    const controller = new Canceller();
    const fail = (error: unknown) => {
      errors[position] = error;
      running.delete(controller);
      return undefined;
    };
    const succeed = (result: Result) => ({ result, winner: controller });
    running.set(controller, attempt(target, controller).then(succeed, fail));
  };
  const abortRunning = () => running.forEach((_, controller) => controller.abort());
  stop.addEventListener("abort", abortRunning);
  try {
    for (let next = 0; !stop.aborted && (next < targets.length || running.size > 0); next++) {
      if (next < targets.length) start(targets[next] as Target, next);
      const success = await raceFor(HEAD_START_MS, [...running.values()]);
      if (!success) continue;
      running.delete(success.winner);
      return success.result;
    }
    throw errors[0] instanceof Error ? errors[0] : new SkeinError("disconnected", "no gateway answered");
  } finally {
    stop.removeEventListener("abort", abortRunning);
    abortRunning();
  }
}

/** Like `Promise.race`, but resolves with `undefined` after a delay. */
async function raceFor<T>(delayMs: number, promises: Promise<T>[]): Promise<T | undefined> {
  let timer: ReturnType<typeof setTimeout> | undefined;
  const delay = new Promise<undefined>((resolve) => (timer = setTimeout(() => resolve(undefined), delayMs)));
  return Promise.race([...promises, delay]).finally(() => clearTimeout(timer));
}
