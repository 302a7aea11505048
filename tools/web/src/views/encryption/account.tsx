// The account's encryption in the settings: its devices and its recovery key.

import { KeyRound, MonitorSmartphone, RotateCcwKey } from "lucide-preact";
import { toHex, type EnrolledDevice } from "skein-client";
import { formatDateTime } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { RowButton } from "../../ui/button.tsx";
import { closeDialog, Dialog, openDialog } from "../../ui/dialog.tsx";
import { reportFailure, showToast } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import { askToReplaceKey, EnterKeyDialog, SetUpDialog } from "./set-up.tsx";
import { useLoaded } from "./use-loaded.tsx";

export function openEncryptionSettings(): void {
  openDialog(<SetUpDialog next={() => <EncryptionDialog />} />);
}

export function checkRecoveryKey(): void {
  openDialog(<EnterKeyDialog done={() => (closeDialog(), showToast(t().rightRecoveryKey))} />);
}

function EncryptionDialog() {
  const { encryption } = useAccount().session;
  const { value: devices = [], status, reload } = useLoaded(() => encryption.devices());
  const remove = ({ id }: EnrolledDevice) => reportFailure(encryption.removeDevice(id).then(reload));
  return (
    <Dialog title={t().encryption}>
      <div class="form">
        <p>{t().encryptionIsSetUp}</p>
        {status}
        <ul class="dialog-list whole" aria-label={t().devices}>
          {devices.map((device) => (
            <li key={toHex(device.id)} class="row">
              <MonitorSmartphone size={20} />
              <span class="row-text">
                <span class="row-title">{device.isThis ? t().thisDevice : t().otherDevice}</span>
                <span class="row-note">{t().setUpAt(formatDateTime(BigInt(device.enrolledMs)))}</span>
              </span>
              {!device.isThis && (
                <button class="button small" onClick={() => remove(device)}>
                  {t().removeDevice}
                </button>
              )}
            </li>
          ))}
        </ul>
        <div>
          <RowButton icon={KeyRound} label={t().checkRecoveryKey} onClick={checkRecoveryKey} />
          <RowButton icon={RotateCcwKey} label={t().replaceRecoveryKey} danger onClick={askToReplaceKey} />
        </div>
      </div>
    </Dialog>
  );
}
