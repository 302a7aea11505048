// The field in which the user writes, replies and edits.
//
// Enter sends, except while an input method is composing, with Shift, and on a touch screen.

import { useSignal, useSignalEffect } from "@preact/signals";
import { Check, Mic, Paperclip, Pencil, Reply, SendHorizontal, Smile, X } from "lucide-preact";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { t } from "../../i18n/index.ts";
import type { Account } from "../../model/account.ts";
import { canRecord } from "../../model/recorder.ts";
import { IconButton } from "../../ui/button.tsx";
import { chooseFiles } from "../../ui/form.tsx";
import { isComposing, usesTouch } from "../../ui/keyboard.ts";
import { useAccount } from "../context.ts";
import { describeSender, summarize } from "../describe.ts";
import { isEditable } from "./actions.tsx";
import { pickEmoji } from "./emoji-picker.tsx";
import { loadMentionNames, SuggestionList, SUGGESTIONS_ID, useSuggestions } from "./mentions.tsx";
import type { ChatState } from "./state.ts";
import { useComposedText } from "./composed-text.ts";
import { offerFiles, UploadList } from "./uploads.tsx";
import { RecordingBar } from "./voice-note.tsx";

export function Composer({ chat }: { chat: ChatState }) {
  const account = useAccount();
  const field = useRef<HTMLTextAreaElement>(null);
  const subject = chat.subject.value;
  const { text, setText, submit } = useComposedText(chat);
  const recording = useSignal(false);
  const caret = useSignal(0);
  const suggestions = useSuggestions(chat, text.slice(0, caret.value), insertText);
  const suggesting = suggestions.users.length > 0;

  useLayoutEffect(() => fitHeight(field.current!), [text]);
  useEffect(() => {
    // A side panel that opened together with the conversation keeps the focus.
    const focusIsTaken = document.activeElement?.closest(".side-panel");
    if (subject || !(usesTouch() || focusIsTaken)) field.current?.focus();
  }, [subject, recording.value]);
  useSignalEffect(() => loadMentionNames(account, chat));

  function readField() {
    setText(field.current!.value);
    caret.value = field.current!.selectionStart;
    if (subject?.action !== "edit" && field.current!.value) account.activity.reportTyping(chat.conversation);
  }

  /** Inserts text at the caret, in place of the selection and the `replacedLength` characters before it. */
  function insertText(replacedLength: number, inserted: string) {
    const { selectionStart, selectionEnd } = field.current!;
    field.current!.setRangeText(inserted, selectionStart - replacedLength, selectionEnd, "end");
    field.current!.focus();
    readField();
  }

  /** Returns true if the key had a meaning here. */
  function handleKey({ key, shiftKey, altKey }: KeyboardEvent): boolean {
    if (suggestions.handleKey(key)) return true;
    if (key === "Enter" && !shiftKey && !usesTouch()) submit();
    else if (key === "Escape" && subject) chat.subject.value = undefined;
    else if (key === "ArrowUp" && !altKey && text === "") editLastMessage(account, chat);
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
          <textarea
            ref={field}
            rows={1}
            dir="auto"
            value={text}
            aria-label={t().message}
            placeholder={t().message}
            aria-controls={suggesting ? SUGGESTIONS_ID : undefined}
            aria-activedescendant={suggesting ? `${SUGGESTIONS_ID}-${suggestions.selected}` : undefined}
            onInput={readField}
            onKeyDown={(event) => !isComposing(event) && handleKey(event) && event.preventDefault()}
            onKeyUp={(event) => (caret.value = event.currentTarget.selectionStart)}
            onClick={(event) => (caret.value = event.currentTarget.selectionStart)}
            onPaste={pasteFiles}
          />
          <IconButton
            icon={Smile}
            label={t().emoji}
            aria-haspopup="dialog"
            onClick={() => pickEmoji(t().emoji, (emoji) => insertText(0, emoji))}
          />
          {canRecord && text === "" && !subject && (
            <IconButton icon={Mic} label={t().recordVoiceNote} onClick={() => (recording.value = true)} />
          )}
          <IconButton
            icon={subject?.action === "edit" ? Check : SendHorizontal}
            label={subject?.action === "edit" ? t().save : t().send}
            class="primary"
            disabled={text.trim() === ""}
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
  if (!chat.subject.value) return null;
  const { action, message } = chat.subject.value;
  const sender = message.sender === account.me ? t().yourself : describeSender(account, message.sender);
  return (
    <div class="composer-context" role="status">
      {action === "edit" ? <Pencil size={20} /> : <Reply size={20} />}
      <span class="row-text">
        <span class="row-title truncate" dir="auto">
          {action === "edit" ? t().editing : t().replyingTo(sender)}
        </span>
        <span class="muted truncate" dir="auto">
          {summarize(account, message)}
        </span>
      </span>
      <IconButton icon={X} label={t().cancel} onClick={() => (chat.subject.value = undefined)} />
    </div>
  );
}

function fitHeight(field: HTMLTextAreaElement): void {
  // The parent keeps its height during the measurement, or the timeline above it would grow and lose its position.
  const parent = field.parentElement!;
  parent.style.height = `${parent.offsetHeight}px`;
  field.style.height = "auto";
  if (field.value) field.style.height = `${field.scrollHeight}px`;
  parent.style.height = "";
}

function editLastMessage({ me }: Account, chat: ChatState): void {
  const message = chat.timeline.slice.value?.rows.findLast((row) => isEditable(row, me));
  if (message) chat.subject.value = { action: "edit", message };
}
