// Removes from a picture or a video the metadata that says where it was taken, as the Rust library does.
//
// Invariants: a picture keeps its size, its image and its other Exif fields, such as the orientation. Pictures and videos
// are recognized by their content. Any other file is left as it is, even if it embeds one of them.

import { blankMetadata } from "./boxes.js";
import { type Content, readBytes, readTag, toBytes } from "./content.js";

/** The number of bytes by which a picture is recognized. */
const SIGNATURE_BYTES = 12;

/** JPEG, PNG, TIFF and most raw photos, GIF, JPEG XL, WebP, and the brands of HEIF, AVIF and Canon's raw photos. */
const PICTURE =
  /^(\xff\xd8\xff|\x89PNG|II\*\0|MM\0\*|GIF8|\0{3}\fJXL |RIFF.{4}WEBP|.{4}ftyp(hei[cxms]|hevc|m[is]f1|avi[fs]|crx ))/s;
/** Music and audio books, whose cover can be a video track. */
const AUDIO = /^.{4}ftypM4[ABP]/s;
/** The PNG chunks that hold metadata in an encoded form. */
// eslint-disable-next-line no-control-regex -- The byte 1 marks compressed text.
const ENCODED_CHUNK = /^(tEXt|zTXt|iTXt)(Raw profile|XML:com.adobe.xmp\0\x01|exif:GPS)/;
/** The Exif tag that points to the directory of GPS fields. */
const GPS_TAG = 0x8825;
const ENTRY_BYTES = 12;
/** The size of one value, for each Exif type. */
const TYPE_BYTES = [1, 1, 1, 2, 4, 8, 1, 1, 2, 4, 8, 4, 8];
/** The IPTC fields of record 2 that name a place. */
const IPTC_PLACES = [26, 27, 90, 92, 95, 100, 101];
/** These bound the work for a file that is made of signatures. */
const BLOCKS_MAX = 256;
const ENTRIES_MAX = 512;
const VALUE_BYTES_MAX = 1024;
const SPACE = 0x20;

export async function removeLocation(file: Content): Promise<Content> {
  const signature = readTag(await readBytes(file, 0, SIGNATURE_BYTES));
  if (PICTURE.test(signature)) return withoutLocation(await readBytes(file));
  if (AUDIO.test(signature)) return file;
  const blanked = await blankMetadata(file);
  return blanked.hasVideoTrack ? blanked.file : file;
}

/** Returns a copy of the picture without its location. */
export function withoutLocation(picture: Uint8Array): Uint8Array<ArrayBuffer> {
  const copy = new Uint8Array(picture);
  for (const at of findAll(picture, "II*\0")) blankGps(copy.subarray(at), true);
  for (const at of findAll(picture, "MM\0*")) blankGps(copy.subarray(at), false);
  for (const at of findAll(picture, "<rdf:RDF")) blankXmp(copy.subarray(at));
  for (const at of findAll(picture, "8BIM\x04\x04\0\0")) blankIptc(copy.subarray(at + 12));
  // A motion photo ends with a video, whose atom has a 16-bit length and a language before the coordinates.
  for (const at of findAll(picture, "\xa9xyz\0")) blankCoordinates(copy.subarray(at + 8));
  if (readTag(picture, 0, 4) === "\x89PNG") repairPng(picture, copy);
  return copy;
}

/** Leaves an empty GPS directory in an Exif block. Does nothing if its signature was a chance match. */
function blankGps(exif: Uint8Array, isLittleEndian: boolean): void {
  const read = (at: number, length: number) => numberAt(exif, at, length, isLittleEndian);
  const entriesOf = (directory: number) =>
    Array.from({ length: Math.min(read(directory, 2), ENTRIES_MAX) }, (_, n) => directory + 2 + n * ENTRY_BYTES);
  const pointer = entriesOf(read(4, 4)).find((entry) => read(entry, 2) === GPS_TAG && read(entry + 4, 4) === 1);
  if (pointer === undefined) return;
  const directory = read(pointer + 8, 4);
  for (const entry of entriesOf(directory)) {
    const [length, value] = [read(entry + 4, 4) * (TYPE_BYTES[read(entry + 2, 2)] ?? 1), read(entry + 8, 4)];
    // A value of up to four bytes is in its entry.
    if (length > 4) exif.fill(0, value, value + Math.min(length, VALUE_BYTES_MAX));
    exif.fill(0, entry, entry + ENTRY_BYTES);
  }
  exif.fill(0, directory, directory + 2);
}

/** Overwrites XMP data with spaces if it names a place. The byte 0xFF begins a JPEG's next segment. */
function blankXmp(rest: Uint8Array): void {
  const [closing, next] = ["</rdf:RDF>", rest.indexOf(0xff)];
  const [end] = findAll(next < 0 ? rest : rest.subarray(0, next), closing);
  if (end === undefined) return;
  const names = (word: string) => findAll(rest.subarray(0, end), word).length > 0;
  if (["GPS", "Gps", "Location", "City"].some(names)) rest.fill(SPACE, 0, end + closing.length);
}

/** A field is the byte 0x1C, two bytes of type, a 16-bit length and a value. */
function blankIptc(fields: Uint8Array): void {
  for (let at = 0, count = 0; fields[at] === 0x1c && count < ENTRIES_MAX; count++) {
    const end = at + 5 + numberAt(fields, at + 3, 2);
    if (fields[at + 1] === 2 && IPTC_PLACES.includes(numberAt(fields, at + 2, 1))) fields.fill(SPACE, at + 5, end);
    at = end;
  }
}

function blankCoordinates(rest: Uint8Array): void {
  const coordinates = /^[\d+./-]*/.exec(readTag(rest, 0, VALUE_BYTES_MAX))?.[0] ?? "";
  rest.set(toBytes(coordinates.replace(/\d/g, "0")));
}

/** Turns the chunks with encoded metadata into empty private ones, and corrects the checksum of each changed chunk. */
function repairPng(original: Uint8Array, blanked: Uint8Array): void {
  const view = new DataView(blanked.buffer);
  for (let at = 8, end; (end = at + 8 + numberAt(original, at, 4)) + 4 <= original.length; at = end + 4) {
    const [before, body] = [original.subarray(at + 4, end), blanked.subarray(at + 4, end)];
    if (ENCODED_CHUNK.test(readTag(body, 0, 32))) body.fill(0).set(toBytes("voId"));
    if (body.some((byte, index) => byte !== before[index])) view.setUint32(end, crc32(body));
  }
}

function crc32(bytes: Uint8Array): number {
  let crc = ~0;
  for (const byte of bytes) {
    crc ^= byte;
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0xedb88320 : 0);
  }
  return ~crc >>> 0;
}

function findAll(bytes: Uint8Array, text: string): number[] {
  const [wanted, first, found] = [toBytes(text), text.charCodeAt(0), [] as number[]];
  for (let at = bytes.indexOf(first); at >= 0 && found.length < BLOCKS_MAX; at = bytes.indexOf(first, at + 1)) {
    if (wanted.every((byte, index) => bytes[at + index] === byte)) found.push(at);
  }
  return found;
}

/** Returns 0 beyond the end. */
function numberAt(bytes: Uint8Array, at: number, length: number, isLittleEndian = false): number {
  const digits = at + length <= bytes.length ? [...bytes.subarray(at, at + length)] : [];
  return (isLittleEndian ? digits.reverse() : digits).reduce((sum, byte) => sum * 256 + byte, 0);
}
