// The frame of the signed-in app: the connection banner, the panes and the overlays.

import { signal } from "@preact/signals";
import { MessagesSquare, WifiOff } from "lucide-preact";
import { useEffect, useMemo } from "preact/hooks";
import { hasCode } from "../errors.ts";
import { t } from "../i18n/index.ts";
import { startPush } from "../model/push.ts";
import { route, traversals } from "../route.ts";
import { closeDialog, DialogHost } from "../ui/dialog.tsx";
import { EmptyState, Spinner } from "../ui/layout.tsx";
import { closeMenu, MenuHost } from "../ui/menu.tsx";
import { ToastHost } from "../ui/toast.tsx";
import { startAlerts } from "./alerts.ts";
import { startCallAlerts } from "./call/alerts.ts";
import { Rings } from "./call/rings.tsx";
import { CallHost } from "./call/view.tsx";
import { PlaybackBar } from "./chat/audio.tsx";
import { Chat } from "./chat/chat.tsx";
import { guardDrafts } from "./chat/recovery.ts";
import { useAccount } from "./context.ts";
import { LoadFailureBar } from "./encryption/chat.tsx";
import { UnknownChat } from "./join.tsx";
import { NotificationOffer } from "./notification-offer.tsx";
import { SidePanel } from "./panels/panel.tsx";
import { UserRoom } from "./room/page.tsx";
import { startShortcuts } from "./shortcuts.ts";
import { Sidebar } from "./sidebar/sidebar.tsx";

export function Shell() {
  const account = useAccount();
  useEffect(() => startAlerts(account), [account]);
  useEffect(() => startCallAlerts(account), [account]);
  useEffect(() => startShortcuts(account), [account]);
  useEffect(() => startPush(account), [account]);
  useEffect(() => guardDrafts(account), [account]);
  useEffect(() => closeDialog, []);
  // What is open belongs to the screen that the user has just left.
  useEffect(() => traversals.subscribe(() => (closeMenu(), closeDialog())), []);
  return (
    <main class="shell">
      <div class="connection" role="status">
        <ConnectionBanner />
      </div>
      <LoadFailureBar />
      <Rings />
      <NotificationOffer />
      <PlaybackBar />
      <CallHost />
      <div class="panes">
        <Sidebar />
        <OpenConversation />
      </div>
      <DialogHost urgent={<Rings />} />
      <MenuHost />
      <ToastHost />
    </main>
  );
}

function ConnectionBanner() {
  const { status, offline, session } = useAccount();
  const closed = status.value.state === "closed";
  if (!closed && !offline.value) return null;
  const hasNoStore = closed && hasCode(status.value.error, "store_failed");
  return (
    <>
      <WifiOff size={15} />
      {hasNoStore ? t().refusals.store_failed : closed ? t().disconnected : t().offline}
      <button class="link" onClick={() => (closed ? location.reload() : session.reconnect())}>
        {t().reconnect}
      </button>
    </>
  );
}

function OpenConversation() {
  const { conversations, connection, offline } = useAccount();
  const { conversation: id, panel, room } = route.value;
  // On a narrow screen, opening a hit closes the search panel. The query is still there when the user returns.
  const query = useMemo(() => signal(""), [id]);
  if (room) return <UserRoom key={room} id={room} />;
  if (id === undefined) {
    return (
      <div class="pane welcome">
        <EmptyState icon={MessagesSquare} title={t().welcomeTitle} text={t().welcomeText} />
      </div>
    );
  }
  const row = conversations.row(id);
  if (!row) {
    const synced = connection.value !== undefined || offline.value;
    return (
      <div class="pane chat">
        {synced ? (
          <UnknownChat key={id} id={id} />
        ) : (
          <div class="empty">
            <Spinner />
          </div>
        )}
      </div>
    );
  }
  return (
    <>
      <Chat key={id} row={row} />
      {panel && <SidePanel key={id + panel} row={row} panel={panel} query={query} />}
    </>
  );
}
