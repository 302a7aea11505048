// The picture viewer, which steps through the pictures in the loaded part of a timeline or a room.

import { useSignal, type Signal } from "@preact/signals";
import { ChevronLeft, ChevronRight, Download } from "lucide-preact";
import { useEffect, useLayoutEffect } from "preact/hooks";
import { Kind, type proto } from "skein-client";
import { t } from "../../i18n/index.ts";
import { isPicture, type Attached, type Media } from "../../model/media.ts";
import type { Origin } from "../../model/saved-pictures.ts";
import { IconButton } from "../../ui/button.tsx";
import { closeDialog, Dialog } from "../../ui/dialog.tsx";
import { Spinner } from "../../ui/layout.tsx";
import { reportFailure } from "../../ui/toast.tsx";
import { usePicture } from "../avatar.tsx";
import { useAccount } from "../context.ts";
import type { ChatState } from "./state.ts";
import { useMessage } from "./use-message.ts";

export type Shown = Attached & { origin?: Origin };

interface ViewerProps {
  shown: Signal<Shown>;
  messages: proto.Record[];
  /** Whether the shown picture's message is gone, which closes the viewer. */
  removed?: boolean;
}

export function ChatPictures({ chat, first }: { chat: ChatState; first: Shown }) {
  const shown = useSignal(first);
  const removed = useMessage(chat, shown.value.origin?.seqId)?.removed;
  return <PictureViewer shown={shown} messages={chat.timeline.slice.value?.rows ?? []} removed={removed} />;
}

export function PictureViewer({ shown, messages, removed }: ViewerProps) {
  const { media } = useAccount();
  const { id, origin } = shown.value;
  const name = media.info(id)?.name || t().photo;
  const pictures = listPictures(media, messages);
  const index = pictures.findIndex((one) => one.id === id && one.origin?.seqId === origin?.seqId);
  const [previous, next] = index < 0 ? [] : [pictures[index - 1], pictures[index + 1]];
  const show = (picture?: Shown) => picture && (shown.value = picture);
  useEffect(() => void (removed && closeDialog()), [removed]);
  useLayoutEffect(() => {
    // The focus may be nowhere, once the button that had it is disabled.
    const onKeyDown = ({ key }: KeyboardEvent) => show({ ArrowLeft: previous, ArrowRight: next }[key]);
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  });
  return (
    <Dialog title={name} class="viewer">
      <FullImage key={id} picture={shown.value} />
      <div class="dialog-buttons">
        <IconButton
          icon={ChevronLeft}
          label={t().previousPicture}
          disabled={!previous}
          onClick={() => show(previous)}
        />
        <IconButton icon={Download} label={t().download} onClick={() => reportFailure(media.saveFile(id, name))} />
        <IconButton icon={ChevronRight} label={t().nextPicture} disabled={!next} onClick={() => show(next)} />
      </div>
    </Dialog>
  );
}

/** Shows the thumbnail until the original has loaded. A click switches between the whole picture and a closer view. */
function FullImage({ picture: { id, thumbnail } }: { picture: Shown }) {
  const original = usePicture(id);
  const preview = usePicture(thumbnail?.id);
  const url = original.url ?? preview.url;
  const zoomed = useSignal(false);
  return (
    <div class="full-image" onClick={(event) => event.target === event.currentTarget && closeDialog()}>
      {url && (
        <button aria-label={t().zoom} aria-pressed={zoomed.value} onClick={() => (zoomed.value = !zoomed.value)}>
          <img src={url} alt={t().photo} width={thumbnail?.width} />
        </button>
      )}
      {!original.url && <span class="video-status">{original.failed ? t().fileUnavailable : <Spinner />}</span>}
    </div>
  );
}

function listPictures(media: Media, messages: proto.Record[]): Shown[] {
  return messages
    .filter((message) => message.kind === Kind.Image)
    .flatMap((origin) => (media.listAttached(origin.extras?.media ?? []) ?? []).map((file) => ({ ...file, origin })))
    .filter(({ id }) => {
      const info = media.info(id);
      return info && isPicture(info);
    });
}
