// The messages of a room. Nothing here needs an account, except files, which a guest cannot download.

import { useSignal, type ReadonlySignal } from "@preact/signals";
import { ArrowDown, Paperclip } from "lucide-preact";
import { useContext, useEffect, useLayoutEffect, useMemo, useRef } from "preact/hooks";
import { streamStateOf, type proto, type RoomMessage, type RoomState } from "skein-client";
import { readText, SYSTEM_USER } from "skein-client/view";
import { formatDay, formatTime, isSameDay } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import type { Attached } from "../../model/media.ts";
import { IconButton } from "../../ui/button.tsx";
import { openDialog } from "../../ui/dialog.tsx";
import { RichText } from "../../ui/text.tsx";
import { findInitial, pickHue } from "../avatar.tsx";
import { Attachments } from "../chat/attachment.tsx";
import { Scroller } from "../chat/scroller.ts";
import { PictureViewer, type Shown } from "../chat/viewer.tsx";
import { AccountContext, useAccount } from "../context.ts";
import { summarizeContent } from "../describe.ts";

interface Props {
  state: ReadonlySignal<RoomState>;
}

export function RoomMessages({ state }: Props) {
  const { messages } = state.value;
  const { scroller, content, following, onScroll } = useFollowing();
  const bySeq = new Map(messages.map((message) => [message.record.seqId, message]));
  return (
    <div class="timeline-frame">
      <div
        ref={(element) => void (scroller.element = element)}
        class="timeline"
        role="group"
        aria-label={t().messages}
        tabIndex={0}
        onScroll={onScroll}
      >
        <div ref={content} class="timeline-content">
          {messages.length === 0 && <div class="timeline-edge">{t().noRoomMessages}</div>}
          {messages.map((message, index) => (
            <Row
              key={message.record.seqId}
              state={state}
              message={message}
              previous={messages[index - 1]?.record}
              quoted={bySeq.get(message.record.extras?.replyTo?.seqId ?? 0n)}
            />
          ))}
        </div>
      </div>
      {!following && (
        <IconButton
          icon={ArrowDown}
          label={t().jumpToLatest}
          class="jump-button"
          onClick={() => scroller.scrollTo("bottom")}
        />
      )}
    </div>
  );
}

/** Follows the newest message, unless the user has scrolled up. */
function useFollowing() {
  const scroller = useMemo(() => new Scroller(), []);
  const content = useRef<HTMLDivElement>(null);
  const following = useSignal(true);

  function onScroll() {
    scroller.recordPosition(true);
    following.value = scroller.atBottom;
  }

  // The rows in the document are still the old ones here.
  scroller.recordPosition(true);
  useLayoutEffect(() => scroller.restorePosition());
  useEffect(() => {
    const observer = new ResizeObserver(() => scroller.restorePosition());
    observer.observe(scroller.element!);
    observer.observe(content.current!);
    return () => observer.disconnect();
  }, []);
  return { scroller, content, following: following.value, onScroll };
}

function Row({
  state,
  message,
  previous,
  quoted,
}: Props & { message: RoomMessage; previous?: proto.Record; quoted?: RoomMessage }) {
  const account = useContext(AccountContext);
  const { record, skippedBefore, admin, bot } = message;
  const timeMs = Number(record.sentAtMs);
  const startsDay = !previous || !isSameDay(Number(previous.sentAtMs), timeMs);
  const first = startsDay || skippedBefore > 0 || previous.sender !== record.sender;
  const own = record.sender === account?.me;
  // A stream ends with an edit.
  const edited = (record.changes?.edits ?? 0) > 0 && streamStateOf(record) === undefined;
  const reactions = record.changes?.reactions ?? [];
  const [name, hue] = [nameSender(message), pickHue(record.sender)];
  const classes = ["message", own && "own", first && "first", !own && !first && "indented"];
  return (
    <>
      {startsDay && <p class="divider">{formatDay(timeMs)}</p>}
      {skippedBefore > 0 && <p class="notice">{t().skippedRecords(skippedBefore)}</p>}
      <article class={classes.filter(Boolean).join(" ")} data-seq={record.seqId}>
        {!own && first ? (
          <span class={`avatar small ${hue}`} aria-hidden="true">
            {findInitial(name)}
          </span>
        ) : (
          <span class="visually-hidden">{own ? t().you : name}</span>
        )}
        <div class="bubble">
          {!own && first && (
            <span class="byline">
              <span class={`sender truncate ${hue}`}>{name}</span>
              {admin && <span class="tag">{t().admin}</span>}
              {bot && <span class="tag">{t().bot}</span>}
            </span>
          )}
          {record.removed ? (
            <p class="text muted">{t().recalledMessage}</p>
          ) : (
            <Content state={state} message={message} quoted={quoted} />
          )}
          <span class="meta">
            {edited && <span>{t().edited}</span>}
            <time>{formatTime(timeMs)}</time>
          </span>
          {reactions.length > 0 && (
            <div class="reactions">
              {reactions.map(({ reaction, count }) => (
                <span key={reaction}>
                  <bdi>{reaction}</bdi> {count}
                </span>
              ))}
            </div>
          )}
        </div>
      </article>
    </>
  );
}

function Content({ state, message: { record, bot }, quoted }: Props & { message: RoomMessage; quoted?: RoomMessage }) {
  const isSignedIn = useContext(AccountContext) !== undefined;
  const text = readText(record);
  const hasFiles = (record.extras?.media.length ?? 0) > 0;
  return (
    <>
      {record.extras?.replyTo && <Quote quoted={quoted} />}
      {hasFiles && isSignedIn && <Files state={state} record={record} />}
      {hasFiles && !isSignedIn && (
        <span class="label">
          <Paperclip size={14} />
          {t().signInForFiles}
        </span>
      )}
      {text && <RichText text={text} mentions={[]} isMarkdown={bot} />}
      {!text && !hasFiles && <p class="text muted">{summarizeContent(record)}</p>}
    </>
  );
}

function Quote({ quoted }: { quoted?: RoomMessage }) {
  const summary = quoted?.record.removed ? t().recalledMessage : quoted && summarizeContent(quoted.record, quoted.bot);
  return (
    <blockquote class="quote">
      {quoted && (
        <strong class="truncate" dir="auto">
          {nameSender(quoted)}
        </strong>
      )}
      <span class="truncate" dir="auto">
        {summary ?? t().earlierMessage}
      </span>
    </blockquote>
  );
}

/** The files have no origin, so the device keeps none. A recording plays only while its message is shown. */
function Files({ state, record }: Props & { record: proto.Record }) {
  const { playback } = useAccount();
  const isPlaying = () => record.extras?.media.includes(playback.track.peek()?.media ?? 0n);
  useEffect(() => () => void (isPlaying() && playback.stop()), []);
  const open = (file: Attached) => openDialog(<RoomPictures state={state} first={{ ...file, origin: record }} />);
  return <Attachments message={record} onOpen={open} />;
}

function RoomPictures({ state, first }: Props & { first: Shown }) {
  const shown = useSignal(first);
  const messages = state.value.messages.map(({ record }) => record);
  const removed = !messages.some(({ seqId, removed }) => seqId === shown.value.origin?.seqId && !removed);
  return <PictureViewer shown={shown} messages={messages} removed={removed} />;
}

function nameSender({ senderName, record }: RoomMessage): string {
  return senderName || (record.sender === SYSTEM_USER ? t().system : t().unknownUser);
}
