// Setting a device up for encryption, with a new recovery key or the account's.
//
// Invariant: a new key takes effect only once the user has entered it from their own copy.

import { useSignal } from "@preact/signals";
import { Copy, Download } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { hasCode, UserError } from "../../errors.ts";
import { t } from "../../i18n/index.ts";
import { offerDownload } from "../../download.ts";
import { closeDialog, Dialog, openDialog } from "../../ui/dialog.tsx";
import { Field, Form } from "../../ui/form.tsx";
import { reportFailure, showToast } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import { useLoaded } from "./use-loaded.tsx";

/** Shows what this device still needs, and then `next`. */
export function SetUpDialog({ next }: { next: () => ComponentChildren }) {
  const { keys } = useAccount();
  const { value: state, status, reload } = useLoaded(() => keys.refresh());
  const done = () => void reload();
  if (state?.status === "not_set_up" && state.allowed) return <NewKeyDialog done={done} />;
  if (state?.status === "needs_recovery_key") return <EnterKeyDialog done={done} />;
  if (state?.status === "ready" || state?.status === "recovering") return <>{next()}</>;
  return (
    <Dialog title={t().encryption}>
      <div class="form">{state ? <p>{t().encryptionForbidden}</p> : status}</div>
    </Dialog>
  );
}

/** Without `done`, the new key replaces the account's identity. */
export function NewKeyDialog({ done }: { done?: () => void }) {
  const { session } = useAccount();
  const key = useSignal<string>();
  const isSaved = useSignal(false);
  useEffect(() => reportFailure(session.encryption.createRecoveryKey().then((text) => (key.value = text))), []);
  if (key.value === undefined) return null;
  if (!isSaved.value) return <SaveKeyDialog text={key.value} next={() => (isSaved.value = true)} />;
  return <ConfirmKeyDialog text={key.value} back={() => (isSaved.value = false)} done={done} />;
}

function SaveKeyDialog({ text, next }: { text: string; next: () => void }) {
  const { name } = useAccount().session.user;
  const copy = () => reportFailure(navigator.clipboard.writeText(text).then(() => showToast(t().copied)));
  const download = () => offerDownload(`${text}\n`, `skein-recovery-key-${name}.txt`);
  return (
    <Dialog title={t().saveRecoveryKey}>
      <div class="form">
        <p>{t().saveRecoveryKeyText}</p>
        <output class="digits" aria-label={t().recoveryKey}>
          {text}
        </output>
        <div class="dialog-buttons">
          {isSecureContext && (
            <button type="button" class="button" onClick={copy}>
              <Copy size={16} />
              {t().copy}
            </button>
          )}
          <button type="button" class="button" onClick={download}>
            <Download size={16} />
            {t().saveAsFile}
          </button>
          <button type="button" class="button primary" onClick={next}>
            {t().next}
          </button>
        </div>
      </div>
    </Dialog>
  );
}

function ConfirmKeyDialog({ text, back, done }: { text: string; back: () => void; done?: () => void }) {
  const { encryption } = useAccount().session;

  async function confirm(read: (field: string) => string) {
    if (normalize(read("key")) !== normalize(text)) throw new UserError(t().otherRecoveryKey);
    if (done) return encryption.enroll(text).then(done);
    await encryption.replaceIdentity(text, read("password"));
    closeDialog();
    showToast(t().recoveryKeyReplaced);
  }

  const buttons = (busy: boolean) => <Buttons busy={busy} other={t().showKeyAgain} onOther={back} />;
  return (
    <Dialog title={t().confirmRecoveryKey}>
      <Form buttons={buttons} onSubmit={confirm}>
        <p>{t().confirmRecoveryKeyText}</p>
        <Field label={t().recoveryKey} name="key" required />
        {!done && <Field label={t().currentPassword} name="password" autocomplete="current-password" />}
      </Form>
    </Dialog>
  );
}

/** On a device that is set up, it only checks the key. */
export function EnterKeyDialog({ done }: { done: () => void }) {
  const { session, keys } = useAccount();

  async function enter(read: (field: string) => string) {
    await session.encryption.enroll(read("key")).catch((error: unknown) => {
      if (hasCode(error, "bad_field")) throw new UserError(t().mistypedRecoveryKey);
      throw hasCode(error, "bad_credentials") ? new UserError(t().wrongRecoveryKey) : error;
    });
    done();
  }

  const buttons = (busy: boolean) => <Buttons busy={busy} other={t().lostKey} onOther={askToReplaceKey} />;
  return (
    <Dialog title={t().enterRecoveryKey}>
      <Form buttons={buttons} onSubmit={enter}>
        <p>{keys.isEnrolled ? t().checkRecoveryKeyText : t().enterRecoveryKeyText}</p>
        <Field label={t().recoveryKey} name="key" required />
      </Form>
    </Dialog>
  );
}

export function askToReplaceKey(): void {
  openDialog(
    <Dialog title={t().replaceRecoveryKey}>
      <div class="form">
        <p>{t().replaceRecoveryKeyText}</p>
        <div class="dialog-buttons">
          <button type="button" class="button" onClick={closeDialog}>
            {t().cancel}
          </button>
          <button type="button" class="button destructive" onClick={() => openDialog(<NewKeyDialog />)}>
            {t().replaceRecoveryKey}
          </button>
        </div>
      </div>
    </Dialog>,
  );
}

function Buttons({ busy, other, onOther }: { busy: boolean; other: string; onOther: () => void }) {
  return (
    <div class="dialog-buttons">
      <button type="button" class="button" onClick={onOther}>
        {other}
      </button>
      <button type="submit" class="button primary" aria-disabled={busy}>
        {t().confirm}
      </button>
    </div>
  );
}

/** A key's alphabet has no letters that look like 0 or 1. */
function normalize(key: string): string {
  const characters = key.normalize("NFKC").toUpperCase();
  return characters
    .replace(/O/g, "0")
    .replace(/[IL]/g, "1")
    .replace(/[^\p{L}\p{N}]/gu, "");
}
