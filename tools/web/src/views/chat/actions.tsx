// What the user can do with a message: react, reply, copy, forward, pin, edit, report, delete and recall.

import { useSignal } from "@preact/signals";
import { Copy, Forward, MessagesSquare, Pencil, Reply, SmilePlus, Trash2, Undo2, Users } from "lucide-preact";
import { callStatusOf, Kind, streamStateOf, threadOf, toHex, unreadableOf, type proto } from "skein-client";
import { canManage, cutPreview, readText, SYSTEM_USER } from "skein-client/view";
import { UserError } from "../../errors.ts";
import { isolate } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import type { Account } from "../../model/account.ts";
import { readDescriptions } from "../../model/descriptions.ts";
import { showThread } from "../../route.ts";
import { containsText } from "../../text/matches.ts";
import { closeDialog, confirmAction, Dialog, openDialog } from "../../ui/dialog.tsx";
import { SearchField } from "../../ui/form.tsx";
import { moveFocus } from "../../ui/keyboard.ts";
import { usePaging } from "../../ui/layout.tsx";
import { openMenu } from "../../ui/menu.tsx";
import { reportFailure, showToast } from "../../ui/toast.tsx";
import { ConversationAvatar } from "../avatar.tsx";
import { useAccount } from "../context.ts";
import { makeBanAction } from "../panels/bans.tsx";
import { makeMessageReport } from "../report.tsx";
import { pickEmoji } from "./emoji-picker.tsx";
import { makePinAction } from "./pins.tsx";
import { ReactorsDialog, toggleReaction } from "./reactions.tsx";
import type { ChatState } from "./state.ts";

const REACTIONS = ["👍", "❤️", "😂", "🎉", "😮", "😢", "🙏"];

export function openMessageMenu(account: Account, chat: ChatState, message: proto.Record, anchor: DOMRect): void {
  const { session, conversations, me } = account;
  const { conversation, seqId } = message;
  const row = conversations.row(chat.id);
  const active = row?.active ?? false;
  const moderates = row !== undefined && chat.isGroup && canManage(conversations.group(row));
  const isFromOtherUser = message.sender !== me && message.sender !== SYSTEM_USER;
  const isGrowing = streamStateOf(message) === "open";
  const isCall = callStatusOf(message) !== undefined;
  const canCopy = !isGrowing && !isCall && !unreadableOf(message);
  const text = isCall ? "" : readText(message);
  const reactions = REACTIONS.map((emoji) => {
    return { emoji, label: t().reactWith(emoji), run: () => toggleReaction(account, message, emoji) };
  });
  const react = () => pickEmoji(t().moreReactions, anchor, (emoji) => toggleReaction(account, message, emoji));
  const showReactors = () => openDialog(<ReactorsDialog message={message} moderates={active && moderates} />);
  const copy = () => reportFailure(navigator.clipboard.writeText(text).then(() => showToast(t().copied)));
  const replyInThread = () => showThread(chat.id, threadOf(message) ?? seqId);
  const forward = () => openDialog(<ForwardDialog message={message} />);
  const recall = () =>
    confirmAction(t().recall, t().recallQuestion, () =>
      message.sender === me
        ? session.call("message.recall", { conversation, seqId })
        : session.call("group.remove_content", { field: "message", conversation, seqId }),
    );
  const hide = () =>
    confirmAction(t().hideMessage, t().hideMessageQuestion, () =>
      session.call("message.hide", { conversation, seqId }),
    );
  openMenu({
    label: t().messageActions,
    anchor,
    emoji: active ? reactions : undefined,
    items: [
      active && { icon: SmilePlus, label: t().moreReactions, run: react },
      active && { icon: Reply, label: t().reply, run: () => chat.startReply(message) },
      active && !chat.thread && { icon: MessagesSquare, label: t().replyInThread, run: replyInThread },
      Boolean(message.changes?.reactions.length) && { icon: Users, label: t().whoReacted, run: showReactors },
      text !== "" && isSecureContext && { icon: Copy, label: t().copy, run: copy },
      // A copy would outlive a disappearing message.
      message.expiresAtMs === 0n && canCopy && { icon: Forward, label: t().forward, run: forward },
      row !== undefined && conversations.canPin(row) && makePinAction(account, row, seqId),
      active && isEditable(account, message) && { icon: Pencil, label: t().edit, run: () => chat.startEdit(message) },
      isFromOtherUser && makeMessageReport(account, message),
      { icon: Trash2, label: t().hideMessage, danger: true, run: hide },
      active && (message.sender === me || moderates) && { icon: Undo2, label: t().recall, danger: true, run: recall },
      active && moderates && isFromOtherUser && makeBanAction(conversation, message.sender),
    ],
  });
}

export function isEditable({ me, session }: Account, message: proto.Record): boolean {
  if (message.seqId < (session.encryption.encryptedFrom(message.conversation) ?? 0n)) return false;
  const isFixed = message.removed || streamStateOf(message) === "open" || callStatusOf(message) !== undefined;
  return message.sender === me && isEditableKind(message.kind) && !isFixed;
}

/** A text can be edited, and so can the caption of a file. */
export function isEditableKind(kind: number): boolean {
  return ([Kind.Text, Kind.Image, Kind.Voice, Kind.Video, Kind.File] as number[]).includes(kind);
}

function ForwardDialog({ message }: { message: proto.Record }) {
  const account = useAccount();
  const query = useSignal("");
  const { shown, moreButton } = usePaging(
    account.conversations.list.value.filter((row) => row.active && containsText(account.title(row), query.value)),
  );

  async function forwardTo(row: proto.Conversation) {
    const [{ keys, session }, title] = [account, isolate(account.title(row))];
    const forward = async () => {
      await forwardMessage(account, message, row.conversation);
      showToast(t().forwardedTo(title));
    };
    const isSecret = message.seqId >= (session.encryption.encryptedFrom(message.conversation) ?? Infinity);
    if (isSecret && !keys.isEncrypted(row.conversation) && !message.extras?.media.length)
      return confirmAction(t().forward, t().forwardUnencrypted(title), forward);
    closeDialog();
    await forward();
  }

  return (
    <Dialog title={t().forwardTo}>
      <SearchField label={t().search} text={query} />
      <div class="dialog-list" onKeyDown={(event) => moveFocus(event, ".row")}>
        {shown.map((row) => (
          <button key={toHex(row.conversation)} class="row" onClick={() => reportFailure(forwardTo(row))}>
            <ConversationAvatar row={row} size="small" />
            <span class="row-title truncate" dir="auto">
              {account.title(row)}
            </span>
          </button>
        ))}
        {shown.length === 0 && <p class="hint">{t().noResults}</p>}
        {moreButton}
      </div>
    </Dialog>
  );
}

/** Sends a copy without the original's quote and mentions. Only the server can copy a merged forward. */
function forwardMessage({ session, keys }: Account, message: proto.Record, to: Uint8Array): Promise<unknown> {
  const { conversation, seqId, kind, content, extras } = message;
  // The server keeps a bundle's files, and the mark of an interrupted text.
  const needsServer = kind === Kind.MergedForward || streamStateOf(message) === "interrupted";
  if ((needsServer || extras?.media.length) && (keys.isEncrypted(conversation) || keys.isEncrypted(to)))
    throw new UserError(t().cannotForwardEncrypted);
  if (needsServer) return session.call("message.forward", { conversation, seqIds: [seqId], toConversation: to });
  const preview = extras?.preview || cutPreview(readText(message));
  const copied = { preview, media: extras?.media, extra: readDescriptions(extras).size > 0 ? extras?.extra : "" };
  return session.enqueue(to, { kind: kind === Kind.Text ? Kind.Forward : kind, content, extras: copied });
}
