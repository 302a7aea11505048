// The text in the composer, and what submitting it does.
//
// A new message is the conversation's draft until it is in the offline queue. An edit has a text of its own, and leaves
// the draft alone. A failure never loses the text.

import { useSignal } from "@preact/signals";
import { Kind, type proto } from "skein-client";
import { readText } from "../../model/records.ts";
import { reportFailure } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import { summarize } from "../describe.ts";
import { listMentioned } from "./mentions.tsx";
import type { ChatState } from "./state.ts";

export interface ComposedText {
  text: string;
  setText: (text: string) => void;
  submit: () => void;
}

export function useComposedText(chat: ChatState): ComposedText {
  const draft = useDraft(chat);
  const edit = useEdit(chat);
  return edit ?? draft;
}

function useDraft(chat: ChatState): ComposedText {
  const account = useAccount();
  const { drafts } = account.conversations;
  const text = drafts.get(chat.id) ?? "";
  const setText = (changed: string) => reportFailure(drafts.set(chat.id, changed));

  async function send(trimmed: string, original?: proto.Record) {
    const replyTo = original && {
      seqId: original.seqId,
      sender: original.sender,
      preview: summarize(account, original),
    };
    const extras = { mentions: listMentioned(account, chat, trimmed), replyTo };
    try {
      await account.session.enqueue(chat.conversation, { kind: Kind.Text, content: encode(trimmed), extras });
    } catch (error) {
      setText(trimmed + (drafts.get(chat.id) ?? ""));
      throw error;
    }
  }

  function submit() {
    if (text.trim() === "") return;
    reportFailure(send(text.trim(), chat.subject.value?.message));
    setText("");
    chat.subject.value = undefined;
    chat.showNewest();
  }

  return { text, setText, submit };
}

/** Returns undefined unless the user is editing a message. */
function useEdit(chat: ChatState): ComposedText | undefined {
  const account = useAccount();
  const subject = chat.subject.value;
  const typed = useSignal({ subject, text: "" });
  if (subject?.action !== "edit") return undefined;
  const { message } = subject;
  const text = typed.value.subject === subject ? typed.value.text : readText(message);

  async function save() {
    const { conversation, seqId } = message;
    const extras = { mentions: listMentioned(account, chat, text), replyTo: message.extras?.replyTo };
    chat.subject.value = undefined;
    if (text.trim() === readText(message)) return;
    try {
      await account.session.call("message.edit", { conversation, seqId, content: encode(text.trim()), extras });
    } catch (error) {
      chat.subject.value ??= subject;
      throw error;
    }
  }

  return {
    text,
    setText: (changed) => (typed.value = { subject, text: changed }),
    submit: () => text.trim() !== "" && reportFailure(save()),
  };
}

function encode(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}
