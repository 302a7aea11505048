// Decrypts a file of a reported message, as docs/protocol/encryption.md describes. The page's policy allows no WebAssembly, so
// this uses the browser's AES-GCM.

import { UserError } from "../errors.ts";

const KEY_BYTES = 32;
const SEALED_CHUNK_BYTES = 65_536 + 16;

/** `secret` is the key and then the ciphertext's hash, in base64. */
export async function decryptFile(secret: string, file: Blob): Promise<Blob> {
  if (!isSecureContext) throw new UserError("The browser decrypts only on a page that was loaded over HTTPS.");
  const [bytes, sealed] = [atob(secret), await file.arrayBuffer()];
  const hash = new Uint8Array(await crypto.subtle.digest("SHA-256", sealed));
  if (String.fromCharCode(...hash) !== bytes.slice(KEY_BYTES)) throw new UserError("This is not the reported file.");
  const raw = Uint8Array.from(bytes.slice(0, KEY_BYTES), (character) => character.charCodeAt(0));
  const key = await crypto.subtle.importKey("raw", raw, "AES-GCM", false, ["decrypt"]);
  const chunks = [];
  for (let start = 0; start < sealed.byteLength; start += SEALED_CHUNK_BYTES) {
    const [end, iv] = [start + SEALED_CHUNK_BYTES, new DataView(new ArrayBuffer(12))];
    iv.setUint32(7, chunks.length);
    iv.setUint8(11, end >= sealed.byteLength ? 1 : 0);
    chunks.push(await crypto.subtle.decrypt({ name: "AES-GCM", iv }, key, sealed.slice(start, end)));
  }
  return new Blob(chunks);
}
