// The open conversation: its header, timeline and composer.

import { useSignal, useSignalEffect } from "@preact/signals";
import { ArrowLeft, ArrowUpToLine, Info, Lock, Search } from "lucide-preact";
import { useEffect, useMemo } from "preact/hooks";
import type { proto } from "skein-client";
import { canManage, countUnread, isGroup, isSystemLog } from "skein-client/view";
import { t } from "../../i18n/index.ts";
import { navigate, requestedMessage, route, type Panel } from "../../route.ts";
import { IconButton } from "../../ui/button.tsx";
import { reportFailure } from "../../ui/toast.tsx";
import { ConversationAvatar } from "../avatar.tsx";
import { CallButtons } from "../call/chat.tsx";
import { useAccount } from "../context.ts";
import { describePresence, describeTyping } from "../describe.ts";
import { EncryptionBar } from "../encryption/chat.tsx";
import { Rejoin } from "../join.tsx";
import { Composer } from "./composer.tsx";
import { PinBar } from "./pins.tsx";
import { ChatState } from "./state.ts";
import { TimelineView } from "./timeline.tsx";
import { offerFiles, UploadList } from "./uploads.tsx";

interface Props {
  chat: ChatState;
  row: proto.Conversation;
}

export function Chat({ row }: { row: proto.Conversation }) {
  const { keys } = useAccount();
  const chat = useChatState(row);
  const { body, dropHandlers } = useChatBody(chat, row);
  return (
    <section class="pane chat" aria-labelledby="chat-title" {...dropHandlers}>
      <Header chat={chat} row={row} />
      {keys.isEncrypted(row.conversation) && <EncryptionBar row={row} />}
      <PinBar chat={chat} row={row} />
      {body}
    </section>
  );
}

/** The inside of the panel that shows a thread. */
export function Thread({ row, root }: { row: proto.Conversation; root: bigint }) {
  const account = useAccount();
  const chat = useMemo(() => new ChatState(account, row, root), []);
  const { body, dropHandlers } = useChatBody(chat, row);
  useEffect(() => {
    chat.showFirstUnread();
    return () => chat.close();
  }, []);
  return (
    <div class="pane thread" {...dropHandlers}>
      {body}
    </div>
  );
}

/** The timeline and the composer, and the handlers for the element on which files can be dropped. */
function useChatBody(chat: ChatState, row: proto.Conversation) {
  const blocked = useAccount().people.contact(row.peer)?.blocked ?? false;
  const { dragging, dropHandlers } = useFileDrop((files) => row.active && !blocked && offerFiles(chat, files));
  const body = (
    <>
      <TimelineView chat={chat} />
      {row.active && !blocked ? <Composer chat={chat} /> : <ClosedComposer chat={chat} row={row} />}
      {dragging && <div class="drop-target">{t().dropFiles}</div>}
    </>
  );
  return { body, dropHandlers };
}

function useChatState(row: proto.Conversation): ChatState {
  const account = useAccount();
  const chat = useMemo(() => new ChatState(account, row), []);
  useEffect(() => {
    if (requestedMessage.value?.conversation !== chat.id && chat.highlighted.value === undefined)
      chat.showFirstUnread();
    account.people.refreshProfile(row.peer);
    return () => chat.close();
  }, []);
  useSignalEffect(() => {
    const request = requestedMessage.value;
    if (request?.conversation !== chat.id) return;
    requestedMessage.value = undefined;
    chat.openedHit.value = request.seqId;
    chat.show(request.seqId, { highlight: true });
  });
  return chat;
}

function Header({ chat, row }: Props) {
  const account = useAccount();
  const typing = describeTyping(account, row);
  const members = row.active ? t().members(row.memberCount) : "";
  const status = typing || (chat.isGroup ? members : describePresence(account, row.peer));
  const group = chat.isGroup && row.active ? account.conversations.group(row) : undefined;
  const requests = canManage(group) ? group?.requests?.length : 0;
  const open = route.value.panel;
  const toggle = (panel: Panel) => ({
    "aria-expanded": open === panel,
    onClick: () => navigate({ conversation: chat.id, panel: open === panel ? undefined : panel }),
  });
  return (
    <div class="pane-header">
      <IconButton
        icon={ArrowLeft}
        label={t().back}
        class="back-button"
        count={account.conversations.unreadCount.value - countUnread(row)}
        onClick={() => navigate({})}
      />
      <ConversationAvatar row={row} size="small" />
      <div class="chat-title">
        <h1 id="chat-title" class="truncate" dir="auto">
          {account.title(row)}
        </h1>
        {status && <p class={typing ? "truncate activity" : "truncate muted"}>{status}</p>}
      </div>
      {account.keys.isEncrypted(row.conversation) && (
        <span class="encrypted" role="img" aria-label={t().encrypted} title={t().encrypted}>
          <Lock size={16} />
        </span>
      )}
      <CallButtons row={row} />
      <IconButton
        icon={ArrowUpToLine}
        label={t().jumpToStart}
        class="wide-only"
        onClick={() => chat.show(1n, { highlight: false })}
      />
      {!isSystemLog(row.conversation) && (
        <>
          <IconButton icon={Search} label={t().searchInChat} {...toggle("search")} />
          <IconButton icon={Info} label={t().details} count={requests} {...toggle("details")} />
        </>
      )}
    </div>
  );
}

/** Says why the user cannot write here. */
function ClosedComposer({ chat, row }: Props) {
  const { people } = useAccount();
  return (
    <div class="composer">
      <UploadList chat={chat} />
      <div class="composer-box hint">
        {isSystemLog(row.conversation) ? t().systemChat : row.active ? t().youBlocked : t().notMember}
        {!row.active && isGroup(row.conversation) && <Rejoin id={chat.id} />}
        {row.active && (
          <button class="link" onClick={() => reportFailure(people.changeContact("block.remove", row.peer))}>
            {t().unblock}
          </button>
        )}
      </div>
    </div>
  );
}

function useFileDrop(use: (files: File[]) => void) {
  const dragging = useSignal(false);
  const dropHandlers = {
    onDragOver(event: DragEvent) {
      dragging.value = event.dataTransfer?.types.includes("Files") ?? false;
      if (dragging.value) event.preventDefault();
    },
    onDragLeave() {
      dragging.value = false;
    },
    onDrop(event: DragEvent) {
      dragging.value = false;
      if (!event.dataTransfer?.files.length) return;
      event.preventDefault();
      use([...event.dataTransfer.files]);
    },
  };
  return { dragging: dragging.value, dropHandlers };
}
