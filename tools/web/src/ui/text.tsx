// Users' text. It only ever becomes text nodes, styles and links, and a link shows the address that it opens.

import type { ComponentChildren } from "preact";
import { findLinks } from "../text/links.ts";
import { findMentions } from "../text/mentions.ts";
import { hasRightToLeft, type Span } from "../text/scripts.ts";
import { findStyles, type Styled } from "../text/styles.ts";

/** Shows a message's text, with its formatting, its links and the `@` mentions of the given names. */
export function RichText({ text, mentions }: { text: string; mentions: string[] }) {
  const styles = findStyles(text, [...findLinks(text), ...findMentions(text, mentions)]);
  return (
    <p class={hasRightToLeft(text) ? "text bidirectional" : "text"} dir="auto">
      {renderStyled(text, styles, mentions)}
    </p>
  );
}

/** Shows the part of `text` around the first of the `ranges`, and marks them. */
export function Excerpt({ text, ranges }: { text: string; ranges: Span[] }) {
  const before = [...text.slice(0, ranges[0]?.start ?? 0)];
  // The excerpt starts a little before the match, and with a whole word if the script has words.
  const skipped = before
    .slice(0, -12)
    .join("")
    .replace(/[\p{L}\p{M}\p{N}]{1,8}$/u, "");
  const excerpt = text.slice(skipped.length, skipped.length + 200);
  const marked = ranges
    .map(({ start, end }) => ({ start: start - skipped.length, end: end - skipped.length }))
    .filter(({ start }) => start < excerpt.length);
  return (
    <>
      {skipped && "…"}
      {renderSpans(excerpt, marked, (match) => (
        <mark>{match}</mark>
      ))}
    </>
  );
}

function renderStyled(text: string, styles: Styled[], mentions: string[]): ComponentChildren {
  function renderStyle(_: string, { style: Style, inner, children }: Styled) {
    const content = text.slice(inner.start, inner.end);
    if (Style !== "code" && Style !== "block") return <Style>{renderStyled(content, children, mentions)}</Style>;
    return (
      <code class={Style === "block" ? "block" : undefined} dir="ltr">
        {content}
      </code>
    );
  }
  // A block ends its line itself.
  const spans = styles.map((span) =>
    span.style === "block" && text[span.end] === "\n" ? { ...span, end: span.end + 1 } : span,
  );
  return renderSpans(text, spans, renderStyle, (rest) => renderPlain(rest, mentions));
}

/** Links and mentions are isolated, so that they neither decide nor disturb the direction of the words around them. */
function renderPlain(text: string, mentions: string[]): ComponentChildren {
  const renderLink = (address: string, { href }: { href: string }) => (
    <a href={href} target="_blank" rel="noopener noreferrer" dir="ltr">
      {address}
    </a>
  );
  const renderWords = (words: string) =>
    renderSpans(words, findMentions(words, mentions), (mention) => <bdi class="mention">{mention}</bdi>);
  return renderSpans(text, findLinks(text), renderLink, renderWords);
}

/** Renders the spans, which are in order, and the text between them. */
function renderSpans<S extends Span>(
  text: string,
  spans: S[],
  renderSpan: (part: string, span: S) => ComponentChildren,
  renderRest: (part: string) => ComponentChildren = (part) => part,
): ComponentChildren {
  const parts: ComponentChildren[] = [];
  let position = 0;
  for (const span of spans) {
    const start = Math.max(position, span.start);
    parts.push(renderRest(text.slice(position, start)), renderSpan(text.slice(start, span.end), span));
    position = Math.max(position, span.end);
  }
  return [...parts, renderRest(text.slice(position))];
}
