// The loader of the WebAssembly module that end-to-end encryption needs.

import { Alarm } from "../timing.js";
import type { KeysLoader } from "./encryption.js";

/** Received messages wait for the module, so a download that is silent for this long fails. The next use repeats it. */
const SILENCE_MS_MAX = 30_000;

let loading: Promise<unknown> | undefined;

/**
 * Returns the `encryption` option of `Session.open`. Nothing is loaded until a session needs it.
 *
 * `source` is the URL or the content of `skein-client/keys.wasm`. Node, Vite and webpack need none. A page's content
 * security policy must allow `'wasm-unsafe-eval'`.
 */
export function loadKeys(source?: string | URL | Uint8Array<ArrayBuffer>): KeysLoader {
  return () =>
    (loading ??= load(source ?? new URL("../../wasm/keys_bg.wasm", import.meta.url)).catch((error: unknown) => {
      loading = undefined;
      throw error;
    }));
}

async function load(source: string | URL | Uint8Array<ArrayBuffer>): Promise<unknown> {
  const [module, bytes] = await Promise.all([import("../../wasm/keys.js"), read(source)]);
  await module.default({ module_or_path: bytes });
  return module;
}

async function read(source: string | URL | Uint8Array<ArrayBuffer>): Promise<Uint8Array | ArrayBuffer> {
  if (source instanceof Uint8Array) return source;
  if (String(source).startsWith("file:")) return process.getBuiltinModule("node:fs/promises").readFile(new URL(source));
  return download(String(source));
}

async function download(url: string): Promise<ArrayBuffer> {
  const request = new AbortController();
  const silence = new Alarm(() => request.abort(new Error(`${url} sent nothing for ${SILENCE_MS_MAX} ms`)));
  const progress = new TransformStream<Uint8Array, Uint8Array>({
    transform(bytes, output) {
      silence.set(SILENCE_MS_MAX);
      output.enqueue(bytes);
    },
  });
  silence.set(SILENCE_MS_MAX);
  try {
    const response = await fetch(url, { signal: request.signal });
    if (!response.ok) throw new Error(`${url} answered ${response.status}`);
    return await new Response(response.body?.pipeThrough(progress)).arrayBuffer();
  } finally {
    silence.set();
  }
}
