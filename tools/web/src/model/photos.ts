// Prepares photos for sending.
//
// Invariant: a photo that the browser can decode never leaves with its metadata, which may say where it was taken. It is
// drawn upright and encoded again, so that no parser of ours has to know every place where a format keeps a location.
// Only an animation is copied in parts instead.

import { stripAnimation } from "./animations.ts";
import { readBytes, readTag } from "./bytes.ts";

/** Safari refuses a larger canvas. */
const PIXELS_MAX = 4096 * 4096;
const QUALITY = 0.9;

/** The type to which each type of photo is encoded. A type that can be transparent stays so. */
const ENCODINGS: Record<string, string> = {
  "image/jpeg": "image/jpeg",
  "image/heic": "image/jpeg",
  "image/heif": "image/jpeg",
  "image/tiff": "image/jpeg",
  "image/png": "image/png",
  "image/gif": "image/png",
  "image/webp": "image/webp",
  "image/avif": "image/webp",
};
/** Files of these types are often animated or lossless, so they are sent unchanged if they have no metadata. */
const KEPT_TYPES = ["image/png", "image/gif", "image/webp"];
/** The tags of Exif, XMP and C2PA blocks, and of PNG's text chunks. A chance match costs only a needless encoding. */
const METADATA_TAGS = /Exif|EXIF|eXIf|XMP |xmpmeta|c2pa|tEXt|iTXt|zTXt/;

type Drawable = ImageBitmap | HTMLImageElement;

export function isPhoto(file: File): boolean {
  return Object.hasOwn(ENCODINGS, file.type);
}

/** Returns undefined if the file is no photo that this browser can read. The bitmap is upright. */
export async function decodePhoto(file: File): Promise<ImageBitmap | undefined> {
  return isPhoto(file) ? createImageBitmap(file).catch(() => decodeLeniently(file)) : undefined;
}

export async function removeMetadata(file: File, photo: ImageBitmap): Promise<File> {
  if (KEPT_TYPES.includes(file.type)) {
    const bytes = await readBytes(file);
    if (!METADATA_TAGS.test(readTag(bytes))) return file;
    const animation = stripAnimation(bytes, file.type);
    if (animation) return new File(animation, file.name, { type: file.type });
  }
  const encoded = await drawScaled(photo, fitCanvas(photo)).convertToBlob({
    type: ENCODINGS[file.type],
    quality: QUALITY,
  });
  const extension = encoded.type.replace("image/", ".").replace("jpeg", "jpg");
  const name = encoded.type === file.type ? file.name : file.name.replace(/\.\w+$/, "") + extension;
  return new File([encoded], name, { type: encoded.type });
}

export function drawScaled(picture: Drawable, scale: number, background = "transparent"): OffscreenCanvas {
  const scaleSide = (side: number) => Math.max(1, Math.floor(side * scale + 1e-6));
  const canvas = new OffscreenCanvas(scaleSide(picture.width), scaleSide(picture.height));
  const pen = canvas.getContext("2d")!;
  pen.fillStyle = background;
  pen.fillRect(0, 0, canvas.width, canvas.height);
  pen.imageSmoothingQuality = "high";
  pen.drawImage(picture, 0, 0, canvas.width, canvas.height);
  return canvas;
}

/** Returns the scale at which a picture fits a canvas. */
function fitCanvas({ width, height }: Drawable): number {
  return Math.min(1, Math.sqrt(PIXELS_MAX / (width * height)));
}

/** An `img` element also shows a photo whose end is missing, which `createImageBitmap` refuses. */
async function decodeLeniently(file: File): Promise<ImageBitmap | undefined> {
  const image = new Image();
  try {
    const isShown = await new Promise((resolve) => {
      image.onload = () => resolve(true);
      image.onerror = () => resolve(false);
      image.src = URL.createObjectURL(file);
    });
    return isShown ? drawScaled(image, fitCanvas(image)).transferToImageBitmap() : undefined;
  } finally {
    URL.revokeObjectURL(image.src);
  }
}
