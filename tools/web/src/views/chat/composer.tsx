// The field in which the user writes, replies and edits.
//
// Enter sends, except while an input method is composing, with Shift, and on a touch screen.

import { useSignal, useSignalEffect } from "@preact/signals";
import { Check, Mic, Paperclip, Pencil, Reply, SendHorizontal, Smile, X } from "lucide-preact";
import { useEffect, useLayoutEffect } from "preact/hooks";
import { t } from "../../i18n/index.ts";
import type { Account } from "../../model/account.ts";
import { canRecord } from "../../model/recorder.ts";
import { IconButton } from "../../ui/button.tsx";
import { chooseFiles } from "../../ui/form.tsx";
import { usesTouch } from "../../ui/keyboard.ts";
import { useAccount } from "../context.ts";
import { describeSender, summarize } from "../describe.ts";
import { isEditable } from "./actions.tsx";
import { pickEmoji } from "./emoji-picker.tsx";
import { loadMentionNames, SuggestionList } from "./mentions.tsx";
import { recoverDrafts } from "./recovery.ts";
import type { ChatState } from "./state.ts";
import { useComposedText } from "./composed-text.ts";
import { useMessage } from "./use-message.ts";
import { useTextField } from "./text-field.ts";
import { offerFiles, UploadList } from "./uploads.tsx";
import { RecordingBar } from "./voice-note.tsx";

export function Composer({ chat }: { chat: ChatState }) {
  const account = useAccount();
  const { subject } = chat;
  const label = chat.thread ? t().replyInThread : t().message;
  const editing = subject?.action === "edit";
  const { text, setText, canSubmit, submit } = useComposedText(chat);
  const recording = useSignal(account.recordings.has(chat.draftId));
  const { field, attributes, suggestions, insertText } = useTextField(chat, text, onTyped, handleKey);

  useLayoutEffect(() => fitHeight(field.current!), [text]);
  useEffect(() => {
    // A side panel that opened together with the conversation keeps the focus.
    const focusIsTaken = !chat.thread && document.activeElement?.closest(".side-panel");
    if (subject || !(usesTouch() || focusIsTaken)) field.current?.focus();
  }, [subject?.action, subject?.seqId, recording.value]);
  useEffect(() => recoverDrafts(account, chat, () => (recording.value = true)), []);
  useSignalEffect(() => loadMentionNames(account, chat));

  function onTyped(typed: string) {
    setText(typed);
    if (!editing && typed) account.activity.reportTyping(chat.conversation);
  }

  /** Returns true if the key had a meaning here. */
  function handleKey({ key, shiftKey, altKey }: KeyboardEvent): boolean {
    if (key === "Enter" && !shiftKey && !usesTouch()) submit();
    else if (key === "Escape" && subject) chat.setSubject();
    else if (key === "ArrowUp" && !altKey && text === "" && !subject) editLastMessage(account, chat);
    else return false;
    return true;
  }

  function pasteFiles(event: ClipboardEvent) {
    // Office programs put a picture of the copied text beside the text itself.
    if (!event.clipboardData?.files.length || event.clipboardData.types.includes("text/rtf")) return;
    event.preventDefault();
    offerFiles(chat, [...event.clipboardData.files]);
  }

  return (
    <div class="composer">
      <SuggestionList suggestions={suggestions} />
      <div class="composer-box">
        <UploadList chat={chat} />
        <Subject chat={chat} />
        {recording.value && <RecordingBar chat={chat} onDone={() => (recording.value = false)} />}
        <div class="composer-input" hidden={recording.value}>
          <IconButton
            icon={Paperclip}
            label={t().attach}
            onClick={() => chooseFiles({ multiple: true }, (files) => offerFiles(chat, files))}
          />
          <textarea {...attributes} rows={1} aria-label={label} placeholder={label} onPaste={pasteFiles} />
          <IconButton
            icon={Smile}
            label={t().emoji}
            aria-haspopup="dialog"
            onClick={(event) =>
              pickEmoji(t().emoji, event.currentTarget.getBoundingClientRect(), (emoji) => insertText(0, emoji))
            }
          />
          {canRecord && text === "" && !editing && (
            <IconButton icon={Mic} label={t().recordVoiceNote} onClick={() => (recording.value = true)} />
          )}
          <IconButton
            icon={editing ? Check : SendHorizontal}
            label={editing ? t().save : t().send}
            class="primary"
            disabled={!canSubmit}
            onClick={() => {
              submit();
              field.current?.focus();
            }}
          />
        </div>
      </div>
    </div>
  );
}

/** Shows which message the user is replying to or editing. */
function Subject({ chat }: { chat: ChatState }) {
  const account = useAccount();
  const { subject } = chat;
  const message = useMessage(chat, subject?.seqId);
  // The message was removed while the app was closed.
  useEffect(() => void (message?.removed && chat.setSubject()), [message?.removed]);
  if (!subject) return null;
  const nameSender = (user: bigint) =>
    user === account.me ? t().yourself : describeSender(account, user, chat.conversation);
  return (
    <div class="composer-context" role="status">
      {subject.action === "edit" ? <Pencil size={20} /> : <Reply size={20} />}
      <span class="row-text">
        <span class="row-title truncate" dir="auto">
          {subject.action === "edit" ? t().editing : t().replyingTo(nameSender(subject.sender))}
        </span>
        <span class="muted truncate" dir="auto">
          {message ? summarize(account, message) : subject.seqId !== undefined && t().earlierMessage}
        </span>
      </span>
      <IconButton icon={X} label={t().cancel} onClick={() => chat.setSubject()} />
    </div>
  );
}

export function fitHeight(field: HTMLTextAreaElement): void {
  // The parent keeps its height during the measurement, or the timeline above it would grow and lose its position.
  const parent = field.parentElement!;
  parent.style.height = `${parent.offsetHeight}px`;
  field.style.height = "auto";
  if (field.value) field.style.height = `${field.scrollHeight}px`;
  parent.style.height = "";
}

function editLastMessage(account: Account, chat: ChatState): void {
  const message = chat.timeline.slice.value?.rows.findLast((row) => isEditable(account, row));
  if (message) chat.startEdit(message);
}
