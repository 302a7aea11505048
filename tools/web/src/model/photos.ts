// Prepares photos for sending.
//
// Invariant: a photo that the browser can decode never leaves with its metadata, which may say where it was taken. It is
// drawn upright and encoded again, so that no parser of ours has to know every place where a format keeps a location.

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
/** The tags of Exif and XMP blocks, and of PNG's text chunks. A chance match costs only a needless encoding. */
const METADATA_TAGS = /Exif|EXIF|eXIf|XMP |xmpmeta|tEXt|iTXt|zTXt/;

export function isPhoto(file: File): boolean {
  return Object.hasOwn(ENCODINGS, file.type);
}

/** Returns undefined if the file is no photo that this browser can read. The bitmap is upright. */
export async function decodePhoto(file: File): Promise<ImageBitmap | undefined> {
  return isPhoto(file) ? createImageBitmap(file).catch(() => undefined) : undefined;
}

export async function removeMetadata(file: File, photo: ImageBitmap): Promise<File> {
  if (KEPT_TYPES.includes(file.type) && !(await hasMetadata(file))) return file;
  const scale = Math.min(1, Math.sqrt(PIXELS_MAX / (photo.width * photo.height)));
  const encoded = await drawScaled(photo, scale).convertToBlob({ type: ENCODINGS[file.type], quality: QUALITY });
  const extension = encoded.type.replace("image/", ".").replace("jpeg", "jpg");
  const name = encoded.type === file.type ? file.name : file.name.replace(/\.\w+$/, "") + extension;
  return new File([encoded], name, { type: encoded.type });
}

export function drawScaled(picture: ImageBitmap, scale: number, background = "transparent"): OffscreenCanvas {
  const scaleSide = (side: number) => Math.max(1, Math.floor(side * scale + 1e-6));
  const canvas = new OffscreenCanvas(scaleSide(picture.width), scaleSide(picture.height));
  const pen = canvas.getContext("2d")!;
  pen.fillStyle = background;
  pen.fillRect(0, 0, canvas.width, canvas.height);
  pen.imageSmoothingQuality = "high";
  pen.drawImage(picture, 0, 0, canvas.width, canvas.height);
  return canvas;
}

async function hasMetadata(file: File): Promise<boolean> {
  return METADATA_TAGS.test(new TextDecoder("latin1").decode(await file.arrayBuffer()));
}
