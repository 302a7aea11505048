// What the client needs from its runtime besides the language and timers, and where it finds that by default.
//
// Invariant: outside this directory, `websocket/` and the stores, no code needs a global that React Native or a WeChat
// mini program lacks. The conformance driver runs without those globals.

import { findWebSocket } from "#websocket";
import { checkOptional, checkType } from "../arguments.js";
import type { CancelSignal } from "./cancel.js";
import { standardHttp } from "./http.js";

/** Replacements for the runtime's own WebSocket, HTTP client and random numbers. */
export interface PlatformOptions {
  /** Starts to open a binary WebSocket. Default: `WebSocket`, or the package `ws` in Node. */
  openSocket?: ((url: string, listener: SocketListener) => Socket) | undefined;
  /** Makes one request, for files and IPConf. Rejects if no response arrives. Default: `fetch` and `XMLHttpRequest`. */
  http?: ((request: HttpRequest) => Promise<HttpResponse>) | undefined;
  /** Returns random bytes for ids, which must be unique but are not secret. Default: `crypto.getRandomValues`. */
  randomBytes?: ((length: number) => Uint8Array) | undefined;
}

export interface Socket {
  /** Sends one binary message. Called only after `opened`. */
  send(bytes: ArrayBuffer): void;
  close(): void;
}

export interface SocketListener {
  opened(): void;
  /** A binary message has arrived. The client keeps the buffer. */
  received(bytes: ArrayBuffer): void;
  /** A part of a message has arrived. Call it if the runtime reveals this: it tells a slow link from a dead one. */
  progressed(): void;
  /** The socket has closed or failed. Further calls are ignored. */
  closed(reason?: string): void;
}

export interface HttpRequest {
  method: "GET" | "HEAD" | "PUT";
  url: string;
  /** Without `content-length`. */
  headers: Record<string, string>;
  /** A `Blob` only if the app has passed one to `upload`. */
  body?: Uint8Array<ArrayBuffer> | Blob | undefined;
  /** Set if a redirect should fail the request. */
  refusesRedirects?: boolean | undefined;
  /** Aborts when the response is no longer wanted. */
  signal: CancelSignal;
  /** Takes the number of bytes of the body that have been sent so far, if the runtime reveals it. */
  onSent(bytes: number): void;
  /** The same for the response's body. */
  onReceived(bytes: number): void;
}

export interface HttpResponse {
  status: number;
  headers: Record<string, string>;
  body: Uint8Array<ArrayBuffer>;
}

export type OpenSocket = NonNullable<PlatformOptions["openSocket"]>;
export type Http = NonNullable<PlatformOptions["http"]>;
export type RandomBytes = NonNullable<PlatformOptions["randomBytes"]>;

export interface Platform {
  openSocket: OpenSocket;
  http: Http;
  randomBytes: RandomBytes;
}

/** Fills in the defaults. Fails if the runtime lacks a socket or random numbers; an app may never need HTTP. */
export function resolvePlatform(options: PlatformOptions): Platform {
  checkType(options, "object", "`options`");
  checkOptional(options, { openSocket: "function", randomBytes: "function" });
  const openSocket = options.openSocket ?? findWebSocket();
  if (!openSocket) throw new TypeError("this runtime has no WebSocket: pass the option `openSocket`");
  const randomBytes = options.randomBytes ?? standardRandomBytes;
  const sample: unknown = randomBytes(16);
  if (!(sample instanceof Uint8Array) || sample.length !== 16) {
    throw new TypeError("`randomBytes(length)` must return a Uint8Array of that length");
  }
  return { openSocket, http: resolveHttp(options), randomBytes };
}

export function resolveHttp(options: PlatformOptions): Http {
  checkOptional(options, { http: "function" });
  return options.http ?? standardHttp;
}

export function standardRandomBytes(length: number): Uint8Array {
  if (typeof crypto === "undefined") throw new TypeError("this runtime has no `crypto`: pass the option `randomBytes`");
  return crypto.getRandomValues(new Uint8Array(length));
}
