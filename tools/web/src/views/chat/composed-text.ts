// The text in the composer, and what submitting it does.
//
// A new message is the conversation's draft until it is in the offline queue. An edit has a text of its own, and leaves
// the draft alone. A failure never loses the text.

import { Kind, toHex, type PendingMessage, type proto } from "skein-client";
import { readText } from "skein-client/view";
import { UserError } from "../../errors.ts";
import { t } from "../../i18n/index.ts";
import type { Account } from "../../model/account.ts";
import { makePreview, type Caption } from "../../model/uploads.ts";
import { reportFailure } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import { summarize } from "../describe.ts";
import { listMentioned } from "./mentions.tsx";
import type { ChatState } from "./state.ts";
import { useMessage } from "./use-message.ts";

export interface ComposedText {
  text: string;
  setText: (text: string) => void;
  canSubmit: boolean;
  submit: () => void;
}

export function useComposedText(chat: ChatState): ComposedText {
  const draft = useDraft(chat);
  const edit = useEdit(chat);
  return edit ?? draft;
}

/** Returns the quote for the next message, if the user is replying. */
export function useReply(chat: ChatState): Caption["replyTo"] {
  const account = useAccount();
  const reply = chat.subject?.action === "reply" ? chat.subject : undefined;
  const original = useMessage(chat, reply?.seqId);
  return reply && { seqId: reply.seqId, sender: reply.sender, preview: original ? summarize(account, original) : "" };
}

function useDraft(chat: ChatState): ComposedText {
  const account = useAccount();
  const { drafts, session } = account;
  const replyTo = useReply(chat);
  const text = drafts.text(chat.draftId);
  const canSubmit = text.trim() !== "";
  const setText = (changed: string) => reportFailure(drafts.setText(chat.draftId, changed));

  async function send(content: string) {
    const { subject } = chat;
    const extras = { mentions: listMentioned(account, chat, content), replyTo, thread: chat.thread };
    const queuing = session.enqueue(chat.conversation, { kind: Kind.Text, content, extras });
    reportFailure(drafts.clear(chat.draftId));
    chat.showNewest();
    try {
      await queuing;
    } catch (error) {
      setText(content + drafts.text(chat.draftId));
      chat.setSubject(chat.subject ?? subject);
      throw error;
    }
  }

  return { text, setText, canSubmit, submit: () => canSubmit && reportFailure(send(text.trim())) };
}

/** Returns undefined unless the user is editing a message. One that was queued may have been sent meanwhile. */
function useEdit(chat: ChatState): ComposedText | undefined {
  const account = useAccount();
  const subject = chat.subject?.action === "edit" ? chat.subject : undefined;
  const stored = useMessage(chat, subject?.seqId);
  if (!subject) return undefined;
  const isSubject = ({ clientMsgId }: { clientMsgId: Uint8Array }) => toHex(clientMsgId) === subject.clientMsgId;
  const queued = chat.timeline.queued.value.find(({ message }) => isSubject(message));
  const message = stored ?? chat.timeline.slice.value?.rows.find((row) => row.sender === account.me && isSubject(row));
  const text = subject.text.trim();
  // A file needs no caption.
  const canSubmit = text !== "" || Boolean(queued?.files ?? message?.extras?.media.length);

  async function save() {
    // The request would wait for a connection, and meanwhile the edit would seem to be saved.
    if (!queued && account.offline.value) throw new UserError(t().unreachable);
    if (!queued) {
      if (!message) throw new UserError(t().editedMessageMissing);
      const edit = { seqId: message.seqId, text };
      return account.drafts.submitEdit(chat.draftId, edit, () => editStored(account, chat, message, text));
    }
    chat.setSubject();
    try {
      await editQueued(account, chat, queued, text);
    } catch (error) {
      chat.setSubject(chat.subject ?? subject);
      throw error;
    }
  }

  return {
    text: subject.text,
    setText: (changed) => chat.setSubject({ ...subject, text: changed }),
    canSubmit,
    submit: () => canSubmit && reportFailure(save()),
  };
}

async function editStored(account: Account, chat: ChatState, message: proto.Record, text: string): Promise<void> {
  if (text === readText(message)) return;
  const { conversation, seqId } = message;
  const [file] = message.extras?.media ?? [];
  const extras = reviseExtras(account, chat, message, text, file ? account.media.info(file)?.name : "");
  await account.session.call("message.edit", { conversation, seqId, content: new TextEncoder().encode(text), extras });
}

async function editQueued(account: Account, chat: ChatState, { id, message, files }: PendingMessage, text: string) {
  const extras = reviseExtras(account, chat, message, text, files?.[0]?.name);
  const result = await account.session.editPending(id, { content: text, extras });
  if (result === "too_late") throw new UserError(t().tooLateToChange);
}

/** An edit replaces all extras, so it repeats the quote and the files. */
function reviseExtras(
  account: Account,
  chat: ChatState,
  { kind, extras }: proto.Record | proto.Outgoing,
  text: string,
  fileName = "",
) {
  const { replyTo, media, mentionsAll, extra } = extras ?? {};
  const preview = kind === Kind.Text ? "" : makePreview(kind, text, fileName);
  return { replyTo, media, mentionsAll, extra, preview, mentions: listMentioned(account, chat, text) };
}
