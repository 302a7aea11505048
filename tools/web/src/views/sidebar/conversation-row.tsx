import { AtSign, BellOff, Pin } from "lucide-preact";
import { useComputed } from "@preact/signals";
import { callStatusOf, isMessage, toHex, unreadableOf, type proto } from "skein-client";
import { isGroup, isMemberData, isMuted } from "skein-client/view";
import { formatRecent } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { formatFragment, navigate, route } from "../../route.ts";
import { Badge } from "../../ui/layout.tsx";
import { ConversationAvatar } from "../avatar.tsx";
import { useAccount } from "../context.ts";
import { describeSender, describeTyping, summarize, summarizeContent } from "../describe.ts";
import { BotTag } from "../person.tsx";
import { useStream } from "../use-stream.ts";

export function ConversationRow({ row }: { row: proto.Conversation }) {
  const account = useAccount();
  const conversation = toHex(row.conversation);
  const open = useComputed(() => route.value.conversation === conversation).value;
  const unread = Number(row.unread);

  function onClick(event: MouseEvent) {
    if (event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    navigate({ conversation });
  }

  return (
    <li>
      <a class="row" href={formatFragment({ conversation })} onClick={onClick} aria-current={open ? "page" : undefined}>
        <ConversationAvatar row={row} />
        <span class="row-text">
          <span class="row-line">
            <span class="row-title truncate" dir="auto">
              {account.title(row)}
            </span>
            <BotTag user={row.peer} />
            {isMuted(row) && <BellOff size={13} role="img" aria-label={t().muted} />}
            {row.marks?.pinned && <Pin size={13} role="img" aria-label={t().pinned} />}
            {row.lastTimeMs > 0n && <time>{formatRecent(Number(row.lastTimeMs))}</time>}
          </span>
          <span class="row-line">
            <span class="row-note preview">
              <Preview row={row} open={open} />
            </span>
            {row.mentions > 0n && (
              <span class="badge mentioned" role="img" aria-label={t().mentioned}>
                <AtSign size={13} />
              </span>
            )}
            {unread > 0 && <Badge count={unread} label={t().unread(unread)} quiet={isMuted(row)} />}
          </span>
        </span>
      </a>
    </li>
  );
}

function Preview({ row, open }: { row: proto.Conversation; open: boolean }) {
  const account = useAccount();
  const typing = describeTyping(account, row);
  if (typing) return <span class="activity truncate">{typing}</span>;
  const draft = !open && account.drafts.text(toHex(row.conversation));
  if (draft)
    return (
      <>
        <span class="danger">{t().labelled(t().draft, "")}</span>
        <PreviewText text={draft} />
      </>
    );
  const { last } = row;
  if (!last || isMemberData(last)) return <PreviewText text={t().noMessages} />;
  if (callStatusOf(last)) return <PreviewText text={summarize(account, last)} />;
  const namesSender = isMessage(last) && (isGroup(row.conversation) || last.sender === account.me);
  return (
    <>
      {namesSender && (
        <span class="truncate">{t().labelled(describeSender(account, last.sender, row.conversation), "")}</span>
      )}
      {isMessage(last) ? <MessagePreview record={last} /> : <span class="truncate">{summarize(account, last)}</span>}
    </>
  );
}

function MessagePreview({ record }: { record: proto.Record }) {
  const { message, state } = useStream(record);
  const text = summarizeContent(message, useAccount().people.isBot(record.sender));
  if (message.removed) return <PreviewText text={t().recalledMessage} />;
  const unreadable = unreadableOf(record);
  if (unreadable) return <PreviewText text={t().unreadable[unreadable]} />;
  return <PreviewText text={state === "interrupted" ? t().interruptedText(text) : text} />;
}

/** It has its own direction, so that a right-to-left text is cut at its end. */
function PreviewText({ text }: { text: string }) {
  return (
    <span class="truncate" dir="auto">
      {text}
    </span>
  );
}
