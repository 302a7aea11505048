// Overwrites the metadata of a chosen video or HEIF photo before it is shown or sent.

import { blankMetadata as blankBoxes } from "skein-client";

/** `isClean` is false if the file may still have a location. A file of another type is returned unchanged. */
export async function blankMetadata(chosen: File): Promise<{ file: File; isClean: boolean }> {
  const isHeif = /^image\/(hei[cf]|avif)$/.test(chosen.type);
  if (!isHeif && !chosen.type.startsWith("video/")) return { file: chosen, isClean: false };
  const { file, isClean } = await blankBoxes(chosen, isHeif);
  return { file: new File([file], chosen.name, { type: chosen.type }), isClean };
}
