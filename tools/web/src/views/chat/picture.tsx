// Pictures in messages. One is downloaded only when it nears the screen, and its original only when it is opened.

import { useSignal } from "@preact/signals";
import { ImageOff } from "lucide-preact";
import { useEffect, useRef } from "preact/hooks";
import { t } from "../../i18n/index.ts";
import type { Attached } from "../../model/media.ts";
import type { Origin } from "../../model/saved-pictures.ts";
import type { Shape } from "../../model/thumbnails.ts";
import { Spinner } from "../../ui/layout.tsx";
import { usePicture } from "../avatar.tsx";
import { useAccount } from "../context.ts";

const WIDTH_PX_MAX = 304;
const HEIGHT_PX_MAX = 384;
/** A thinner picture gets a margin, so that it can be tapped. */
const SIDE_PX_MIN = 48;
/** For a picture without a thumbnail, until it has loaded. */
const ASSUMED_SHAPE = { width: 900, height: 600 };

interface PictureProps {
  file: Attached;
  origin?: Origin;
  onOpen: (picture: Attached) => void;
  onUndecodable: () => void;
}

export function Picture({ file, origin, onOpen, onUndecodable }: PictureProps) {
  const name = useAccount().media.info(file.id)?.name || t().photo;
  const { ref, near, url, failed } = useNearbyPicture<HTMLButtonElement>(file.thumbnail ?? file, origin);
  const loadedShape = useSignal<Shape>();
  const shape = file.thumbnail ?? loadedShape.value;
  const open = () => onOpen(file);
  return (
    <button ref={ref} class="picture" style={fitFrame(shape)} aria-label={url ? undefined : name} onClick={open}>
      {url ? (
        <img
          src={url}
          alt={name}
          decoding="async"
          onLoad={({ currentTarget: image }) =>
            (loadedShape.value = { width: image.naturalWidth, height: image.naturalHeight })
          }
          onError={onUndecodable}
        />
      ) : failed ? (
        <ImageOff role="img" aria-label={t().fileUnavailable} />
      ) : (
        near && <Spinner />
      )}
    </button>
  );
}

export function PicturePlaceholder() {
  const { offline } = useAccount();
  return (
    <div class="picture" style={fitFrame()}>
      {offline.value ? <ImageOff role="img" aria-label={t().fileUnavailable} /> : <Spinner />}
    </div>
  );
}

/** Loads a picture once the element with `ref` is on the screen. A thumbnail is small, so it loads a screen earlier. */
export function useNearbyPicture<E extends HTMLElement>(
  picture: { id: bigint; width?: number } | undefined,
  origin?: Origin,
) {
  const ref = useRef<E>(null);
  const near = useSignal(false);
  useEffect(() => {
    const options = { root: ref.current!.closest(".timeline"), rootMargin: picture?.width ? "100% 0px" : "0px" };
    const observer = new IntersectionObserver((entries) => {
      near.value ||= entries.some((entry) => entry.isIntersecting);
    }, options);
    observer.observe(ref.current!);
    return () => observer.disconnect();
  }, []);
  return { ref, near: near.value, ...usePicture(near.value ? picture?.id : undefined, origin) };
}

/** Returns the style of a frame with the picture's shape. */
export function fitFrame({ width, height }: Shape = ASSUMED_SHAPE) {
  const scale = Math.min(1, WIDTH_PX_MAX / width, HEIGHT_PX_MAX / height);
  const fitSide = (side: number) => Math.max(SIDE_PX_MIN, Math.round(side * scale));
  return { width: `${fitSide(width)}px`, aspectRatio: `${fitSide(width)} / ${fitSide(height)}` };
}
