// One conversation: its messages, paging, typing, sending and marking as read.

import { useEffect, useMemo, useState, useSyncExternalStore } from "react";
import { wrongArgument } from "../arguments.js";
import { SkeinError } from "../error.js";
import { fromHex } from "../ids.js";
import type { PendingMessage } from "../replica/pending.js";
import { type NewMessage, toFields } from "../session/outgoing.js";
import { ignore } from "../view/ignore.js";
import type { SessionView } from "../view/index.js";
import { nameTypists } from "./conversations.js";
import { type MessageItem, Messages } from "./messages.js";
import { hasEnded, useOpened } from "./session.js";
import { useTracked } from "./tracked.js";

export interface TimelineOptions {
  /** Whether to mark the loaded messages as read while the page has the focus. Default: true. */
  markRead?: boolean | undefined;
  /** The `seqId` of a thread's root. `messages` are then that message and its replies, and `send` replies to it. */
  thread?: bigint | undefined;
}

export interface TimelineState {
  /** Oldest first, ending with those in the offline queue. Paging keeps at most 240 stored ones. */
  messages: MessageItem[];
  /** Set until the first page has loaded or failed. */
  loading: boolean;
  /** Why a page could not be loaded. The next connection, `loadOlder` and `loadNewer` try again. */
  error: unknown;
  hasOlder: boolean;
  /** Set once paging back has dropped the newest messages. */
  hasNewer: boolean;
  /** The names of those who are typing. */
  typing: string[];
  loadOlder: () => void;
  loadNewer: () => void;
  /** Resolves once the message is in the offline queue. A refusal by the server appears in `messages`. */
  send: (message: NewMessage) => Promise<PendingMessage>;
  /** Call this on every keystroke. It limits its own rate. */
  reportTyping: () => void;
}

/** `id` is a conversation's id in hexadecimal. Without one, the timeline is empty. A malformed one sets `error`. */
export function useTimeline(
  given: string | undefined,
  { markRead = true, thread }: TimelineOptions = {},
): TimelineState {
  const { view, status } = useOpened();
  const { id, idError } = useMemo(() => parseId(given), [given]);
  const model = useMessages(view, id, thread);
  const actions = useMemo(() => bindActions(view, id, thread, model), [view, id, thread, model]);
  const { lastSeq, ...state } = useTracked(() => {
    const isOver = view ? hasEnded(view) : status.state === "closed";
    const slice = isOver ? undefined : model?.timeline.slice.value;
    const error = idError ?? model?.timeline.error.value;
    return {
      messages: model?.list() ?? [],
      loading: id !== undefined && !isOver && !slice && error === undefined,
      error,
      hasOlder: slice?.hasOlder ?? false,
      hasNewer: slice?.hasNewer ?? false,
      typing: model ? nameTypists(model.view, model.timeline.conversation) : [],
      lastSeq: slice && model?.timeline.canMarkRead(slice.lastSeq) ? slice.lastSeq : undefined,
    };
  }, [view, status, model, id, idError]);
  const isSeen = useSyncExternalStore(watchFocus, hasFocus, () => false) && markRead;
  useEffect(() => {
    if (isSeen && lastSeq) model?.view.session.markRead(model.timeline.conversation, lastSeq).catch(ignore);
  }, [isSeen, model, lastSeq]);
  return { ...state, ...actions };
}

/** An id often comes from the page's address, so a wrong one must not throw. */
export function parseId(id: unknown): { id?: string; idError?: TypeError } {
  if (typeof id === "string" && /^[\da-f]{32}$/i.test(id)) return { id };
  return id ? { idError: wrongArgument("a conversation id", "a string of 32 hexadecimal digits", id) } : {};
}

/** The model listens to the session, so only an effect may create it. A render never gets another conversation's. */
function useMessages(
  view: SessionView | undefined,
  id: string | undefined,
  thread: bigint | undefined,
): Messages | undefined {
  const [opened, setOpened] = useState<{ id: string; model: Messages }>();
  useEffect(() => {
    if (!view || id === undefined) return;
    const model = new Messages(view, fromHex(id), thread);
    setOpened({ id, model });
    return () => {
      model.close();
      setOpened(undefined);
    };
  }, [view, id, thread]);
  const isCurrent = opened && opened.id === id && opened.model.view === view && opened.model.timeline.thread === thread;
  return isCurrent ? opened.model : undefined;
}

function bindActions(
  view: SessionView | undefined,
  id: string | undefined,
  thread: bigint | undefined,
  model: Messages | undefined,
) {
  const timeline = model?.timeline;
  const load = (page: "loadOlder" | "loadNewer") => () => {
    timeline?.retry();
    timeline?.[page]();
  };
  return {
    loadOlder: load("loadOlder"),
    loadNewer: load("loadNewer"),
    reportTyping: () => timeline && view?.activity.reportTyping(timeline.conversation),
    send: async (message: NewMessage) => {
      if (!view || id === undefined) throw new SkeinError("closed", "no conversation is open");
      if (timeline?.slice.peek()?.hasNewer) timeline.jumpToNewest();
      return view.session.enqueue(fromHex(id), thread ? toReply(message, thread) : message);
    },
  };
}

function toReply(message: NewMessage, thread: bigint): NewMessage {
  const fields = toFields(message);
  return { ...fields, extras: { ...fields.extras, thread } as typeof fields.extras };
}

/** Outside a browser, whatever is rendered counts as seen. */
function hasFocus(): boolean {
  return typeof document === "undefined" || (!document.hidden && document.hasFocus());
}

function watchFocus(changed: () => void): () => void {
  // `visibilitychange` bubbles from the document to the window.
  const events = typeof document === "undefined" ? [] : ["focus", "blur", "visibilitychange"];
  for (const event of events) addEventListener(event, changed);
  return () => events.forEach((event) => removeEventListener(event, changed));
}
