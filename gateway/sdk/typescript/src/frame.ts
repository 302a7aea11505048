// Frames, as a byte stream that WebSocket messages may split anywhere. All integers are little-endian.
//
//     0            4         5       6           8            12
//     | length u32 | version | flags | operation | request id | body ...

import { concatBytes } from "./bytes.js";
import { SkeinError } from "./error.js";

export const VERSION = 1;
export const HEADER_BYTES = 12;
export const Flags = { Reply: 1, Error: 2, Push: 4 } as const;

const LENGTH_BYTES = 4;
/** The largest frame that a server may send. */
const FRAME_BYTES_MAX = 1 << 20;

export interface Frame {
  flags: number;
  operation: number;
  requestId: number;
  body: Uint8Array;
}

export function encodeFrame({ flags, operation, requestId, body }: Frame): Uint8Array<ArrayBuffer> {
  const bytes = new Uint8Array(HEADER_BYTES + body.length);
  const header = new DataView(bytes.buffer);
  header.setUint32(0, bytes.length - LENGTH_BYTES, true);
  header.setUint8(4, VERSION);
  header.setUint8(5, flags);
  header.setUint16(6, operation, true);
  header.setUint32(8, requestId, true);
  bytes.set(body, HEADER_BYTES);
  return bytes;
}

/** Reassembles frames. Between calls it holds less than one frame. */
export class FrameReader {
  #unread: Uint8Array = new Uint8Array();

  /** Returns the frames that `chunk` completes. Throws if the stream is not made of frames. */
  read(chunk: Uint8Array): Frame[] {
    this.#unread = this.#unread.length === 0 ? chunk : concatBytes([this.#unread, chunk]);
    const frames = [];
    for (let frame; (frame = this.#takeFrame());) frames.push(frame);
    return frames;
  }

  #takeFrame(): Frame | undefined {
    const bytes = this.#unread;
    if (bytes.length < HEADER_BYTES) return undefined;
    const header = new DataView(bytes.buffer, bytes.byteOffset, HEADER_BYTES);
    const size = LENGTH_BYTES + header.getUint32(0, true);
    const version = header.getUint8(4);
    if (size < HEADER_BYTES || size > FRAME_BYTES_MAX || version !== VERSION) {
      throw new SkeinError("bad_frame", `the server sent a frame of ${size} bytes with version ${version}`);
    }
    if (bytes.length < size) return undefined;
    this.#unread = bytes.subarray(size);
    return {
      flags: header.getUint8(5),
      operation: header.getUint16(6, true),
      requestId: header.getUint32(8, true),
      body: bytes.subarray(HEADER_BYTES, size),
    };
  }
}
