// The user's profile, this browser's preferences, and signing out.

import { Bell, Camera, KeyRound, Lock, LogOut, MonitorSmartphone, Pencil } from "lucide-preact";
import { t } from "../../i18n/index.ts";
import { canNotify, enableNotifications, notificationsOn } from "../../model/permission.ts";
import { notifications, theme } from "../../preferences.ts";
import { RowButton, SwitchRow } from "../../ui/button.tsx";
import { FormDialog, openDialog } from "../../ui/dialog.tsx";
import { chooseFiles, Field, Segments } from "../../ui/form.tsx";
import { Section } from "../../ui/layout.tsx";
import { reportFailure, showToast } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import { checkRecoveryKey, openEncryptionSettings } from "../encryption/account.tsx";
import { LanguageChoice } from "../language.tsx";
import { UserIdentity } from "../person.tsx";
import { UnsentMessages } from "../unsent.tsx";
import { DevicesDialog } from "./devices.tsx";

export function Settings() {
  const { me, people, media } = useAccount();
  const setPhoto = async (file: File) => people.updateProfile({ avatar: await media.uploadAvatar(file) });
  const choosePhoto = () => chooseFiles({ accept: "image/*" }, ([file]) => file && reportFailure(setPhoto(file)));
  const signOut = () => openDialog(<SignOutDialog />);
  return (
    <>
      <div class="pane-header">
        <h1>{t().settings}</h1>
      </div>
      <div class="pane-body">
        <UserIdentity user={me} />
        <Section>
          <RowButton icon={Pencil} label={t().editProfile} onClick={() => openDialog(<ProfileDialog />)} />
          <RowButton icon={Camera} label={t().changePhoto} onClick={choosePhoto} />
          {canNotify && <NotificationSwitch />}
        </Section>
        <Section title={t().appearance}>
          <div class="form">
            <Segments label={t().theme} options={t().themes} choice={theme} />
            <LanguageChoice />
          </div>
        </Section>
        <Section title={t().account}>
          <RowButton icon={MonitorSmartphone} label={t().devices} onClick={() => openDialog(<DevicesDialog />)} />
          <RowButton icon={Lock} label={t().encryption} onClick={openEncryptionSettings} />
          <RowButton icon={KeyRound} label={t().changePassword} onClick={() => openDialog(<PasswordDialog />)} />
          <RowButton icon={LogOut} label={t().signOut} danger onClick={signOut} />
        </Section>
      </div>
    </>
  );
}

function NotificationSwitch() {
  async function setEnabled(enabled: boolean) {
    if (enabled) await enableNotifications();
    else notifications.value = "off";
  }
  return <SwitchRow icon={Bell} label={t().notifications} checked={notificationsOn()} onChange={setEnabled} />;
}

function SignOutDialog() {
  const { session, pending, keys } = useAccount();
  const unsent = pending.value;
  return (
    <FormDialog
      title={t().signOut}
      submitLabel={unsent.length > 0 ? t().deleteAndSignOut : t().signOut}
      destructive
      onSubmit={() => session.signOut()}
    >
      <p>{t().signOutQuestion}</p>
      {keys.isEnrolled && (
        <p>
          {t().signOutNeedsKey}{" "}
          <button type="button" class="link" onClick={checkRecoveryKey}>
            {t().checkRecoveryKey}
          </button>
        </p>
      )}
      {unsent.length > 0 && <UnsentMessages heading={t().unsentAreDeleted(unsent.length)} messages={unsent} />}
    </FormDialog>
  );
}

function ProfileDialog() {
  const { me, people } = useAccount();
  const profile = people.profile(me);
  const save = (read: (field: string) => string) =>
    people.updateProfile({ nickname: read("nickname").trim(), bio: read("bio").trim() });
  return (
    <FormDialog title={t().editProfile} submitLabel={t().save} onSubmit={save}>
      <Field label={t().displayName} name="nickname" defaultValue={profile?.nickname} />
      <Field label={t().bio} name="bio" defaultValue={profile?.bio} />
    </FormDialog>
  );
}

function PasswordDialog() {
  const { session } = useAccount();
  async function save(read: (field: string) => string) {
    await session.call("account.password", { old: read("old"), new: read("new") });
    showToast(t().passwordChanged);
  }
  return (
    <FormDialog title={t().changePassword} submitLabel={t().save} onSubmit={save}>
      <Field label={t().currentPassword} name="old" autocomplete="current-password" required />
      <Field label={t().newPassword} name="new" autocomplete="new-password" required />
    </FormDialog>
  );
}
