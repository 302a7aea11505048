// The rows of the timeline: messages, notices of group changes, and queued messages.

import { useComputed } from "@preact/signals";
import { Check, CheckCheck, CircleAlert, Clock, Ellipsis, Megaphone, type LucideIcon } from "lucide-preact";
import type { TargetedMouseEvent } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { callStatusOf, isMessage, unreadableOf, type PendingMessage, type proto, type StreamState } from "skein-client";
import { type Delivery } from "skein-client/view";
import { formatDay, formatTime, isSameDay } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { IconButton } from "../../ui/button.tsx";
import { RichText } from "../../ui/text.tsx";
import { pickHue, UserAvatar } from "../avatar.tsx";
import { CallMessage } from "../call/chat.tsx";
import { useAccount } from "../context.ts";
import { describeSender, listNames, summarize } from "../describe.ts";
import { ProvenanceMark } from "../encryption/chat.tsx";
import { BotTag } from "../person.tsx";
import { useStream } from "../use-stream.ts";
import { openMessageMenu } from "./actions.tsx";
import { MessageContent } from "./content.tsx";
import { QueuedActions } from "./queued.tsx";
import { Reactions } from "./reactions.tsx";
import { Replies } from "./replies.tsx";
import type { ChatState } from "./state.ts";

/** Messages of one sender form a run, with one name and avatar, until a pause of this length. */
const RUN_PAUSE_MS = 5n * 60_000n;

const DELIVERY_ICONS: Record<Delivery, LucideIcon> = {
  sending: Clock,
  sent: Check,
  delivered: CheckCheck,
  read: CheckCheck,
};

interface RowProps {
  chat: ChatState;
  record: proto.Record;
  previous?: proto.Record;
  followsGap: boolean;
  startsUnread: boolean;
}

export function TimelineRow({ chat, record, previous, followsGap, startsUnread }: RowProps) {
  const timeMs = Number(record.sentAtMs);
  const startsDay = !previous || !isSameDay(Number(previous.sentAtMs), timeMs);
  const continuesRun =
    !startsDay &&
    !followsGap &&
    previous.seqId !== chat.thread &&
    !startsUnread &&
    isMessage(previous) &&
    previous.sender === record.sender &&
    record.sentAtMs - previous.sentAtMs < RUN_PAUSE_MS;
  // Reading the language here also lets the row skip renders in which its properties are unchanged.
  const { newMessages, replyCount } = t();
  return (
    <>
      {followsGap && <p class="notice danger">{t().historyGap}</p>}
      {startsDay && <p class="divider">{formatDay(timeMs)}</p>}
      {startsUnread && <p class="divider unread">{newMessages}</p>}
      {isMessage(record) ? <Message chat={chat} record={record} first={!continuesRun} /> : <Notice record={record} />}
      {record.seqId === chat.thread && <p class="divider">{replyCount(record.thread?.count ?? 0)}</p>}
    </>
  );
}

function Notice({ record }: { record: proto.Record }) {
  const account = useAccount();
  const { group, sender, conversation, seqId } = record;
  if (group?.what.case !== "announced" || !group.what.value) {
    return (
      <p class="notice" data-seq={seqId} tabIndex={-1}>
        {summarize(account, record)}
      </p>
    );
  }
  return (
    <div class="announcement" data-seq={seqId} tabIndex={-1}>
      <span class="label">
        <Megaphone size={14} />
        {t().announcementBy(listNames(account, [sender], conversation))}
      </span>
      <RichText text={group.what.value} mentions={[]} />
    </div>
  );
}

function Message({ chat, record, first }: { chat: ChatState; record: proto.Record; first: boolean }) {
  const account = useAccount();
  const { message, state } = useStream(record);
  const element = useHitFocus(chat, message.seqId);
  const isCall = callStatusOf(message) !== undefined;
  // A stream ends with an edit, and so does a call.
  const edited = !message.removed && (message.changes?.edits ?? 0) > 0 && state === undefined && !isCall;
  const own = message.sender === account.me;
  const showsSender = chat.isGroup && !own;
  const highlighted = useComputed(() => chat.highlighted.value === message.seqId).value;
  const classes = [
    "message",
    own && "own",
    first && "first",
    showsSender && !first && "indented",
    highlighted && "target",
  ];
  const openMenuAt = (anchor: DOMRect) => !message.removed && openMessageMenu(account, chat, message, anchor);

  function onContextMenu(event: TargetedMouseEvent<HTMLElement>) {
    // The browser's own menu is the useful one for a link, a player or a selection.
    if ((event.target as Element).closest("a, audio, video") || getSelection()?.toString()) return;
    event.preventDefault();
    openMenuAt(new DOMRect(event.clientX, event.clientY));
  }

  function onKeyDown(event: KeyboardEvent) {
    if (event.key !== "Enter" || event.target !== event.currentTarget) return;
    event.preventDefault();
    openMenuAt((event.target as Element).querySelector(".bubble")!.getBoundingClientRect());
  }

  return (
    <article
      ref={element}
      class={classes.filter(Boolean).join(" ")}
      data-seq={message.seqId}
      tabIndex={-1}
      onKeyDown={onKeyDown}
    >
      {showsSender && first && <UserAvatar user={message.sender} conversation={chat.conversation} size="small" />}
      <span class="visually-hidden">
        {!(showsSender && first) && describeSender(account, message.sender, chat.conversation)}
      </span>
      <div class="bubble" onContextMenu={onContextMenu}>
        {showsSender && first && (
          <span class="byline">
            <span class={`sender truncate ${pickHue(message.sender)}`}>
              {account.people.displayName(message.sender, chat.conversation)}
            </span>
            <BotTag user={message.sender} />
          </span>
        )}
        {message.removed || unreadableOf(message) ? (
          <p class="text muted">{summarize(account, message)}</p>
        ) : isCall ? (
          <CallMessage message={message} />
        ) : (
          <MessageContent chat={chat} message={message} sender={message.sender} origin={message} />
        )}
        <span class="meta">
          {account.keys.isEncrypted(message.conversation) && !isCall && <ProvenanceMark message={message} />}
          {edited && <span>{t().edited}</span>}
          <StreamMark state={state} />
          <time>{formatTime(Number(message.sentAtMs))}</time>
          {own && !message.removed && <DeliveryMark delivery={chat.timeline.receipts.delivery(message.seqId)} />}
        </span>
        {!message.removed && <Reactions message={message} />}
        {!chat.thread && message.thread && <Replies chat={chat} root={message.seqId} summary={message.thread} />}
      </div>
      {!message.removed && (
        <IconButton
          icon={Ellipsis}
          label={t().messageActions}
          aria-haspopup="menu"
          tabIndex={-1}
          onClick={(event) => openMenuAt(event.currentTarget.getBoundingClientRect())}
        />
      )}
    </article>
  );
}

/** Moves the focus to a search hit, unless the user is in the results beside it, or has gone on while it loaded. */
function useHitFocus({ openedHit }: ChatState, seqId: bigint) {
  const element = useRef<HTMLElement>(null);
  const opened = useComputed(() => openedHit.value === seqId).value;
  useEffect(() => {
    if (!opened) return;
    openedHit.value = undefined;
    const inUse = document.activeElement?.closest(".hit, .side-panel, input, textarea:not(:placeholder-shown)");
    if (!inUse?.checkVisibility()) element.current?.focus({ preventScroll: true });
  }, [opened]);
  return element;
}

function StreamMark({ state }: { state?: StreamState }) {
  const { offline } = useAccount();
  if (state === "interrupted") {
    return (
      <span class="stream-mark danger">
        <CircleAlert size={13} />
        {t().interrupted}
      </span>
    );
  }
  if (state !== "open") return null;
  return offline.value ? (
    <span>{t().waitingForConnection}</span>
  ) : (
    <span class="stream-mark writing">{t().writing}</span>
  );
}

/** A message in the offline queue: on its way, or refused. */
export function PendingRow({ chat, pending, first }: { chat: ChatState; pending: PendingMessage; first: boolean }) {
  const { message, queuedAtMs, error } = pending;
  const { me } = useAccount();
  return (
    <article class={first ? "message own first" : "message own"}>
      <div class="bubble">
        {pending.editOf !== undefined && <span class="label">{t().queuedEdit}</span>}
        <MessageContent chat={chat} message={message} sender={me} />
        <span class="meta">
          <time>{formatTime(queuedAtMs)}</time>
          {error ? (
            <CircleAlert size={15} class="danger" role="img" aria-label={t().notSent} />
          ) : (
            <DeliveryMark delivery="sending" />
          )}
        </span>
        <QueuedActions chat={chat} pending={pending} />
      </div>
    </article>
  );
}

function DeliveryMark({ delivery }: { delivery: Delivery }) {
  const Icon = DELIVERY_ICONS[delivery];
  return (
    <span class={`delivery ${delivery}`} role="img" aria-label={t()[delivery]} title={t()[delivery]}>
      <Icon size={13} stroke-width={2.5} />
    </span>
  );
}
