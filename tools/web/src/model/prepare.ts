// Turns a file that the user chose into what is uploaded.

import { decodePhoto, removeMetadata } from "./photos.ts";
import { makeThumbnail, THUMBNAIL_BYTES_MAX } from "./thumbnails.ts";

export interface Prepared {
  file: File;
  thumbnail?: Blob;
}

export async function prepareFile(chosen: File): Promise<Prepared> {
  const picture = await decodePhoto(chosen);
  if (!picture) return { file: chosen };
  try {
    const file = await removeMetadata(chosen, picture);
    return { file, thumbnail: file.size > THUMBNAIL_BYTES_MAX ? await makeThumbnail(picture) : undefined };
  } finally {
    picture.close();
  }
}
