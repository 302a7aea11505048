// The warnings of an encrypted chat: that this device needs a key, who has changed, and which messages to distrust.

import { useSignal } from "@preact/signals";
import { KeyRound, LockOpen, ShieldAlert } from "lucide-preact";
import { useEffect } from "preact/hooks";
import type { EncryptionNotice, proto } from "skein-client";
import { isolate } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { loadFailure } from "../../model/encryption.ts";
import { reportFailure } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import { openEncryptionSettings } from "./account.tsx";
import { showSafetyNumber } from "./details.tsx";

export function EncryptionBar({ row }: { row: proto.Conversation }) {
  const { keys, connection } = useAccount();
  useEffect(() => void keys.load().catch(console.debug), [connection.value]);
  const [notice] = keys.listNotices(row.conversation, row.peer);
  const status = keys.state.value?.status;
  if (status !== "needs_recovery_key" && status !== "not_set_up") return notice ? <NoticeBar notice={notice} /> : null;
  return (
    <div class="top-bar" role="status">
      <KeyRound size={16} />
      {t().deviceNeedsKey}
      <button class="link" onClick={openEncryptionSettings}>
        {t().enterRecoveryKey}
      </button>
    </div>
  );
}

/** Without that code, the session cannot get past an encrypted message, so this is shown above all chats. */
export function LoadFailureBar() {
  if (loadFailure.value === undefined) return null;
  return (
    <div class="top-bar" role="alert">
      <ShieldAlert size={16} />
      {t().cannotLoadEncryption(isolate(loadFailure.value))}
      <button class="link" onClick={() => location.reload()}>
        {t().retry}
      </button>
    </div>
  );
}

function NoticeBar({ notice }: { notice: EncryptionNotice }) {
  const { session, people, me } = useAccount();
  return (
    <div class="top-bar" role="alert">
      <ShieldAlert size={16} />
      {t().encryptionNotices[notice.kind](isolate(people.displayName(notice.user)))}
      {notice.user !== me && (
        <button class="link" onClick={() => showSafetyNumber(notice.user)}>
          {t().safetyNumber}
        </button>
      )}
      {notice.kind !== "needs_consent" && (
        <button class="link" onClick={() => reportFailure(session.encryption.dismiss(notice))}>
          {t().close}
        </button>
      )}
    </div>
  );
}

/** Marks a message of an encrypted chat that its sender's present identity has not signed. */
export function ProvenanceMark({ message }: { message: proto.Record }) {
  const { session, keys } = useAccount();
  const isFromOtherIdentity = useSignal(false);
  useEffect(() => {
    const note = (provenance: string) => (isFromOtherIdentity.value = provenance === "other_identity");
    session.encryption.provenance(message).then(note, console.debug);
  }, [message, keys.state.value]);
  const isPlain = message.seqId < (session.encryption.encryptedFrom(message.conversation) ?? 0n);
  if (!isPlain && !isFromOtherIdentity.value) return null;
  const [Icon, label] = isPlain ? [LockOpen, t().notEncrypted] : [ShieldAlert, t().otherIdentity];
  return (
    <span class="delivery" role="img" aria-label={label} title={label}>
      <Icon size={13} />
    </span>
  );
}
