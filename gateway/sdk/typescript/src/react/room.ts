// A room, as the provider's user or a guest sees it.

import { useEffect, useMemo, useState } from "react";
import { SkeinError, toSkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import { fromHex } from "../ids.js";
import { Guest } from "../room/guest.js";
import type { Room, RoomMessage, RoomState } from "../room/room.js";
import type { NewMessage } from "../session/outgoing.js";
import type { Session } from "../session/session.js";
import { SYSTEM_USER, type ViewOptions, readText } from "../view/index.js";
import { ENGLISH } from "../view/session-view.js";
import { useOpened } from "./session.js";
import { parseId } from "./timeline.js";

export interface UseRoomOptions extends ViewOptions {
  /** The server on which to watch as a guest. The hook then needs no `<SkeinProvider>`, and ignores one. */
  guestUrl?: string | undefined;
}

export interface RoomItem extends RoomMessage {
  /** Unique in the room. */
  key: string;
  own: boolean;
  /** The text, or the caption of a file. Empty if the message was removed. */
  text: string;
  timeMs: number;
}

export interface UseRoomState extends RoomState {
  readonly messages: readonly RoomItem[];
  /** Whether the room's settings let this watcher post. */
  readonly canPost: boolean;
  /** Resolves once the server has stored the message, and rejects with its refusal. */
  readonly post: (message: NewMessage) => Promise<proto.Record>;
}

interface Shown {
  /** Tells the room of the present arguments from an earlier one. */
  identity: object;
  state: RoomState;
  room?: Room;
}

const CONNECTING: RoomState = { status: { state: "connecting" }, settings: undefined, messages: [], skipped: 0 };

/** `id` is a group's id in hexadecimal. Without one, the room stays `connecting`. A malformed one ends it. */
export function useRoom(given: string | undefined, { guestUrl, labels }: UseRoomOptions = {}): UseRoomState {
  const { view, status } = useOpened(guestUrl !== undefined);
  const session = view?.session;
  const { id, idError } = useMemo(() => parseId(given), [given]);
  const identity = useMemo(() => ({}), [id, guestUrl, session]);
  const [shown, setShown] = useState<Shown>();
  useEffect(() => {
    const source = guestUrl ?? session;
    if (id === undefined || source === undefined) return;
    try {
      return follow(source, id, (state, room) => setShown({ identity, state, room }));
    } catch (error) {
      return setShown({ identity, state: endWith(error) });
    }
  }, [identity]);

  const current = shown?.identity === identity ? shown : undefined;
  const failure = idError ?? (status.state === "closed" ? status.error : undefined);
  const state = useMemo(() => current?.state ?? (failure ? endWith(failure) : CONNECTING), [current, failure]);
  const { system, unknownUser } = labels?.() ?? ENGLISH;
  const messages = useMemo(
    () =>
      state.messages.map((message): RoomItem => {
        const { record } = message;
        const senderName = message.senderName || (record.sender === SYSTEM_USER ? system : unknownUser);
        const [own, timeMs] = [record.sender === session?.user.id, Number(record.sentAtMs)];
        return { ...message, key: String(record.seqId), senderName, own, text: readText(record), timeMs };
      }),
    [state.messages, session, system, unknownUser],
  );
  const room = current?.room;
  const post = useMemo(
    () => (message: NewMessage) => room?.post(message) ?? Promise.reject(new SkeinError("closed", "no room is open")),
    [room],
  );
  const isOpen = state.settings?.watchersPost === true && !state.settings.adminsPost;
  return { ...state, messages, canPost: isOpen && session !== undefined && state.status.state !== "ended", post };
}

/** Opens a room in a session, or as a guest at a URL. Returns a function that closes it. */
function follow(source: Session | string, id: string, show: (state: RoomState, room: Room) => void): () => void {
  const owner = typeof source === "string" ? new Guest({ url: source }) : source;
  const room = owner.openRoom(fromHex(id));
  const stopListening = room.on("change", (state) => show(state, room));
  show(room.state, room);
  return () => {
    stopListening();
    room.close();
    if (owner instanceof Guest) owner.close();
  };
}

function endWith(cause: unknown): RoomState {
  return { ...CONNECTING, status: { state: "ended", error: toSkeinError(cause, "closed") } };
}
