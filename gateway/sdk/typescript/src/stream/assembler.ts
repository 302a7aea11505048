// Joins the pieces of a stream, without I/O. They may be lost, repeated or out of order.
//
// Invariant: `text` only grows, and is always a prefix of what the writer has appended.

import { decodeUtf8, encodeUtf8 } from "../platform/utf8.js";

/** Beyond this, the oldest piece is dropped. The read that closes the gap is the most likely to cover that one. */
const HELD_PIECES_MAX = 64;

export class Assembler {
  text = "";
  #lengthBytes = 0;
  /** The pieces after a gap, by ascending offset. */
  #held: { offset: number; bytes: Uint8Array }[] = [];

  get hasGap(): boolean {
    return this.#held.length > 0;
  }

  /** Adds the text that starts at byte `offset`, and returns whether `text` has grown. */
  add(offset: number, text: string): boolean {
    const before = this.#lengthBytes;
    const pieces = [...this.#held, { offset, bytes: encodeUtf8(text) }].sort((a, b) => a.offset - b.offset);
    for (const piece of pieces) {
      if (piece.offset <= this.#lengthBytes) this.#append(piece.bytes.subarray(this.#lengthBytes - piece.offset));
    }
    this.#held = pieces.filter((piece) => piece.offset > this.#lengthBytes).slice(-HELD_PIECES_MAX);
    return this.#lengthBytes > before;
  }

  #append(bytes: Uint8Array): void {
    this.text += decodeUtf8(bytes);
    this.#lengthBytes += bytes.length;
  }
}
