// Downloads of pictures and files.
//
// A blob URL has this page's origin, so it carries only types that cannot be a page: a picture gets a raster type, a
// recording a plain audio or video type, and any other file is opaque. An uploaded HTML or SVG file therefore cannot
// run as a page of the app.

import type { ReadonlySignal } from "@preact/signals";
import type { DownloadOptions, Session, Store, TransferProgress } from "skein-client";
import { Cache } from "skein-client/view";
import { baseUrl } from "../base.ts";
import { hasCode, UserError } from "../errors.ts";
import { t } from "../i18n/index.ts";
import { offerDownload } from "../download.ts";
import { SavedPictures, type Origin } from "./saved-pictures.ts";
import { parseThumbnailType, type Shape } from "./thumbnails.ts";

const PICTURE_TYPES = ["image/png", "image/jpeg", "image/gif", "image/webp", "image/avif"];
/** A larger picture is shown as a file, so that nobody can make the app download it unasked. */
const PICTURE_BYTES_MAX = 20_000_000;
/** More than a full timeline and the avatars around it. */
const PICTURES_MAX = 500;
const PICTURES_BYTES_MAX = 256_000_000;
const AVATAR_PX = 256;

export interface FileInfo {
  name: string;
  type: string;
  size: number;
}

/** A file of a message, with its thumbnail if the sender added one. */
export interface Attached {
  id: bigint;
  thumbnail?: Shape & { id: bigint };
}

export class Media {
  private readonly saved: SavedPictures;
  private readonly infos: Cache<FileInfo>;
  /** Blob URLs, the least recently used first. */
  private readonly pictures = new Map<bigint, { url: Promise<string>; size: number }>();

  constructor(
    private readonly session: Session,
    store: Store,
    connection: ReadonlySignal<number | undefined>,
  ) {
    this.saved = new SavedPictures(session, store);
    this.infos = new Cache(store, "file", { connection, fetch: (id) => this.fetchInfo(BigInt(id)) });
  }

  info(media: bigint): FileInfo | undefined {
    return this.infos.get(String(media));
  }

  /** Pairs a message's files with their thumbnails. Undefined until the types that decide this are known. */
  listAttached(ids: bigint[]): Attached[] | undefined {
    const infos = ids.map((id) => this.info(id));
    if (infos.slice(1).includes(undefined)) return undefined;
    const attached: Attached[] = [];
    for (const [index, id] of ids.entries()) {
      const [shape, previous] = [parseThumbnailType(infos[index]?.type ?? ""), attached.at(-1)];
      if (shape && previous && !previous.thumbnail) previous.thumbnail = { id, ...shape };
      else attached.push({ id });
    }
    return attached;
  }

  /** Returns a URL for an `img` element. With an `origin`, the device keeps the picture. */
  loadPicture(media: bigint, size: number, origin?: Origin): Promise<string> {
    const picture = this.pictures.get(media) ?? { url: this.fetchPicture(media, origin), size };
    this.pictures.delete(media);
    this.pictures.set(media, picture);
    this.evictPictures();
    return picture.url;
  }

  /** Returns a URL for an `audio` or `video` element. The caller revokes it. */
  async loadRecording(media: bigint, options: Pick<DownloadOptions, "onProgress" | "signal">): Promise<string> {
    const blob = await this.session.download(media, { ...options, rewriteUrl });
    const type = findPlayer(blob) ? stripParameters(blob.type) : "application/octet-stream";
    return URL.createObjectURL(new Blob([blob], { type }));
  }

  /** Downloads a file and hands it to the browser to save. */
  async saveFile(media: bigint, name: string, onProgress?: (progress: TransferProgress) => void): Promise<void> {
    const blob = await this.session.download(media, { onProgress, rewriteUrl });
    offerDownload(blob, name);
  }

  /** Uploads the centre of a picture as a small square, and returns the value for an `avatar` field. */
  async uploadAvatar(file: File): Promise<string> {
    const picture = await createImageBitmap(file).catch(() => Promise.reject(new UserError(t().notAnImage)));
    const side = Math.min(picture.width, picture.height);
    const [left, top] = [(picture.width - side) / 2, (picture.height - side) / 2];
    const canvas = new OffscreenCanvas(AVATAR_PX, AVATAR_PX);
    canvas.getContext("2d")?.drawImage(picture, left, top, side, side, 0, 0, AVATAR_PX, AVATAR_PX);
    const avatar = await canvas.convertToBlob({ type: "image/webp", quality: 0.9 });
    return String(await this.session.upload(avatar, { rewriteUrl }));
  }

  private async fetchInfo(media: bigint): Promise<FileInfo> {
    try {
      const { name, type, size } =
        (await this.session.encryption.file(media)) ?? (await this.session.call("media.get", { media }));
      return { name, type, size: Number(size) };
    } catch (error) {
      // The message's other files must not wait for one that is gone.
      if (hasCode(error, "no_such_media")) return { name: "", type: "", size: 0 };
      throw error;
    }
  }

  private async fetchPicture(media: bigint, origin?: Origin): Promise<string> {
    try {
      const saved = await this.saved.read(media);
      const picture = saved ?? (await this.session.download(media, { rewriteUrl }));
      if (origin && !saved) this.saved.save(media, origin, picture).catch(console.debug);
      // Browsers detect the format of a raster image from its bytes.
      return URL.createObjectURL(new Blob([picture], { type: "image/png" }));
    } catch (error) {
      this.pictures.delete(media);
      throw error;
    }
  }

  private evictPictures(): void {
    let bytes = [...this.pictures.values()].reduce((sum, picture) => sum + picture.size, 0);
    for (const [media, picture] of this.pictures) {
      if (this.pictures.size <= PICTURES_MAX && bytes <= PICTURES_BYTES_MAX) return;
      this.pictures.delete(media);
      bytes -= picture.size;
      void picture.url.then((url) => URL.revokeObjectURL(url), console.debug);
    }
  }
}

/** Returns the media id that an `avatar` field names, if it names one. */
export function parseMediaId(avatar: string): bigint | undefined {
  return /^\d{1,20}$/.test(avatar) && BigInt(avatar) < 2n ** 64n ? BigInt(avatar) : undefined;
}

export function isPicture({ type, size }: FileInfo): boolean {
  return PICTURE_TYPES.includes(stripParameters(type)) && size <= PICTURE_BYTES_MAX;
}

/** Names the element that plays a file. A type with a suffix, such as `+xml`, is no recording. */
export function findPlayer({ type }: { type: string }): "audio" | "video" | undefined {
  return /^(audio|video)\/[\w.-]+$/.exec(stripParameters(type))?.[1] as "audio" | "video" | undefined;
}

function stripParameters(type: string): string {
  return type.replace(/\s*;.*/, "");
}

/**
 * Directs a URL that a node has signed to the server of this page. Every node and gateway serves every file, while the
 * page's policy may not allow the address in the URL. The signature covers neither the host nor a path prefix.
 */
export function rewriteUrl(signed: string): string {
  const path = /\/media\/[\da-f]{16}\?until=.*&sig=.*/.exec(signed)?.[0];
  return path === undefined ? signed : baseUrl + path;
}
