// The scrolling list of messages. It loads pages as the user nears an end, and marks what they see as read.

import { useSignal } from "@preact/signals";
import { ArrowDown } from "lucide-preact";
import { useEffect, useId, useLayoutEffect, useRef } from "preact/hooks";
import { isMessage, toHex, type proto } from "skein-client";
import { type Slice } from "skein-client/view";
import { describeError, isUnreachable } from "../../errors.ts";
import { t } from "../../i18n/index.ts";
import { IconButton } from "../../ui/button.tsx";
import { Spinner } from "../../ui/layout.tsx";
import { attentive, followedConversation } from "../attention.ts";
import { useAccount } from "../context.ts";
import { PendingRow, TimelineRow } from "./message.tsx";
import type { ChatState } from "./state.ts";

export function TimelineView({ chat }: { chat: ChatState }) {
  const { conversations, me } = useAccount();
  const { timeline, scroller } = chat;
  const unreadAfter = chat.unreadAfter.value;
  const slice = timeline.slice.value;
  const content = useRef<HTMLDivElement>(null);
  const helpId = useId();
  const { following, onScroll } = useViewport(chat, slice, content);

  const rows = slice?.rows ?? [];
  const firstUnread = rows.find(
    (row) => unreadAfter !== undefined && row.seqId > unreadAfter && isMessage(row) && row.sender !== me,
  );
  const showsUnread = slice && unreadAfter !== undefined && (slice.firstSeq <= unreadAfter + 1n || !slice.hasOlder);
  const afterGap = slice?.gapBefore && rows.find((row) => row.seqId >= slice.gapBefore!);
  // The composer lists the messages that have files.
  const queued = timeline.queued.value.filter(({ files }) => !files);
  return (
    <div class="timeline-frame">
      <div
        ref={(element) => void (scroller.element = element)}
        class="timeline"
        role="group"
        aria-label={chat.thread ? t().replies : t().messages}
        aria-describedby={helpId}
        tabIndex={0}
        onScroll={onScroll}
        onKeyDown={(event) => moveThroughMessages(event, chat)}
      >
        <div ref={content} class="timeline-content">
          <div class="timeline-edge">
            {slice?.hasOlder === false ? describeStart(chat, rows, queued.length) : <PageStatus chat={chat} />}
          </div>
          {rows.map((record, index) => (
            <TimelineRow
              key={record.seqId}
              chat={chat}
              record={record}
              previous={rows[index - 1]}
              followsGap={record === afterGap}
              startsUnread={showsUnread === true && record === firstUnread}
            />
          ))}
          {slice?.hasNewer ? (
            <div class="timeline-edge">
              <PageStatus chat={chat} />
            </div>
          ) : (
            queued.map((pending, index) => (
              <PendingRow
                key={`pending ${pending.id}`}
                chat={chat}
                pending={pending}
                first={index === 0 && rows.at(-1)?.sender !== me}
              />
            ))
          )}
        </div>
      </div>
      <p id={helpId} hidden>
        {t().timelineHelp}
      </p>
      {!following && (
        <IconButton
          icon={ArrowDown}
          label={t().jumpToLatest}
          class="jump-button"
          count={chat.thread ? 0 : Number(conversations.row(chat.id)?.unread ?? 0n)}
          onClick={() => chat.showNewest()}
        />
      )}
    </div>
  );
}

function describeStart({ thread }: ChatState, rows: proto.Record[], queued: number): string {
  if (thread) return rows[0]?.seqId === thread ? "" : t().rootUnavailable;
  return rows.length + queued === 0 ? t().noMessages : t().chatStart;
}

/** Stands for the page beyond an end of the loaded slice. */
function PageStatus({ chat: { timeline } }: { chat: ChatState }) {
  const error = timeline.error.value;
  if (useAccount().offline.value) return <>{t().historyUnavailable}</>;
  if (error === undefined) return <Spinner />;
  return (
    <button class="link" onClick={() => timeline.retry()}>
      {isUnreachable(error) ? t().retry : describeError(error)}
    </button>
  );
}

/** Holds the reading position through every render and resize, and acts on what is visible. */
function useViewport(chat: ChatState, slice: Slice | undefined, content: { current: HTMLElement | null }) {
  const { session, conversations, connection, me } = useAccount();
  const { timeline, scroller } = chat;
  const following = useSignal(true);
  /** The slice that the document shows, which lags behind `slice` during a render. */
  const shown = useRef(slice);
  const markedSeq = useRef(0n);
  const wasAway = useRef(false);

  function actOnViewport() {
    const [viewport, slice] = [scroller.measure(), timeline.slice.peek() && shown.current];
    if (!viewport || !slice) {
      setFollowed(false);
      wasAway.current = slice !== undefined;
      return;
    }
    const cameBack = wasAway.current && attentive.peek();
    wasAway.current = !attentive.peek();
    if (cameBack && timeline.following && slice.rows.some(isUnread)) return chat.showMissed(findReadSeq());
    if (viewport.touchesBottom && !slice.hasNewer) scroller.followBottom();
    following.value = timeline.following = scroller.atBottom && !slice.hasNewer;
    setFollowed(timeline.following);
    if (timeline.error.peek() === undefined) {
      if (viewport.nearTop && slice.hasOlder) timeline.loadOlder();
      else if (viewport.nearBottom && slice.hasNewer) timeline.loadNewer();
    }
    markRead(timeline.following ? slice.lastSeq : viewport.lastVisibleSeq);
  }

  /** A thread does not show the conversation's other new messages. */
  function setFollowed(isFollowed: boolean) {
    if (!chat.thread) followedConversation.value = isFollowed ? chat.id : undefined;
  }

  function findReadSeq(): bigint {
    const stored = conversations.row(chat.id)?.readSeq ?? 0n;
    return stored > markedSeq.current ? stored : markedSeq.current;
  }

  function isUnread(record: proto.Record): boolean {
    return record.seqId > findReadSeq() && record.sender !== me && isMessage(record);
  }

  function markRead(seqId: bigint) {
    if (!attentive.peek() || seqId <= findReadSeq() || !timeline.canMarkRead(seqId)) return;
    markedSeq.current = seqId;
    session.markRead(chat.conversation, seqId).catch(console.debug);
  }

  function onScroll() {
    scroller.recordPosition(!shown.current?.hasNewer);
    actOnViewport();
  }

  function onLayout() {
    scroller.restorePosition();
    actOnViewport();
  }

  // The rows in the document are still the old ones here.
  scroller.recordPosition(!shown.current?.hasNewer);
  useLayoutEffect(() => {
    shown.current = slice;
    onLayout();
  });
  useEffect(() => {
    const observer = new ResizeObserver(() => {
      scroller.recordPosition(!shown.current?.hasNewer);
      onLayout();
    });
    observer.observe(scroller.element!);
    observer.observe(content.current!);
    return () => {
      observer.disconnect();
      if (followedConversation.peek() === chat.id) setFollowed(false);
    };
  }, []);
  useEffect(() => {
    // A phone reconnects only after the user has come back, so the messages that they missed arrive before their eyes.
    return session.on("record", ({ conversation }) => {
      if (connection.peek() === undefined && toHex(conversation) === chat.id) wasAway.current = true;
    });
  }, []);
  useEffect(actOnViewport, [attentive.value, timeline.error.value, chat.thread && conversations.row(chat.id)]);
  return { following: following.value, onScroll };
}

/** The arrow keys move the focus from message to message; Home and End go to the ends of the whole history. */
function moveThroughMessages(event: KeyboardEvent, chat: ChatState): void {
  const { scroller } = chat;
  if (event.altKey || (event.target as Element).matches("video, input, .table")) return;
  if (event.key === "Home" || event.key === "End") {
    scroller.element?.focus();
    if (event.key === "Home") chat.show(1n, { highlight: false });
    else chat.showNewest();
  } else if (event.key === "ArrowUp" || event.key === "ArrowDown") {
    const rows = scroller.listRows();
    const current = rows.findIndex((row) => row.contains(document.activeElement));
    const next = current < 0 ? scroller.findLastVisibleRow() : rows[current + (event.key === "ArrowUp" ? -1 : 1)];
    next?.focus({ preventScroll: true });
    next?.scrollIntoView({ block: "nearest" });
  } else {
    return;
  }
  event.preventDefault();
}
