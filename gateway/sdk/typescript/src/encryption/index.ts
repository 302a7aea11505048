// The loader of the WebAssembly module that end-to-end encryption needs.

import type { KeysLoader } from "./encryption.js";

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
  const response = await fetch(source);
  if (!response.ok) throw new Error(`${String(source)} answered ${response.status}`);
  return response.arrayBuffer();
}
