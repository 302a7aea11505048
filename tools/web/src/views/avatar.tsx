// Avatars. Only an uploaded picture is shown: an avatar that is a URL would reveal the reader to another host.

import { useSignal } from "@preact/signals";
import { Megaphone } from "lucide-preact";
import { useEffect } from "preact/hooks";
import { toHex, type proto } from "skein-client";
import { isGroup, Standing, SYSTEM_USER } from "skein-client/view";
import { isPicture, parseMediaId } from "../model/media.ts";
import type { Origin } from "../model/saved-pictures.ts";
import { useAccount } from "./context.ts";

/** The number of `hue-*` classes in the style sheet. */
const HUES = 7n;
const graphemes = new Intl.Segmenter();

type Size = "small" | "large";

interface UserAvatarProps {
  user: bigint;
  /** The group whose nickname gives the initial. */
  conversation?: Uint8Array;
  size?: Size;
  withPresence?: boolean;
}

export function UserAvatar({ user, conversation, size, withPresence }: UserAvatarProps) {
  const { people, activity } = useAccount();
  if (user === SYSTEM_USER) {
    return (
      <span class={`avatar system ${size ?? ""}`} aria-hidden="true">
        <Megaphone size={size ? 18 : 22} />
      </span>
    );
  }
  const online = withPresence && activity.presence(user)?.standing === Standing.ONLINE;
  const classes = [pickHue(user), size, online && "online"];
  return (
    <Avatar name={people.displayName(user, conversation)} avatar={people.profile(user)?.avatar} classes={classes} />
  );
}

export function ConversationAvatar({ row, size }: { row: proto.Conversation; size?: Size }) {
  const { conversations } = useAccount();
  if (!isGroup(row.conversation)) return <UserAvatar user={row.peer} size={size} withPresence={size !== "large"} />;
  const classes = [pickHue(BigInt(`0x${toHex(row.conversation)}`)), size, "group"];
  return <Avatar name={row.title} avatar={row.active ? conversations.group(row)?.avatar : ""} classes={classes} />;
}

export function pickHue(id: bigint): string {
  return `hue-${id % HUES}`;
}

export function findInitial(name: string): string | undefined {
  return graphemes.segment(name).containing(0)?.segment.slice(0, 16).toUpperCase();
}

/** Returns the URL of an uploaded picture once it has loaded. A failed download is repeated on the next connection. */
export function usePicture(id: bigint | undefined, origin?: Origin): { url?: string; failed?: boolean } {
  const { media, connection, offline } = useAccount();
  const result = useSignal<{ id?: bigint; url?: string; failed?: boolean }>({});
  const info = id === undefined ? undefined : media.info(id);
  const size = info && isPicture(info) ? info.size : undefined;
  useEffect(() => {
    if (id === undefined || size === undefined) return;
    media.loadPicture(id, size, origin).then(
      (url) => (result.value = { id, url }),
      () => (result.value = { id, failed: true }),
    );
  }, [id, size, connection.value]);
  return result.value.id === id ? result.value : { failed: offline.value };
}

function Avatar({ name, avatar = "", classes }: { name: string; avatar?: string; classes: unknown[] }) {
  const { url } = usePicture(parseMediaId(avatar));
  return (
    <span class={["avatar", ...classes].filter(Boolean).join(" ")} aria-hidden="true">
      {url ? <img src={url} alt="" /> : findInitial(name)}
    </span>
  );
}
