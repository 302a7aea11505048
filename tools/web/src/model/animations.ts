// Removes the metadata of GIF, PNG and WebP animations, of which a canvas would keep only the first frame.
//
// Invariant: only blocks of the kinds that draw the picture are copied.

import { readNumber, readTag } from "./bytes.ts";

type Bytes = Uint8Array<ArrayBuffer>;

const PNG_CHUNKS = /^(IHDR|PLTE|tRNS|gAMA|cHRM|sRGB|iCCP|cICP|acTL|fcTL|IDAT|fdAT|IEND)$/;
const WEBP_CHUNKS = /^(VP8X|ICCP|ANIM|ANMF)$/;
const WEBP_METADATA_FLAGS = 0b1100;
const Gif = { EXTENSION: 0x21, IMAGE: 0x2c, END: 0x3b, FRAME_CONTROL: 0xf9 } as const;

/** Returns the parts of the new file, or undefined if this one is damaged or no animation. Every GIF counts as one. */
export function stripAnimation(bytes: Bytes, type: string): Bytes[] | undefined {
  if (type === "image/gif") return stripGif(bytes);
  return type === "image/png" ? stripPng(bytes) : stripWebp(bytes);
}

function stripGif(bytes: Bytes): Bytes[] | undefined {
  const measurePalette = (flags = 0) => (flags & 0x80 ? 6 << (flags & 7) : 0);
  let end = 13 + measurePalette(bytes[10]);
  const parts = [bytes.subarray(0, end)];
  while (bytes[end] === Gif.IMAGE || bytes[end] === Gif.EXTENSION) {
    const start = end;
    const isImage = bytes[start] === Gif.IMAGE;
    end += isImage ? 11 + measurePalette(bytes[start + 9]) : 2;
    // Each piece of a block starts with its length, and an empty piece is the last.
    while (bytes[end]) end += 1 + bytes[end]!;
    end++;
    const isLoopCount = readTag(bytes, start + 3, 11) === "NETSCAPE2.0";
    if (isImage || isLoopCount || bytes[start + 1] === Gif.FRAME_CONTROL) parts.push(bytes.subarray(start, end));
  }
  return bytes[end] === Gif.END ? [...parts, Uint8Array.of(Gif.END)] : undefined;
}

function stripPng(bytes: Bytes): Bytes[] | undefined {
  const parts = [bytes.subarray(0, 8)];
  let isAnimated = false;
  for (let start = 8, end; start + 12 <= bytes.length; start = end) {
    const type = readTag(bytes, start + 4, 4);
    end = start + 12 + readNumber(bytes, start, 4);
    isAnimated ||= type === "acTL";
    if (PNG_CHUNKS.test(type)) parts.push(bytes.subarray(start, end));
    if (type === "IEND") return isAnimated ? parts : undefined;
  }
  return undefined;
}

function stripWebp(bytes: Bytes): Bytes[] | undefined {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const chunks: Bytes[] = [];
  for (let start = 12, end; start + 8 <= bytes.length; start = end) {
    const size = view.getUint32(start + 4, true);
    end = start + 8 + size + (size % 2);
    if (end > bytes.length) return undefined;
    if (WEBP_CHUNKS.test(readTag(bytes, start, 4))) chunks.push(bytes.slice(start, end));
  }
  if (!chunks.some((chunk) => readTag(chunk, 0, 4) === "ANIM")) return undefined;
  // An animation's first chunk is VP8X, whose first byte says which other chunks there are.
  chunks[0]![8]! &= ~WEBP_METADATA_FLAGS;
  const header = bytes.slice(0, 12);
  const size = chunks.reduce((sum, chunk) => sum + chunk.length, "WEBP".length);
  new DataView(header.buffer).setUint32(4, size, true);
  return [header, ...chunks];
}
