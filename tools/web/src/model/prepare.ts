// Turns a file that the user chose into what is uploaded.

import { Kind } from "skein-client";
import { blankMetadata } from "./boxes.ts";
import { findPlayer, isPicture } from "./media.ts";
import { decodePhoto, removeMetadata } from "./photos.ts";
import { makeThumbnail, THUMBNAIL_BYTES_MAX } from "./thumbnails.ts";

/** A browser may never report on a video that it cannot read, or that is in a background tab. */
const FRAME_TIMEOUT_MS = 10_000;

export interface Prepared {
  file: File;
  thumbnail?: Blob;
}

export async function prepareFile(chosen: File): Promise<Prepared> {
  if (findPlayer(chosen) === "video") {
    const { file } = await blankMetadata(chosen);
    return { file, thumbnail: await makePoster(file).catch(() => undefined) };
  }
  const picture = await decodePhoto(chosen);
  if (!picture) return { file: (await blankMetadata(chosen)).file };
  try {
    const file = await removeMetadata(chosen, picture);
    return { file, thumbnail: file.size > THUMBNAIL_BYTES_MAX ? await makeThumbnail(picture) : undefined };
  } finally {
    picture.close();
  }
}

/** Returns the kind of the message that attaches a file. */
export function chooseKind(file: File): number {
  const player = findPlayer(file);
  if (player) return player === "audio" ? Kind.Voice : Kind.Video;
  return isPicture(file) ? Kind.Image : Kind.File;
}

async function makePoster(file: File): Promise<Blob> {
  const video = Object.assign(document.createElement("video"), { muted: true, playsInline: true, preload: "auto" });
  const url = URL.createObjectURL(file);
  try {
    await new Promise((resolve, reject) => {
      // The very first frame is often black.
      video.onloadedmetadata = () => (video.currentTime = 0.1);
      video.onseeked = resolve;
      video.onerror = reject;
      video.src = url;
      setTimeout(reject, FRAME_TIMEOUT_MS);
    });
    const frame = await createImageBitmap(video);
    return await makeThumbnail(frame).finally(() => frame.close());
  } finally {
    URL.revokeObjectURL(url);
  }
}
