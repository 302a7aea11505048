// A conversation's encryption in its details: turning it on, its readers and their safety numbers.

import { Lock, ShieldCheck } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { SkeinError, type proto } from "skein-client";
import { canManage, isGroup } from "skein-client/view";
import { UserError } from "../../errors.ts";
import { isolate } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { RowButton } from "../../ui/button.tsx";
import { closeDialog, Dialog, FormDialog, openDialog } from "../../ui/dialog.tsx";
import { Section } from "../../ui/layout.tsx";
import { reportFailure } from "../../ui/toast.tsx";
import { UserAvatar } from "../avatar.tsx";
import { useAccount } from "../context.ts";
import { SetUpDialog } from "./set-up.tsx";
import { useLoaded } from "./use-loaded.tsx";

interface Props {
  row: proto.Conversation;
}

export function EncryptionSettings({ row }: Props) {
  const { keys, conversations, people, me } = useAccount();
  const inGroup = isGroup(row.conversation);
  const open = (dialog: () => ComponentChildren) => () => openDialog(<SetUpDialog next={dialog} />);
  if (!row.active) return null;
  if (!keys.isEncrypted(row.conversation)) {
    if (inGroup ? !canManage(conversations.group(row)) : people.isBot(row.peer)) return null;
    return (
      <Section>
        <RowButton
          icon={Lock}
          label={t().encryptChat}
          onClick={open(() => (
            <EncryptDialog row={row} />
          ))}
        />
      </Section>
    );
  }
  return (
    <Section title={t().encrypted}>
      {inGroup || row.peer === me ? (
        <RowButton
          icon={ShieldCheck}
          label={t().whoCanRead}
          onClick={open(() => (
            <ReadersDialog row={row} />
          ))}
        />
      ) : (
        <RowButton icon={ShieldCheck} label={t().safetyNumber} onClick={() => showSafetyNumber(row.peer)} />
      )}
    </Section>
  );
}

export function showSafetyNumber(user: bigint): void {
  openDialog(<SetUpDialog next={() => <SafetyNumberDialog user={user} />} />);
}

function EncryptDialog({ row }: Props) {
  const { session, people, keys } = useAccount();
  const encrypt = () =>
    session.encryption.encrypt(row.conversation).catch((error: unknown) => {
      if (!keys.state.value?.allowed) throw new UserError(t().encryptionForbidden);
      const user = error instanceof SkeinError ? /user (\d+) has not set up/.exec(error.message)?.[1] : undefined;
      throw user ? new UserError(t().hasNotSetUp(isolate(people.displayName(BigInt(user))))) : error;
    });
  return (
    <FormDialog title={t().encryptChat} submitLabel={t().turnOn} onSubmit={encrypt}>
      <p>{t().encryptChatText}</p>
    </FormDialog>
  );
}

function ReadersDialog({ row: { conversation } }: Props) {
  const { session, people, me } = useAccount();
  const { value: readers = [], status } = useLoaded(() => session.encryption.readers(conversation));
  return (
    <Dialog title={t().whoCanRead}>
      <div class="form">
        <p>{t().whoCanReadText}</p>
        {status}
        <div class="dialog-list">
          {readers.map((user) => (
            <button key={user} class="row" disabled={user === me} onClick={() => showSafetyNumber(user)}>
              <UserAvatar user={user} size="small" />
              <span class="row-title truncate" dir="auto">
                {user === me ? t().you : people.displayName(user, conversation)}
              </span>
            </button>
          ))}
        </div>
      </div>
    </Dialog>
  );
}

function SafetyNumberDialog({ user }: { user: bigint }) {
  const { session, people, keys } = useAccount();
  const { value: number, status } = useLoaded(() => session.encryption.safetyNumber(user));
  const decide = (digits: string, verified: boolean) => () =>
    reportFailure(keys.consent(user, digits, verified).then(closeDialog));
  return (
    <Dialog title={t().safetyNumber}>
      <div class="form">
        <p>{t().safetyNumberText(isolate(people.displayName(user)))}</p>
        {status}
        {number && (
          <>
            <output class="digits" aria-label={t().safetyNumber}>
              {number.digits}
            </output>
            {number.verified && <p>{t().isVerified}</p>}
            <div class="dialog-buttons">
              <button type="button" class="button" onClick={decide(number.digits, false)}>
                {number.verified ? t().clearVerification : t().acceptUnverified}
              </button>
              <button type="button" class="button primary" onClick={decide(number.digits, true)}>
                {t().numbersMatch}
              </button>
            </div>
          </>
        )}
      </div>
    </Dialog>
  );
}
