// 16-byte ids: conversations, message ids and request ids.

import { bytesToHex, hexToBytes } from "@noble/hashes/utils.js";
import { standardRandomBytes } from "./platform/platform.js";

/** Formats an id as hexadecimal digits, as the HTTP API and the command line show it. */
export const toHex: (id: Uint8Array) => string = bytesToHex;

/** Parses the result of `toHex`. */
export const fromHex: (digits: string) => Uint8Array = hexToBytes;

/** Creates a UUIDv7. Pass `Session.now()`, because the server refuses ids that are ahead of its clock. */
export function uuid7(nowMs: number, randomBytes: (length: number) => Uint8Array = standardRandomBytes): Uint8Array {
  const id = new Uint8Array(randomBytes(16));
  const view = new DataView(id.buffer);
  view.setBigUint64(0, (BigInt(Math.floor(nowMs)) << 16n) | 0x7000n | BigInt(view.getUint16(6) & 0x0fff));
  view.setUint8(8, 0x80 | (view.getUint8(8) & 0x3f));
  return id;
}
