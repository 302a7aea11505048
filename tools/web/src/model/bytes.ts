// Reads the tags and numbers of file formats.

/** Returns one character for each byte. */
export function readTag(bytes: Uint8Array, start = 0, length = bytes.length): string {
  return new TextDecoder("latin1").decode(bytes.subarray(start, start + length));
}

/** Reads a big-endian number. Throws if the bytes end before it does. */
export function readNumber(bytes: Uint8Array, start: number, length: number): number {
  if (start + length > bytes.length) throw new RangeError("the file ends inside a number");
  return bytes.subarray(start, start + length).reduce((number, byte) => number * 256 + byte, 0);
}

export async function readBytes(file: Blob, start = 0, end = file.size): Promise<Uint8Array<ArrayBuffer>> {
  return new Uint8Array(await file.slice(start, end).arrayBuffer());
}
