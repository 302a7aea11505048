// Choosing files to send, and the progress of their uploads.

import { useSignal } from "@preact/signals";
import { File as FileIcon, RotateCw, X } from "lucide-preact";
import { useEffect, useMemo } from "preact/hooks";
import { toHex, type PendingMessage } from "skein-client";
import { describeError } from "../../errors.ts";
import { formatSize } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { blankMetadata } from "../../model/boxes.ts";
import { correctType } from "../../model/file-types.ts";
import { isPhoto } from "../../model/photos.ts";
import { IconButton } from "../../ui/button.tsx";
import { FormDialog, openDialog } from "../../ui/dialog.tsx";
import { Field } from "../../ui/form.tsx";
import { reportFailure, showToast } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import type { ChatState } from "./state.ts";

/** Browsers often have no type for these. */
const RAW_PHOTO_NAME = /\.(arw|cr[23]|dng|jxl|nef|orf|raf|rw2)$/i;

/** Shows the files and asks for a caption, so that a stray paste or drop sends nothing. */
export function offerFiles(chat: ChatState, files: File[]): void {
  if (files.length === 0) return;
  void Promise.all(files.map(correctType)).then((typed) => openDialog(<SendFilesDialog chat={chat} files={typed} />));
}

export function UploadList({ chat }: { chat: ChatState }) {
  const uploads = useAccount().pending.value.filter(
    ({ message, files }) => files && toHex(message.conversation) === chat.id,
  );
  if (uploads.length === 0) return null;
  return (
    <ul class="uploads">
      {uploads.map((upload) => (
        <UploadRow key={upload.id} upload={upload} />
      ))}
    </ul>
  );
}

function SendFilesDialog({ chat, files }: { chat: ChatState; files: File[] }) {
  const { uploads } = useAccount();

  async function send(read: (field: string) => string) {
    const errors = await uploads.add(chat.conversation, files, read("caption").trim());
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
      <Field label={t().caption} name="caption" />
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

function UploadRow({ upload: { id, files, error } }: { upload: PendingMessage }) {
  const { session, uploads, offline } = useAccount();
  const file = files![0]!;
  const name = file.name || t().voiceNote;
  const failed = error !== undefined;
  return (
    <li class="composer-context">
      <FileIcon size={20} />
      <span class="row-text">
        <span class="row-line">
          <span class="row-title truncate" dir="auto">
            {name}
          </span>
          <span class="muted">{offline.value ? t().waitingForConnection : formatSize(file.size)}</span>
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
      <IconButton icon={X} label={t().cancelUpload(name)} onClick={() => reportFailure(session.discard(id))} />
    </li>
  );
}
