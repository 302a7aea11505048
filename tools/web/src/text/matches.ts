// Compares texts as a search does: without regard to case, accents and the width of letters.

import type { Span } from "./scripts.ts";

/**
 * The marks that writers may leave out: accents, Hebrew points, and Arabic vowel marks and elongation. The vowel signs of
 * Indic scripts and the voicing marks of Japanese tell words apart, so they are not among them.
 */
const OPTIONAL_MARKS = /(?=\p{M})[\u0300-\u036f\u0591-\u05c7\u0610-\u061a\u064b-\u065f\u0670\u06d6-\u06ed]|\u0640/gu;

export function containsText(text: string, query: string): boolean {
  return fold(text).includes(fold(query));
}

/** Finds the parts of `text` that equal `query`. Each is made of whole letters with their marks. */
export function findMatches(text: string, query: string): Span[] {
  const wanted = fold(query);
  /** For each code unit of the folded text, the letter that it comes from. */
  const sources: Span[] = [];
  let folded = "";
  for (const { 0: letter, index } of text.matchAll(/[^]\p{M}*/gu)) {
    folded += fold(letter);
    while (sources.length < folded.length) sources.push({ start: index, end: index + letter.length });
  }
  const matches: Span[] = [];
  for (let at = folded.indexOf(wanted); wanted && at >= 0; at = folded.indexOf(wanted, at + wanted.length)) {
    matches.push({ start: sources[at]!.start, end: sources[at + wanted.length - 1]!.end });
  }
  return matches;
}

function fold(text: string): string {
  const caseless = text.normalize("NFKD").replace(OPTIONAL_MARKS, "").toUpperCase().toLowerCase();
  return caseless.replaceAll("ς", "σ").normalize("NFC");
}
