// Pictures, recordings and other files in messages.

import { useSignal } from "@preact/signals";
import { File as FileIcon } from "lucide-preact";
import { Kind } from "skein-client";
import { formatSize } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { findPlayer, isPicture, type Attached } from "../../model/media.ts";
import type { Origin } from "../../model/saved-pictures.ts";
import { reportFailure } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import { Picture, PicturePlaceholder } from "./picture.tsx";
import { AudioPlayer, VideoPlayer } from "./player.tsx";

interface Props {
  kind: number;
  origin?: Origin;
}

export function Attachments({ ids, ...props }: Props & { ids: bigint[] }) {
  const attached = useAccount().media.listAttached(ids);
  if (!attached) return <PicturePlaceholder />;
  return attached.map((file) => <Attachment key={file.id} file={file} {...props} />);
}

function Attachment({ file, kind, origin }: Props & { file: Attached }) {
  const info = useAccount().media.info(file.id);
  const undecodable = useSignal(false);
  const onUndecodable = () => (undecodable.value = true);
  const isImage = kind === Kind.Image || file.thumbnail !== undefined;
  if (undecodable.value) return <FileCard id={file.id} />;
  if (info && findPlayer(info)) {
    const Player = findPlayer(info) === "audio" ? AudioPlayer : VideoPlayer;
    return <Player {...{ file, info, origin, onUndecodable }} />;
  }
  if (isImage && (!info || isPicture(info))) return <Picture {...{ file, origin, onUndecodable }} />;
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
