// UTF-8, also where `TextEncoder` or `TextDecoder` is missing.
//
// Invariant: this module is loaded before the generated code, which decodes strings while it loads.

import { configureTextEncoding } from "@bufbuild/protobuf/wire";

const encoder = typeof TextEncoder === "undefined" ? undefined : new TextEncoder();
const decoder = typeof TextDecoder === "undefined" ? undefined : new TextDecoder("utf-8", { ignoreBOM: true });

/** With the flag `u`, the halves of a pair do not match. */
const LONE_SURROGATES = /[\ud800-\udfff]/gu;
/** The percent-encoded bytes of one character, as far as the first byte tells, or else one byte. */
const CHARACTERS = /%[cd].%[89ab].|%e.(%[89ab].){1,2}|%f.(%[89ab].){1,3}|%../g;

if (!encoder || !decoder) {
  // eslint-disable-next-line @typescript-eslint/no-deprecated -- Its replacement would add globals to the app.
  configureTextEncoding({
    encodeUtf8,
    decodeUtf8: (bytes, isStrict) => (isStrict ? decodeURIComponent(toPercent(bytes)) : decodeUtf8(bytes)),
    checkUtf8: (text) => text.search(LONE_SURROGATES) < 0,
  });
}

export function encodeUtf8(text: string): Uint8Array<ArrayBuffer> {
  return encoder ? encoder.encode(text) : encodeWithoutEncoder(text);
}

/** Invalid bytes become U+FFFD. */
export function decodeUtf8(bytes: Uint8Array): string {
  return decoder ? decoder.decode(bytes) : decodeWithoutDecoder(bytes);
}

export function encodeWithoutEncoder(text: string): Uint8Array<ArrayBuffer> {
  const bytes = encodeURIComponent(text.replace(LONE_SURROGATES, "\ufffd")).match(/%..|./g) ?? [];
  return Uint8Array.from(bytes, (byte) => (byte.length === 1 ? byte.charCodeAt(0) : parseInt(byte.slice(1), 16)));
}

export function decodeWithoutDecoder(bytes: Uint8Array): string {
  const encoded = toPercent(bytes);
  return tryDecode(encoded) ?? encoded.replace(CHARACTERS, (character) => tryDecode(character) ?? "\ufffd");
}

function toPercent(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => `%${byte.toString(16).padStart(2, "0")}`).join("");
}

function tryDecode(encoded: string): string | undefined {
  try {
    return decodeURIComponent(encoded);
  } catch {
    return undefined;
  }
}
