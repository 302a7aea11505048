// Compares texts as the SDK's search does: without regard to case, accents and the width of letters.

import { foldText } from "skein-client";
import type { Span } from "./scripts.ts";

export function containsText(text: string, query: string): boolean {
  return foldText(text).includes(foldText(query));
}

/** Finds the parts of `text` that equal `query`. Each is made of whole letters with their marks. */
export function findMatches(text: string, query: string): Span[] {
  const wanted = foldText(query);
  /** For each code unit of the folded text, the letter that it comes from. */
  const sources: Span[] = [];
  let folded = "";
  for (const { 0: letter, index } of text.matchAll(/[^]\p{M}*/gu)) {
    folded += foldText(letter);
    while (sources.length < folded.length) sources.push({ start: index, end: index + letter.length });
  }
  const matches: Span[] = [];
  for (let at = folded.indexOf(wanted); wanted && at >= 0; at = folded.indexOf(wanted, at + wanted.length)) {
    matches.push({ start: sources[at]!.start, end: sources[at + wanted.length - 1]!.end });
  }
  return matches;
}
