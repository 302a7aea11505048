// Recognises photos and videos by their first bytes. A browser goes by the file's name, and knows few extensions.

import { readBytes, readTag } from "./bytes.ts";

const SIGNATURES: Record<string, RegExp> = {
  "image/jpeg": /^\xff\xd8\xff/,
  "image/png": /^.PNG\r\n/s,
  "image/gif": /^GIF8[79]a/,
  "image/webp": /^RIFF....WEBP/s,
  "image/heic": /^....ftyphe[iv][cxms]/s,
  "image/heif": /^....ftypm[is]f1/s,
  "image/avif": /^....ftypavi[fs]/s,
  "video/mp4": /^....ftyp(iso.|mp4.|avc1|3g..|M4V )/s,
  "video/quicktime": /^....ftypqt {2}/s,
};

/** Returns the file with the type of its content. A file that is declared as something other than a picture keeps that. */
export async function correctType(file: File): Promise<File> {
  if (!/^(image\/.*|application\/octet-stream|)$/.test(file.type)) return file;
  const start = await readBytes(file, 0, 12).then(readTag, () => "");
  const type = Object.keys(SIGNATURES).find((type) => SIGNATURES[type]!.test(start)) ?? file.type;
  return type === file.type ? file : new File([file], file.name, { type });
}
