// All emoji with their names, and the search among them. This is a script of its own, loaded when the picker opens.

/** An emoji, its group, its names in the app's two languages, more words to find it by, and its five skin tones. */
type Entry = [emoji: string, group: number, english: string, chinese: string, keywords: string, tones?: string[]];

/** In the standard order. The build defines it from Emojibase. */
declare const EMOJI: Entry[];

export interface Emoji {
  emoji: string;
  name: string;
}

export interface Selection {
  /** Without a query, the group is listed. */
  query: string;
  group: number;
  /** From 1 for the lightest to 5; 0 for none. */
  tone: number;
  language: string;
}

const FOUND_MAX = 200;

/** A query matches names and keywords in both languages. Matches of the name go first. */
export function listEmoji({ query, group, tone, language }: Selection): Emoji[] {
  const words = query.toLowerCase().split(/\s+/).filter(Boolean);
  const matches = (text: string) => words.every((word) => text.toLowerCase().includes(word));
  const search = () => {
    const byName = EMOJI.filter(([, , english, chinese]) => matches(`${english} ${chinese}`));
    const byKeyword = EMOJI.filter(([, , english, chinese, keywords]) => matches(`${english} ${chinese} ${keywords}`));
    return [...new Set([...byName, ...byKeyword])].slice(0, FOUND_MAX);
  };
  const entries = words.length > 0 ? search() : EMOJI.filter((entry) => entry[1] === group);
  return entries.map(([emoji, , english, chinese, , tones]) => ({
    emoji: tones?.[tone - 1] ?? emoji,
    name: language === "en" ? english : chinese,
  }));
}
