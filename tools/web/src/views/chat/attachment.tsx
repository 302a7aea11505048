// Pictures, recordings and other files in messages.

import { useSignal } from "@preact/signals";
import { File as FileIcon } from "lucide-preact";
import { Kind } from "skein-client";
import type { Content } from "skein-client/view";
import { formatSize } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { readDescriptions, type Description } from "../../model/descriptions.ts";
import { findPlayer, isPicture, type Attached } from "../../model/media.ts";
import type { Origin } from "../../model/saved-pictures.ts";
import { reportFailure } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import { AudioPlayer } from "./audio.tsx";
import { Picture, PicturePlaceholder } from "./picture.tsx";
import { VideoPlayer } from "./video.tsx";

interface Props {
  message: Content;
  origin?: Origin;
  /** Shows a picture at its full size. */
  onOpen: (picture: Attached) => void;
}

export function Attachments(props: Props) {
  const { kind, extras } = props.message;
  const attached = useAccount().media.listAttached(extras?.media ?? []);
  if (!attached) return <PicturePlaceholder />;
  const descriptions = readDescriptions(extras);
  const files = attached.map((file) => (
    <Attachment key={file.id} file={file} description={descriptions.get(file.id)} {...props} />
  ));
  return kind === Kind.Image && files.length > 1 ? <div class="album">{files}</div> : <>{files}</>;
}

function Attachment({
  message: { kind },
  origin,
  onOpen,
  file,
  description,
}: Props & { file: Attached; description?: Description }) {
  const info = useAccount().media.info(file.id);
  const undecodable = useSignal(false);
  const onUndecodable = () => (undecodable.value = true);
  const isImage = kind === Kind.Image || file.thumbnail !== undefined;
  if (undecodable.value) return <FileCard id={file.id} />;
  if (info && findPlayer(info)) {
    const Player = findPlayer(info) === "audio" ? AudioPlayer : VideoPlayer;
    return <Player {...{ file, info, description, origin, onUndecodable }} />;
  }
  if (isImage && (!info || isPicture(info))) return <Picture {...{ file, origin, onOpen, onUndecodable }} />;
  return <FileCard id={file.id} />;
}

function FileCard({ id }: { id: bigint }) {
  const { media } = useAccount();
  const info = media.info(id);
  const name = info?.name || t().file;
  /** Undefined unless a download is running. */
  const receivedBytes = useSignal<number>();

  function download() {
    if (receivedBytes.value !== undefined) return;
    receivedBytes.value = 0;
    const saving = media.saveFile(id, name, ({ loaded }) => (receivedBytes.value = loaded));
    reportFailure(saving.finally(() => (receivedBytes.value = undefined)));
  }

  return (
    <button class="file" title={t().downloadFile(name)} onClick={download}>
      <FileIcon size={20} />
      <span class="row-text">
        <span class="row-title truncate" dir="auto">
          {name}
        </span>
        {receivedBytes.value === undefined ? (
          <span class="row-note">{info && (info.type ? formatSize(info.size) : t().fileUnavailable)}</span>
        ) : (
          <progress aria-label={t().downloading(name)} value={receivedBytes.value} max={info?.size} />
        )}
      </span>
    </button>
  );
}
