// Thumbnails, in the form that docs/protocol/media.md gives: a small JPEG that follows its file in `extras.media`, and
// whose type has the size of the original, as in `image/jpeg;thumbnail=4032x3024`.

import { drawScaled } from "./photos.ts";

/** Twenty thumbnails stay below 1 MB. A picture of at most this size is its own thumbnail. */
export const THUMBNAIL_BYTES_MAX = 40_000;
const SIDE_PX_MAX = 640;
const QUALITY = 0.7;

export interface Shape {
  width: number;
  height: number;
}

export async function makeThumbnail(picture: ImageBitmap): Promise<Blob> {
  const { width, height } = picture;
  for (let scale = Math.min(1, SIDE_PX_MAX / Math.max(width, height)); ; scale *= 0.8) {
    const jpeg = await drawScaled(picture, scale, "white").convertToBlob({ type: "image/jpeg", quality: QUALITY });
    if (jpeg.size <= THUMBNAIL_BYTES_MAX) return new Blob([jpeg], { type: `image/jpeg;thumbnail=${width}x${height}` });
  }
}

/** Returns the size of the original in pixels, if `type` is that of a thumbnail. */
export function parseThumbnailType(type: string): Shape | undefined {
  const size = /^image\/jpeg\s*;(?:.*;)?\s*thumbnail=([1-9]\d{0,5})x([1-9]\d{0,5})\s*(?:;|$)/i.exec(type);
  return size ? { width: Number(size[1]), height: Number(size[2]) } : undefined;
}
