// A room's public page: its newest messages as they arrive, for a user who need not be a member, or for a guest.

import { useSignal, type Signal } from "@preact/signals";
import { ArrowLeft, MessageCircleOff, MessagesSquare, WifiOff } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { fromHex, Guest, type Room, type RoomState, type RoomStatus, type SkeinError } from "skein-client";
import { baseUrl } from "../../base.ts";
import { describeError, hasCode, isUnreachable } from "../../errors.ts";
import { t } from "../../i18n/index.ts";
import { navigate } from "../../route.ts";
import { IconButton } from "../../ui/button.tsx";
import { EmptyState, Spinner } from "../../ui/layout.tsx";
import { useAccount } from "../context.ts";
import { RoomComposer } from "./composer.tsx";
import { RoomMessages } from "./messages.tsx";

interface Watched {
  room: Signal<Room | undefined>;
  state: Signal<RoomState>;
  retry: () => void;
}

const CONNECTING: RoomState = { status: { state: "connecting" }, settings: undefined, messages: [], skipped: 0 };

/** Give it the `id` as its key, like `GuestRoom`. */
export function UserRoom({ id }: { id: string }) {
  const { session, conversations } = useAccount();
  const watched = useWatch(() => ({ room: session.openRoom(fromHex(id)) }));
  const { settings } = watched.state.value;
  const room = watched.room.value;
  const back = <IconButton icon={ArrowLeft} label={t().back} class="back-button" onClick={() => navigate({})} />;
  const openChat = conversations.row(id)?.active && (
    <IconButton icon={MessagesSquare} label={t().openChat} onClick={() => navigate({ conversation: id })} />
  );
  return (
    <RoomPane watched={watched} before={back} after={openChat}>
      {room && settings?.watchersPost && !settings.adminsPost ? (
        <RoomComposer room={room} />
      ) : (
        <ClosedComposer text={t().watchersCannotPost} />
      )}
    </RoomPane>
  );
}

export function GuestRoom({ id, onSignIn }: { id: string; onSignIn: () => void }) {
  const watched = useWatch(() => {
    const guest = new Guest({ url: baseUrl });
    return { room: guest.openRoom(fromHex(id)), guest };
  });
  const signIn = (
    <button class="button primary" onClick={onSignIn}>
      {t().signIn}
    </button>
  );
  const { status } = watched.state.value;
  return (
    <main class="shell">
      <div class="connection" role="status">
        {status.state === "connecting" && isUnreachable(status.error) && (
          <>
            <WifiOff size={15} />
            {t().roomOffline}
          </>
        )}
      </div>
      <div class="panes">
        <RoomPane watched={watched} signIn={signIn}>
          <ClosedComposer text={t().watchingAsGuest} />
        </RoomPane>
      </div>
    </main>
  );
}

interface PaneProps {
  watched: Watched;
  /** A guest's button. */
  signIn?: ComponentChildren;
  /** The buttons on either side of the title. */
  before?: ComponentChildren;
  after?: ComponentChildren;
  /** What stands below the messages. */
  children: ComponentChildren;
}

function RoomPane({ watched: { state, retry }, signIn, before, after, children }: PaneProps) {
  const { status, settings } = state.value;
  const subtitle = [describeStatus(status), settings?.description].filter(Boolean).join(" · ");
  return (
    <section class="pane chat room" aria-labelledby="chat-title">
      <div class="pane-header">
        {before}
        <div class="chat-title">
          <h1 id="chat-title" class="truncate" dir="auto">
            {settings?.name || t().room}
          </h1>
          {subtitle && <p class="truncate muted">{subtitle}</p>}
        </div>
        {after}
        {status.state !== "ended" && signIn}
      </div>
      {status.state === "ended" ? (
        <EmptyState icon={MessageCircleOff} {...explainEnd(status.error, signIn !== undefined, settings !== undefined)}>
          {signIn}
          <button class="button" onClick={retry}>
            {t().retry}
          </button>
        </EmptyState>
      ) : settings ? (
        <>
          <RoomMessages state={state} />
          {children}
        </>
      ) : (
        <div class="empty">
          <Spinner />
          {status.state === "connecting" && status.error && <p class="muted">{describeError(status.error)}</p>}
        </div>
      )}
    </section>
  );
}

function ClosedComposer({ text }: { text: string }) {
  return (
    <div class="composer">
      <div class="composer-box hint">{text}</div>
    </div>
  );
}

/** Keeps a room open while the component is mounted, and with it the guest that `open` may have created. */
function useWatch(open: () => { room: Room; guest?: Guest }): Watched {
  const [room, state, attempts] = [useSignal<Room>(), useSignal(CONNECTING), useSignal(0)];
  useEffect(() => {
    const opened = open();
    room.value = opened.room;
    state.value = opened.room.state;
    const stopListening = opened.room.on("change", (changed) => (state.value = changed));
    return () => {
      stopListening();
      opened.room.close();
      opened.guest?.close();
    };
  }, [attempts.value]);
  return { room, state, retry: () => void attempts.value++ };
}

function describeStatus({ state }: RoomStatus): string {
  return { connecting: t().connecting, live: t().live, ended: "" }[state];
}

/** The server does not tell a guest whether a room is for users or does not exist. */
function explainEnd(error: SkeinError | undefined, isGuest: boolean, wasLive: boolean) {
  if (hasCode(error, "banned")) return { title: t().bannedFromRoom };
  if (isGuest && hasCode(error, "forbidden")) return { title: t().signInToWatch, text: t().noGuests };
  if (!hasCode(error, "no_such_conversation"))
    return { title: t().roomUnavailable, text: error && describeError(error) };
  return { title: wasLive ? t().roomClosed : t().roomUnavailable, text: isGuest ? t().roomMayNeedSignIn : undefined };
}
