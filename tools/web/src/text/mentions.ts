// Finds `@username` in a text.

import { UNSPACED_LETTER, type Span } from "./scripts.ts";

export interface Mention extends Span {
  name: string;
}

/** An `@` that is not inside an email address. */
const AT_SIGN = /(?<![a-z0-9])@/gi;
const ENDS_UNSPACED = new RegExp(`${UNSPACED_LETTER}$`, "u");
const CONTINUES_WORD = new RegExp(`^(?!${UNSPACED_LETTER})(?:[\\p{L}\\p{M}\\p{N}-]|_[\\p{L}\\p{N}])`, "u");

/** Finds the mentions of these usernames, other than as the start of a longer word or of a longer one of the names. */
export function findMentions(text: string, names: string[]): Mention[] {
  const longestFirst = names
    .map((name) => ({ name, upper: name.toUpperCase() }))
    .sort((a, b) => b.name.length - a.name.length);
  const mentions: Mention[] = [];
  for (const { index: start } of text.matchAll(AT_SIGN)) {
    if (start < (mentions.at(-1)?.end ?? 0)) continue;
    const found = longestFirst.find(({ name, upper }) => {
      const end = start + 1 + name.length;
      // Upper case has one sigma, where lower case has two.
      if (text.slice(start + 1, end).toUpperCase() !== upper) return false;
      return ENDS_UNSPACED.test(name) || !CONTINUES_WORD.test(text.slice(end, end + 3));
    });
    if (found) mentions.push({ start, end: start + 1 + found.name.length, name: found.name });
  }
  return mentions;
}
