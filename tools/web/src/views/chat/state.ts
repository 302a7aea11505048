// The state of the open conversation or of a thread in it, which its timeline, messages and composer share.

import { signal } from "@preact/signals";
import { toHex, type PendingMessage, type proto } from "skein-client";
import { isGroup, readText, Timeline } from "skein-client/view";
import { describeError } from "../../errors.ts";
import type { Account } from "../../model/account.ts";
import { nameThreadDraft, type Drafts, type Subject } from "../../model/drafts.ts";
import { reportFailure, showToast } from "../../ui/toast.tsx";
import { Scroller } from "./scroller.ts";

export class ChatState {
  readonly id: string;
  /** Names the draft, of which each thread has its own. */
  readonly draftId: string;
  readonly conversation: Uint8Array;
  readonly isGroup: boolean;
  readonly timeline: Timeline;
  readonly scroller = new Scroller();
  /** The read cursor when the user opened or came back to the conversation, if there were unread messages. */
  readonly unreadAfter = signal<bigint>();
  /** The message that the user jumped to. */
  readonly highlighted = signal<bigint>();
  /** The search hit that the user has opened, until its row has appeared. */
  readonly openedHit = signal<bigint>();
  private readonly drafts: Drafts;

  constructor(
    account: Account,
    row: proto.Conversation,
    /** The root, if this is a thread. */
    readonly thread?: bigint,
  ) {
    this.id = toHex(row.conversation);
    this.draftId = thread ? nameThreadDraft(this.id, thread) : this.id;
    this.conversation = row.conversation;
    this.isGroup = isGroup(row.conversation);
    this.timeline = new Timeline(account, row.conversation, thread);
    this.drafts = account.drafts;
    this.unreadAfter.value = row.unread > 0n ? row.readSeq : undefined;
  }

  close(): void {
    this.timeline.close();
  }

  /** The message that the composer replies to or edits. */
  get subject(): Subject | undefined {
    return this.drafts.subject(this.draftId);
  }

  setSubject(subject?: Subject): void {
    reportFailure(this.drafts.setSubject(this.draftId, subject));
  }

  startReply({ seqId, sender }: proto.Record): void {
    this.setSubject({ action: "reply", seqId, sender });
  }

  startEdit(message: proto.Record): void {
    this.setSubject({ action: "edit", seqId: message.seqId, text: readText(message) });
  }

  startQueuedEdit({ message }: PendingMessage): void {
    this.setSubject({ action: "edit", clientMsgId: toHex(message.clientMsgId), text: readText(message) });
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
}
