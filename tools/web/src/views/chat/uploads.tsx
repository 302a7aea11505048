// Choosing files to send, and the progress of their uploads.

import { useSignal } from "@preact/signals";
import { File as FileIcon, Pencil, RotateCw, X } from "lucide-preact";
import { useEffect, useLayoutEffect, useMemo } from "preact/hooks";
import type { PendingMessage } from "skein-client";
import { describeError } from "../../errors.ts";
import { formatSize } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { blankMetadata } from "../../model/boxes.ts";
import type { Recovered } from "../../model/draft-files.ts";
import { correctType } from "../../model/file-types.ts";
import { isPhoto } from "../../model/photos.ts";
import { IconButton } from "../../ui/button.tsx";
import { FormDialog, openDialog } from "../../ui/dialog.tsx";
import { usesTouch } from "../../ui/keyboard.ts";
import { reportFailure, showToast } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import { useReply } from "./composed-text.ts";
import { listMentioned, SuggestionList } from "./mentions.tsx";
import { cancelQueued } from "./queued.tsx";
import type { ChatState } from "./state.ts";
import { useTextField } from "./text-field.ts";

/** Browsers often have no type for these. */
const RAW_PHOTO_NAME = /\.(arw|cr[23]|dng|jxl|nef|orf|raf|rw2)$/i;

/** Shows the files and asks for a caption, so that a stray paste or drop sends nothing. */
export function offerFiles(chat: ChatState, files: File[]): void {
  if (files.length === 0) return;
  void Promise.all(files.map(correctType)).then((typed) => showChosenFiles(chat, typed));
}

export function showChosenFiles(chat: ChatState, files: File[], recovered?: Recovered): void {
  openDialog(<SendFilesDialog chat={chat} files={files} recovered={recovered} />);
}

export function UploadList({ chat }: { chat: ChatState }) {
  const uploads = chat.timeline.queued.value.filter(({ files }) => files);
  if (uploads.length === 0) return null;
  return (
    <ul class="uploads">
      {uploads.map((upload) => (
        <UploadRow key={upload.id} chat={chat} upload={upload} />
      ))}
    </ul>
  );
}

/** The message that the user was writing becomes the caption, and its quote that of the first file. */
function SendFilesDialog({ chat, files, recovered }: { chat: ChatState; files: File[]; recovered?: Recovered }) {
  const account = useAccount();
  const isEditing = chat.subject?.action === "edit";
  const caption = useSignal(recovered?.details.caption ?? (isEditing ? "" : account.drafts.text(chat.draftId)));
  const draft = useMemo(() => recovered?.draft ?? account.draftFiles.create(chat.draftId, "chosen"), []);
  useLayoutEffect(() => {
    if (!recovered) draft.save(files, { caption: caption.value });
    return () => void draft.discard();
  }, []);
  const replyTo = useReply(chat);
  const { field, attributes, suggestions } = useTextField(
    chat,
    caption.value,
    (text) => draft.setCaption((caption.value = text)),
    sendOnEnter,
  );
  useEffect(() => void (usesTouch() || field.current?.focus()), []);

  function sendOnEnter({ key, shiftKey }: KeyboardEvent) {
    if (key !== "Enter" || shiftKey || usesTouch()) return false;
    field.current?.form?.requestSubmit();
    return true;
  }

  async function send() {
    const text = caption.value.trim();
    const errors = await account.uploads.add(chat.conversation, files, {
      text,
      mentions: listMentioned(account, chat, text),
      replyTo,
      thread: chat.thread,
    });
    if (!isEditing) reportFailure(account.drafts.clear(chat.draftId));
    await draft.discard();
    if (errors.length > 0) showToast(describeError(errors[0]));
    chat.showNewest();
  }

  return (
    <FormDialog title={t().attach} submitLabel={t().send} onSubmit={send}>
      <ul>
        {files.map((file) => (
          <ChosenFile key={file} file={file} />
        ))}
      </ul>
      <label class="field">
        <span>{t().caption}</span>
        <textarea {...attributes} class="input" rows={2} />
      </label>
      <SuggestionList suggestions={suggestions} />
    </FormDialog>
  );
}

function ChosenFile({ file }: { file: File }) {
  const url = useMemo(() => URL.createObjectURL(file), [file]);
  useEffect(() => () => URL.revokeObjectURL(url), [url]);
  const readable = useSignal(isPhoto(file));
  const canBeBlanked = useSignal(false);
  useEffect(() => reportFailure(blankMetadata(file).then(({ isClean }) => (canBeBlanked.value = isClean))), [file]);
  const isFromCamera = /^(image|video)\/(?!svg|bmp)/.test(file.type) || RAW_PHOTO_NAME.test(file.name);
  return (
    <li class="file chosen">
      {readable.value ? <img src={url} alt="" onError={() => (readable.value = false)} /> : <FileIcon size={20} />}
      <span class="row-text">
        <span class="row-title truncate" dir="auto">
          {file.name}
        </span>
        <span class="row-note">
          {formatSize(file.size)}
          {isFromCamera && !readable.value && !canBeBlanked.value && ` · ${t().keepsLocation}`}
        </span>
      </span>
    </li>
  );
}

function UploadRow({ chat, upload }: { chat: ChatState; upload: PendingMessage }) {
  const { session, uploads, offline } = useAccount();
  const { id, error } = upload;
  // The optional files are thumbnails.
  const files = upload.files!.filter(({ optional }) => !optional);
  const name = files.map((file) => file.name || t().voiceNote).join(", ");
  const size = files.reduce((sum, file) => sum + file.size, 0);
  const failed = error !== undefined;
  return (
    <li class="composer-context">
      <FileIcon size={20} />
      <span class="row-text">
        <span class="row-line">
          <span class="row-title truncate" dir="auto">
            {name}
          </span>
          <span class="muted">{offline.value ? t().waitingForConnection : formatSize(size)}</span>
        </span>
        {failed ? (
          <span class="danger" role="alert">
            {describeError(error)}
          </span>
        ) : (
          <progress aria-label={t().uploading(name)} value={uploads.progress(id)} />
        )}
      </span>
      {failed && <IconButton icon={RotateCw} label={t().retry} onClick={() => reportFailure(session.retry(id))} />}
      {upload.editable && (
        <IconButton icon={Pencil} label={t().editCaption(name)} onClick={() => chat.startQueuedEdit(upload)} />
      )}
      <IconButton
        icon={X}
        label={t().cancelUpload(name)}
        onClick={() => reportFailure(cancelQueued(session, upload))}
      />
    </li>
  );
}
