// A timeline's messages as plain values: the stored ones with the text that has been streamed so far, then the queued.

import { effect, signal } from "@preact/signals-core";
import type { SkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { isMessage, threadOf } from "../records.js";
import type { PendingMessage } from "../replica/pending.js";
import { type StreamSnapshot, type StreamState, streamStateOf } from "../stream/state.js";
import { type Delivery, type SessionView, Timeline, readText } from "../view/index.js";
import { hasEnded } from "./session.js";

export interface MessageItem {
  /** Unique in the conversation. It stays the same when a queued message has been stored. */
  key: string;
  sender: bigint;
  senderName: string;
  own: boolean;
  /** The text, or the caption of a file. Empty if the message was removed. */
  text: string;
  timeMs: number;
  removed: boolean;
  /** Whether earlier messages are missing just before this one, until the server's history is repaired. */
  followsGap?: boolean | undefined;
  /** Only for the user's own messages. */
  delivery: Delivery | "failed" | undefined;
  /** For a reply in a thread: the `seqId` of its root. */
  thread?: bigint | undefined;
  /** For the root of a thread that has replies. */
  replies?: { count: number; newestSeq: bigint; newestSenderName: string; newestTimeMs: number } | undefined;
  /** Only for streamed messages. */
  stream: StreamState | undefined;
  /** Why a queued message has failed. */
  error: SkeinError | undefined;
  /** Set once the server has stored the message. */
  record: proto.Record | undefined;
  /** Set while the message is in the offline queue. */
  pending: PendingMessage | undefined;
}

export class Messages {
  readonly timeline: Timeline;
  readonly #streamed = signal(new Map<bigint, StreamSnapshot>());
  readonly #watches = new Map<bigint, () => void>();
  readonly #stopWatching: () => void;

  constructor(
    readonly view: SessionView,
    conversation: Uint8Array,
    thread: bigint | undefined,
  ) {
    this.timeline = new Timeline(view, conversation, thread);
    this.#stopWatching = effect(() => this.#watchStreams(this.timeline.slice.value?.rows ?? []));
    this.timeline.jumpToNewest();
  }

  close(): void {
    this.#stopWatching();
    this.#watchStreams([]);
    this.timeline.close();
  }

  list(): MessageItem[] {
    if (hasEnded(this.view)) return this.#listUnsent();
    const slice = this.timeline.slice.value;
    const stored = (slice?.rows ?? []).filter(isMessage).map((record) => this.#describeStored(record));
    const afterGap = stored.find(({ record }) => record && slice?.gapBefore && record.seqId >= slice.gapBefore);
    if (afterGap) afterGap.followsGap = true;
    const queued = slice?.hasNewer ? [] : this.timeline.queued.value;
    return [...stored, ...queued.map((pending) => this.#describeQueued(pending))];
  }

  /** The app's own sign-out has deleted the queue. */
  #listUnsent(): MessageItem[] {
    const status = this.view.status.value;
    const isKept = status.state === "closed" && status.error !== undefined;
    return isKept ? this.timeline.queued.value.map((pending) => this.#describeQueued(pending)) : [];
  }

  #describeStored(record: proto.Record): MessageItem {
    const { sender, seqId, clientMsgId } = record;
    const own = sender === this.view.me;
    const streamed = streamStateOf(record) === "open" ? this.#streamed.value.get(seqId) : undefined;
    return {
      ...this.#describeSender(sender),
      key: own && clientMsgId.some(Boolean) ? toHex(clientMsgId) : String(seqId),
      text: streamed?.text ?? readText(record),
      timeMs: Number(record.sentAtMs),
      removed: record.removed,
      delivery: own ? this.timeline.receipts.delivery(seqId) : undefined,
      stream: streamed?.state ?? streamStateOf(record),
      thread: threadOf(record),
      replies: record.thread && this.#describeReplies(record.thread),
      error: undefined,
      record,
      pending: undefined,
    };
  }

  #describeQueued(pending: PendingMessage): MessageItem {
    const { message, queuedAtMs, error } = pending;
    return {
      ...this.#describeSender(this.view.me),
      key: toHex(message.clientMsgId) || `queued ${pending.id}`,
      text: readText(message),
      timeMs: queuedAtMs,
      removed: false,
      delivery: error ? "failed" : "sending",
      stream: undefined,
      thread: threadOf(message),
      error,
      record: undefined,
      pending,
    };
  }

  #describeReplies({ count, newestSeq, newestSender, newestAtMs }: proto.ThreadSummary): MessageItem["replies"] {
    const newestSenderName = this.#describeSender(newestSender).senderName;
    return { count, newestSeq, newestSenderName, newestTimeMs: Number(newestAtMs) };
  }

  #describeSender(sender: bigint) {
    const senderName = this.view.people.displayName(sender, this.timeline.conversation);
    return { sender, senderName, own: sender === this.view.me };
  }

  #watchStreams(rows: proto.Record[]): void {
    const open = rows.filter((row) => streamStateOf(row) === "open");
    for (const [seqId, stop] of this.#watches) {
      if (open.some((row) => row.seqId === seqId)) continue;
      stop();
      this.#watches.delete(seqId);
      this.#streamed.peek().delete(seqId);
    }
    for (const row of open.filter(({ seqId }) => !this.#watches.has(seqId))) {
      const show = (snapshot: StreamSnapshot) => {
        this.#streamed.value = new Map(this.#streamed.peek()).set(row.seqId, snapshot);
      };
      this.#watches.set(row.seqId, this.view.session.watchStream(row, show));
    }
  }
}
