// A runtime as bare as React Native's and WeChat's, and the options that an app passes there.

import { randomFillSync } from "node:crypto";
import { request as httpRequest } from "node:http";
import { buffer } from "node:stream/consumers";
import type { PlatformOptions } from "skein-client";
import WebSocket from "ws";

const MISSING_GLOBALS = `
  WebSocket fetch Headers Request Response XMLHttpRequest FormData Blob File URL URLSearchParams TextEncoder TextDecoder
  ReadableStream WritableStream TransformStream AbortController AbortSignal EventTarget Event DOMException
  BroadcastChannel MessageChannel crypto performance navigator structuredClone queueMicrotask atob btoa Intl WebAssembly`;

/** Call it before the SDK is loaded. */
export function removeGlobals(): void {
  for (const name of MISSING_GLOBALS.trim().split(/\s+/)) {
    if (!Reflect.deleteProperty(globalThis, name)) throw new Error(`cannot remove ${name}`);
  }
}

/** Like those runtimes, it shows only whole messages and responses, and cannot cancel a request. */
export const barePlatform = {
  openSocket(url, listener) {
    const socket = new WebSocket(url);
    socket.binaryType = "arraybuffer";
    socket.on("open", () => listener.opened());
    socket.on("message", (bytes) => listener.received(bytes as ArrayBuffer));
    socket.on("error", (error) => listener.closed(error.message));
    socket.on("close", () => listener.closed());
    return { send: (bytes) => socket.send(new Uint8Array(bytes)), close: () => socket.terminate() };
  },
  http: ({ url, method, headers, body }) =>
    new Promise((resolve, reject) => {
      const request = httpRequest(url, { method, headers }, (response) => {
        const head = { status: response.statusCode ?? 0, headers: response.headers as Record<string, string> };
        buffer(response).then((bytes) => resolve({ ...head, body: new Uint8Array(bytes) }), reject);
      });
      request.on("error", reject).end(body && new Uint8Array((body as Uint8Array).buffer));
    }),
  randomBytes: (length) => randomFillSync(new Uint8Array(length)),
} satisfies PlatformOptions;
