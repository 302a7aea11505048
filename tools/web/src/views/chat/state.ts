// The state of the open conversation, which its timeline, messages and composer share.

import { signal } from "@preact/signals";
import { toHex, type proto } from "skein-client";
import { describeError } from "../../errors.ts";
import type { Account } from "../../model/account.ts";
import { Receipts } from "../../model/receipts.ts";
import { isGroup } from "../../model/records.ts";
import { Timeline } from "../../model/timeline.ts";
import { showToast } from "../../ui/toast.tsx";
import { Scroller } from "./scroller.ts";

export class ChatState {
  readonly id: string;
  readonly conversation: Uint8Array;
  readonly isGroup: boolean;
  readonly timeline: Timeline;
  readonly receipts: Receipts;
  readonly scroller = new Scroller();
  /** The read cursor when the user opened or came back to the conversation, if there were unread messages. */
  readonly unreadAfter = signal<bigint>();
  /** The message that the user jumped to. */
  readonly highlighted = signal<bigint>();
  /** The search hit that the user has opened, until its row has appeared. */
  readonly openedHit = signal<bigint>();
  /** The message that the composer replies to or edits. */
  readonly subject = signal<{ action: "reply" | "edit"; message: proto.Record }>();

  private readonly unsubscribers: (() => void)[];

  constructor({ session }: Account, row: proto.Conversation) {
    this.id = toHex(row.conversation);
    this.conversation = row.conversation;
    this.isGroup = isGroup(row.conversation);
    this.timeline = new Timeline(session, row.conversation);
    this.receipts = new Receipts(session, row.conversation);
    this.unreadAfter.value = row.unread > 0n ? row.readSeq : undefined;
    // A reply would otherwise quote a text that is gone.
    this.unsubscribers = [
      session.on("record", ({ conversation, recalled }) => recalled && this.dropSubject(conversation, recalled.seqId)),
      session.on("remove", ({ conversation, fromSeq, toSeq }) => this.dropSubject(conversation, fromSeq, toSeq)),
    ];
  }

  close(): void {
    this.timeline.close();
    this.receipts.close();
    for (const unsubscribe of this.unsubscribers) unsubscribe();
  }

  /** Shows the first unread message, or else the newest. */
  showFirstUnread(): void {
    const unreadAfter = this.unreadAfter.peek();
    if (unreadAfter === undefined) return this.showNewest();
    this.show(unreadAfter + 1n, { highlight: false });
  }

  /** Goes back to the messages after `readSeq`, which may have scrolled past while the user was away. */
  showMissed(readSeq: bigint): void {
    this.unreadAfter.value = readSeq;
    const slice = this.timeline.slice.peek();
    if (!slice?.hasOlder || slice.firstSeq <= readSeq + 1n) return this.scroller.scrollTo(readSeq + 1n);
    // Newer rows have pushed the first missed ones out, and showing the newer ones would mark those as read.
    this.timeline.unload();
    this.showFirstUnread();
  }

  showNewest(): void {
    this.highlighted.value = undefined;
    if (this.timeline.slice.peek()?.hasNewer === false) return this.scroller.scrollTo("bottom");
    this.timeline.jumpToNewest(() => this.scroller.scrollAfterRender("bottom"));
  }

  /** Shows the message at `seqId`, or the next one that exists. */
  show(seqId: bigint, { highlight }: { highlight: boolean }): void {
    this.highlighted.value = highlight ? seqId : undefined;
    if (this.timeline.slice.peek()?.rows.some((row) => row.seqId === seqId)) return this.scroller.scrollTo(seqId);
    this.timeline
      .jumpTo(seqId, () => this.scroller.scrollAfterRender(seqId))
      .catch((error: unknown) => {
        if (this.timeline.slice.peek()) showToast(describeError(error));
        else this.showNewest();
      });
  }

  private dropSubject(conversation: Uint8Array, fromSeq: bigint, toSeq = fromSeq): void {
    const seqId = this.subject.value?.message.seqId ?? -1n;
    if (toHex(conversation) === this.id && fromSeq <= seqId && seqId <= toSeq) this.subject.value = undefined;
  }
}
