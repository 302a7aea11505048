// What the modules that look into users' text have in common.

/** A part of a text, in UTF-16 code units. */
export interface Span {
  start: number;
  end: number;
}

/** A pattern for the letters of scripts in which a word can follow a name or an address without a space. */
export const UNSPACED_LETTER =
  "[\\p{sc=Han}\\p{sc=Hiragana}\\p{sc=Katakana}\\p{sc=Hangul}\\p{sc=Thai}\\p{sc=Lao}\\p{sc=Khmer}\\p{sc=Myanmar}]";

export function hasRightToLeft(text: string): boolean {
  return /[\u0590-\u08ff\u200f\u202a-\u202e\ufb1d-\ufdff\ufe70-\ufeff]/.test(text);
}
