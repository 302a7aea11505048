// Finds the links in a text: `http` and `https` addresses, and those that start with `www.`.

import { LinkifyIt } from "linkify-it";
import { UNSPACED_LETTER, type Span } from "./scripts.ts";

export interface Link extends Span {
  href: string;
}

/** linkify-it expects spaces around a link and knows only ASCII punctuation, so the text is first cut at these places. */
const BOUNDARY = new RegExp(
  [
    // Before invisible characters, quotation marks, and punctuation and symbols outside ASCII.
    '(?=[\\p{C}"`]|(?![\\0-\\x7f])[\\p{P}\\p{S}])',
    // Between a word of another script and the start of an address.
    "(?<=[^\\0-\\x7f]|[_~`])(?=https?://|www\\.)",
    // Between the ASCII end of an address and words that are written without spaces.
    `(?=${UNSPACED_LETTER})(?<=[a-z0-9][.,:;!?)]{0,3})`,
  ].join("|"),
  "iu",
);

const linkify = new LinkifyIt({ fuzzyEmail: false })
  .add("ftp:", null)
  .add("mailto:", null)
  .add("//", null)
  .add("www.", {
    validate(text, after, self) {
      if (/[@./-]/.test(text[after - "www.".length - 1] ?? "")) return 0;
      return Math.max(0, self.testSchemaAt(`//${text.slice(after)}`, "http:", 0) - "//".length);
    },
  });

export function findLinks(text: string): Link[] {
  if (!/https?:|www\./i.test(text)) return [];
  const links: Link[] = [];
  let offset = 0;
  for (const piece of text.split(BOUNDARY)) {
    for (const { index, lastIndex, raw, schema } of linkify.match(piece) ?? []) {
      const href = schema === "www." ? `https://${raw}` : raw;
      if (URL.canParse(href)) links.push({ start: offset + index, end: offset + lastIndex, href });
    }
    offset += piece.length;
  }
  return links;
}
