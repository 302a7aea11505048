// Finds the formatted parts of a text, once the parser has loaded.

import { signal } from "@preact/signals";
import type { Styled } from "../lazy/markdown.ts";
import type { Span } from "./scripts.ts";

export type { Styled };

const MARKERS = /[*_~]|`+/g;
/** The parser's work grows with the square of the number of markers, so a text with more stays plain. */
const MARKERS_MAX = 200;
const CODE_BLOCK = /```[^`]+```/g;

const parser = signal<(text: string) => Styled[]>();

/** Markers inside the `literal` spans are ignored. A component that calls this renders again when the parser is there. */
export function findStyles(text: string, literal: Span[]): Styled[] {
  const masked = maskMarkers(text, literal).replace(CODE_BLOCK, (block) => block.replace(/[*_~]/g, "x"));
  const markers = masked.match(MARKERS)?.length ?? 0;
  if (markers < 2 || markers > MARKERS_MAX) return [];
  if (!parser.value) import("../lazy/markdown.ts").then((loaded) => (parser.value = loaded.findStyles), console.debug);
  return parser.value?.(masked) ?? [];
}

/** Markers at the end of a span stay, because they may close a style around it. */
function maskMarkers(text: string, spans: Span[]): string {
  const units = text.split("");
  for (const { start, end } of spans) {
    let last = end;
    while (last > start && "*_~".includes(text[last - 1]!)) last--;
    units.fill("x", start, last);
  }
  return units.join("");
}
