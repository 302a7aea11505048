// Calls within a chat: the buttons that start one, and its message.

import { Phone, PhoneMissed, Video } from "lucide-preact";
import { callStatusOf, toHex, type proto } from "skein-client";
import { isGroup, isSystemLog } from "skein-client/view";
import { hasCode, UserError } from "../../errors.ts";
import { t } from "../../i18n/index.ts";
import type { Account } from "../../model/account.ts";
import { IconButton } from "../../ui/button.tsx";
import { confirmAction } from "../../ui/dialog.tsx";
import { reportFailure } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import { describeCall } from "../describe.ts";

export function CallButtons({ row }: { row: proto.Conversation }) {
  const account = useAccount();
  const { calls, people, me } = account;
  const { conversation, peer } = row;
  const isPerson = !isGroup(conversation) && !isSystemLog(conversation) && peer !== me && !people.isBot(peer);
  if (!isPerson || !row.active || people.contact(peer)?.blocked) return null;
  const start = (video: boolean) => ({
    disabled: calls.isJoining.value || calls.active.value !== undefined,
    onClick: () => reportFailure(startCall(account, conversation, video)),
  });
  return (
    <>
      <IconButton icon={Phone} label={t().startAudioCall} {...start(false)} />
      <IconButton icon={Video} label={t().startVideoCall} {...start(true)} />
    </>
  );
}

/** A call that another device has left open blocks a new one, so the user is offered its end. */
async function startCall(account: Account, conversation: Uint8Array, video: boolean): Promise<void> {
  try {
    await account.calls.start(conversation, video);
  } catch (error) {
    if (!hasCode(error, "not_allowed")) throw error;
    const open = await account.session.calls.find(conversation).catch(console.debug);
    if (!open) throw new UserError(t().cannotCall);
    confirmEnd(account, open);
  }
}

function confirmEnd({ session }: Account, { conversation, seqId }: { conversation: Uint8Array; seqId: bigint }): void {
  const end = () => session.call("call.end", { conversation, seqId, force: true });
  confirmAction(t().endCall, t().endCallElsewhereQuestion, end);
}

export function CallMessage({ message }: { message: proto.Record }) {
  const account = useAccount();
  const { active, isJoining } = account.calls;
  const status = callStatusOf(message);
  const own = message.sender === account.me;
  const isMissed = status === "missed" && !own;
  const Icon = isMissed ? PhoneMissed : message.extras?.call?.video ? Video : Phone;
  const isHere =
    isJoining.value || (active.value && toHex(active.value.call.conversation) === toHex(message.conversation));
  return (
    <div class="call-message">
      <Icon size={18} class={isMissed ? "danger" : ""} />
      <p class="text">{describeCall(account, message)}</p>
      {(status === "answered" || (status === "ringing" && own)) && !isHere && (
        <button class="link" onClick={() => confirmEnd(account, message)}>
          {t().endCall}
        </button>
      )}
    </div>
  );
}
