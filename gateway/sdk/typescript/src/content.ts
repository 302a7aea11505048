// Reads the bytes, tags and numbers of files.

export type Content = Blob | Uint8Array<ArrayBuffer>;

export const sizeOf = (file: Content): number => (file instanceof Uint8Array ? file.length : file.size);

export async function readBytes(file: Content, start = 0, end = sizeOf(file)): Promise<Uint8Array> {
  if (file instanceof Uint8Array) return file.subarray(start, end);
  return new Uint8Array(await file.slice(start, end).arrayBuffer());
}

/** Returns one character for each byte. */
export function readTag(bytes: Uint8Array, start = 0, length = bytes.length): string {
  return bytes.subarray(start, start + length).reduce((text, byte) => text + String.fromCharCode(byte), "");
}

/** Reads a big-endian number. Throws if the bytes end before it does. */
export function readNumber(bytes: Uint8Array, start: number, length: number): number {
  if (start + length > bytes.length) throw new RangeError("the file ends inside a number");
  return bytes.subarray(start, start + length).reduce((number, byte) => number * 256 + byte, 0);
}

export const toBytes = (text: string): number[] => Array.from(text, (letter) => letter.charCodeAt(0));
