// Decrypts the files of a reported message, with the web client's module.

import { offerDownload } from "../download.ts";
import { serverUrl } from "./api.ts";
import type { DisclosedFile } from "./replies.ts";

interface Cipher {
  decryptFile(secret: Uint8Array, sealed: Uint8Array): Uint8Array<ArrayBuffer>;
}

export async function saveDecrypted({ secret, name }: DisclosedFile, url: string): Promise<void> {
  const { loadKeys } = (await import(serverUrl("/keys.js"))) as typeof import("../lazy/keys.ts");
  const [cipher, response] = await Promise.all([loadKeys(serverUrl("/keys.wasm"))(), fetch(url)]);
  if (!response.ok) throw new Error(`The file's download answered ${response.status}.`);
  const key = Uint8Array.from(atob(secret), (character) => character.charCodeAt(0));
  const file = (cipher as Cipher).decryptFile(key, new Uint8Array(await response.arrayBuffer()));
  offerDownload(new Blob([file]), name);
}
