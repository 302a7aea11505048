import { toHex, type proto } from "skein-client";
import { formatRecent } from "../i18n/format.ts";
import { readSearchText } from "../model/records.ts";
import { showMessage, type Panel } from "../route.ts";
import { Excerpt } from "../ui/text.tsx";
import { UserAvatar } from "./avatar.tsx";

interface SearchResultProps {
  message: proto.Record;
  title: string;
  query: string;
  /** The panel that stays open beside the message. */
  panel?: Panel;
}

/** A message that a search found. It opens the conversation at that message. */
export function SearchResult({ message, title, query, panel }: SearchResultProps) {
  return (
    <li>
      <button class="row" onClick={() => showMessage(toHex(message.conversation), message.seqId, panel)}>
        <UserAvatar user={message.sender} size="small" />
        <span class="row-text">
          <span class="row-line">
            <span class="row-title truncate" dir="auto">
              {title}
            </span>
            <time>{formatRecent(Number(message.sentAtMs))}</time>
          </span>
          <span class="row-note truncate" dir="auto">
            <Excerpt text={readSearchText(message)} query={query} />
          </span>
        </span>
      </button>
    </li>
  );
}
