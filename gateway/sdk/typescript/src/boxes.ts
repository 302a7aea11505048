// Overwrites the metadata of MP4, QuickTime and HEIF files, which are trees of boxes (ISO/IEC 14496-12).
// `video.rs` of the Rust library does the same for videos.
//
//     size: u32 | type: 4 characters | size: u64, if the first is 1 | content
//
// Invariant: no byte moves, so the offsets of the pictures and the sound stay right, and neither is ever read.

import { type Content, readBytes, readNumber, readTag, sizeOf, toBytes } from "./content.js";

/** Each box costs a read. A video in fragments has a few for each second. */
const BOXES_MAX = 50_000;
/** The limit for one box that is read or overwritten. */
const BOX_BYTES_MAX = 64_000_000;

/** These boxes hold no metadata, or are looked into. Cameras put their own beside them, such as a whole second video. */
const FILE_BOXES = /^(ftyp|styp|mdat|moov|moof|mfra|sidx|ssix)$/;
/** Tags and XMP; a dashboard camera's index of positions; and unused space, in which editors leave old tags. */
const METADATA_BOXES = /^(udta|meta|uuid|gps |free|skip)$/;
const HARMLESS_TRACKS = /^(vide|auxv|pict|soun|tmcd)$/;

/** HEIF keeps the orientation in boxes, so a photo needs nothing of its Exif data. */
const EMPTY_EXIF = "\0\0\0\x06Exif\0\0MM\0*\0\0\0\x08\0\0\0\0\0\0";
const EMPTY_XMP = '<x:xmpmeta xmlns:x="adobe:ns:meta/"/>';

/** The result of `blankMetadata`. */
export interface Blanked {
  file: Content;
  hasVideoTrack: boolean;
  /** False if the file may still have a location: it is in another format, is damaged, or has a track of data. */
  isClean: boolean;
}

interface Range {
  start: number;
  end: number;
}

/** `start` is that of the content. */
interface Box extends Range {
  type: string;
  headerStart: number;
}

/** The range gets the ASCII text, and then the filler. */
interface Patch extends Range {
  text?: string;
  filler?: number;
}

/**
 * Overwrites the metadata of an MP4 or QuickTime file, or with `isHeif` of a HEIC or AVIF photo. Returns a file of another
 * format unchanged. An upload does this to a video by itself, so call it only to learn whether a location may remain.
 */
export async function blankMetadata(file: Content, isHeif = false): Promise<Blanked> {
  const scan = new Scan(file);
  const isClean = await scan.run(isHeif).catch(() => false);
  return { file: applyPatches(file, scan.patches), hasVideoTrack: scan.hasVideoTrack, isClean };
}

class Scan {
  /** They are valid even if the scan fails later. */
  readonly patches: Patch[] = [];
  hasVideoTrack = false;
  private boxCount = 0;

  constructor(private readonly file: Content) {}

  /** Returns true if the patches leave no known place for a location. */
  async run(isHeif: boolean): Promise<boolean> {
    // A QuickTime file need not start with `ftyp`.
    if (!/^(ftyp|moov|mdat|wide)$/.test(readTag(await readBytes(this.file, 4, 8)))) return false;
    let isClean = true;
    for await (const box of this.walk({ start: 0, end: sizeOf(this.file) })) {
      if (box.type === "moov") isClean = (await this.scanMovie(box)) && isClean;
      else if (box.type === "meta" && isHeif) await this.scanItems(box);
      else if (!FILE_BOXES.test(box.type)) this.blank(box);
    }
    return isClean;
  }

  private async scanMovie(parent: Box): Promise<boolean> {
    let isClean = true;
    for await (const box of this.walk(parent)) {
      if (METADATA_BOXES.test(box.type)) this.blank(box);
      else if (box.type === "trak" || box.type === "mdia") isClean = (await this.scanMovie(box)) && isClean;
      else if (box.type === "hdlr") isClean = (await this.scanHandler(parent, box)) && isClean;
      // The positions themselves are among the frames.
      if (box.type === "gps ") isClean = false;
    }
    return isClean;
  }

  /** Action cameras and drones record their route in a track. An iPhone's tracks of data (`mebx`) name their content. */
  private async scanHandler(media: Box, handler: Box): Promise<boolean> {
    const type = readTag(await this.read(handler), 8, 4);
    this.hasVideoTrack ||= type === "vide";
    if (HARMLESS_TRACKS.test(type)) return true;
    const formats = readTag(await this.read(await this.find(media, "minf", "stbl", "stsd")));
    return formats.startsWith("mebx", 12) && !/location/i.test(formats);
  }

  /** A HEIF file's Exif and XMP data are items, like its pictures. `iinf` has their types, and `iloc` their places. */
  private async scanItems(meta: Box): Promise<void> {
    const content = { start: meta.start + 4, end: meta.end };
    const replacements = await this.listReplacements(await this.find(content, "iinf"));
    for (const { id, method, extents } of parseLocations(await this.read(await this.find(content, "iloc")))) {
      const replacement = replacements.get(id);
      if (!replacement) continue;
      if (method > 1) throw new RangeError("an item is a part of another");
      const origin = method === 0 ? 0 : (await this.find(content, "idat")).start;
      let written = 0;
      for (const { start, end } of extents) {
        this.addPatch({
          ...replacement,
          start: origin + start,
          end: origin + end,
          text: replacement.text.slice(written),
        });
        written += end - start;
      }
    }
  }

  /** Returns the new content of each item that is metadata, by its id. */
  private async listReplacements(list: Box): Promise<Map<number, { text: string; filler?: number }>> {
    const replacements = new Map<number, { text: string; filler?: number }>();
    const [version] = await this.read(list);
    for await (const box of this.walk({ start: list.start + (version === 0 ? 6 : 8), end: list.end })) {
      const entry = await this.read(box);
      const idSize = entry[0] === 3 ? 4 : 2;
      const [id, description] = [readNumber(entry, 4, idSize), readTag(entry, 6 + idSize)];
      if (description.startsWith("Exif")) replacements.set(id, { text: EMPTY_EXIF });
      else if (/^mime.*xml/s.test(description)) replacements.set(id, { text: EMPTY_XMP, filler: 0x20 });
    }
    return replacements;
  }

  /** Turns a box into unused space. */
  private blank({ headerStart, start, end }: Box): void {
    if (start < end) this.addPatch({ start, end });
    this.addPatch({ start: headerStart + 4, end: headerStart + 8, text: "free" });
  }

  private addPatch(patch: Patch): void {
    const size = patch.end - patch.start;
    if (size === 0 || size > BOX_BYTES_MAX || patch.end > sizeOf(this.file))
      throw new RangeError("bad range of metadata");
    this.patches.push(patch);
  }

  private async find(parent: Range, type: string, ...below: string[]): Promise<Box> {
    for await (const box of this.walk(parent)) {
      if (box.type === type) return below[0] ? this.find(box, below[0], ...below.slice(1)) : box;
    }
    throw new RangeError(`no ${type} box`);
  }

  private async *walk(parent: Range): AsyncGenerator<Box> {
    // QuickTime may end a list of boxes with four zeros.
    for (let headerStart = parent.start, end; headerStart + 8 <= parent.end; headerStart = end) {
      const header = await readBytes(this.file, headerStart, headerStart + 16);
      const size = readNumber(header, 0, 4);
      const start = headerStart + (size === 1 ? 16 : 8);
      end = size === 0 ? parent.end : headerStart + (size === 1 ? readNumber(header, 8, 8) : size);
      if (end < start || end > parent.end || ++this.boxCount > BOXES_MAX) throw new RangeError("bad or too many boxes");
      yield { type: readTag(header, 4, 4), headerStart, start, end };
    }
  }

  private async read({ start, end }: Range): Promise<Uint8Array> {
    if (end - start > BOX_BYTES_MAX) throw new RangeError("a box is too large");
    return readBytes(this.file, start, end);
  }
}

/** Parses the content of an `iloc` box. Offsets count from the file's start for method 0, and from `idat` for 1. */
function* parseLocations(bytes: Uint8Array): Generator<{ id: number; method: number; extents: Range[] }> {
  const version = readNumber(bytes, 0, 1);
  const sizes = readNumber(bytes, 4, 2);
  const [offsetSize, lengthSize, baseSize] = [sizes >> 12, (sizes >> 8) & 15, (sizes >> 4) & 15];
  const [indexSize, methodSize, idSize] = [version > 0 ? sizes & 15 : 0, version > 0 ? 2 : 0, version > 1 ? 4 : 2];
  if (lengthSize === 0) throw new RangeError("the items have no lengths");
  let position = 6;
  const take = (size: number) => readNumber(bytes, (position += size) - size, size);
  for (let count = take(idSize); count > 0; count--) {
    const [id, method, otherFile, base] = [take(idSize), take(methodSize) & 15, take(2), take(baseSize)];
    const extents = Array.from({ length: take(2) }, () => {
      take(indexSize);
      const start = base + take(offsetSize);
      return { start, end: start + take(lengthSize) };
    });
    if (otherFile === 0) yield { id, method, extents };
  }
}

/** A `Blob` is made of slices, so that a long video is not read. */
function applyPatches(file: Content, patches: Patch[]): Content {
  if (patches.length === 0) return file;
  if (file instanceof Uint8Array) {
    // The `slice` of a `Buffer` makes no copy.
    const copy = new Uint8Array(file);
    for (const patch of patches) copy.set(bytesOfPatch(patch), patch.start);
    return copy;
  }
  const parts: BlobPart[] = [];
  let position = 0;
  for (const patch of [...patches].sort((a, b) => a.start - b.start)) {
    if (patch.end <= position) continue;
    parts.push(file.slice(position, patch.start), bytesOfPatch(patch).subarray(Math.max(0, position - patch.start)));
    position = patch.end;
  }
  return new Blob([...parts, file.slice(position)], { type: file.type });
}

function bytesOfPatch({ start, end, text = "", filler = 0 }: Patch): Uint8Array<ArrayBuffer> {
  const bytes = new Uint8Array(end - start).fill(filler);
  bytes.set(toBytes(text.slice(0, bytes.length)));
  return bytes;
}
