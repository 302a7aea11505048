// The details of a 1:1 or a group, with the actions that the user's role allows.

import { BellOff, Camera, Eraser, LogOut, Megaphone, Pencil, Pin, Tag, Trash2, Unplug } from "lucide-preact";
import type { proto } from "skein-client";
import { canManage, isGroup, isMuted, Role } from "skein-client/view";
import { t } from "../../i18n/index.ts";
import { navigate } from "../../route.ts";
import { RowButton, SwitchRow } from "../../ui/button.tsx";
import { confirmAction, FormDialog, openDialog } from "../../ui/dialog.tsx";
import { chooseFiles, Field } from "../../ui/form.tsx";
import { Section } from "../../ui/layout.tsx";
import { RichText } from "../../ui/text.tsx";
import { reportFailure } from "../../ui/toast.tsx";
import { ConversationAvatar } from "../avatar.tsx";
import { useAccount } from "../context.ts";
import { EncryptionSettings } from "../encryption/details.tsx";
import { listContactActions, UserIdentity } from "../person.tsx";
import { makeGroupReport } from "../report.tsx";
import { UnsentMessages } from "../unsent.tsx";
import { BansButton } from "./bans.tsx";
import { JoiningSettings, JoinRequests } from "./joining.tsx";
import { Members } from "./members.tsx";
import { RemoveContentButton } from "./removal.tsx";
import { WatchingSettings } from "./watching.tsx";

/** The latest time that the server stores for the end of a mute. */
const FOREVER_MS = BigInt(Number.MAX_SAFE_INTEGER);

interface Props {
  row: proto.Conversation;
}

export function Details({ row }: Props) {
  return (
    <div class="pane-body">
      {isGroup(row.conversation) ? <GroupDetails row={row} /> : <PeerDetails row={row} />}
      <Removals row={row} />
    </div>
  );
}

function PeerDetails({ row }: Props) {
  const account = useAccount();
  return (
    <>
      <UserIdentity user={row.peer} />
      <ConversationSwitches row={row} />
      <EncryptionSettings row={row} />
      {row.peer !== account.me && (
        <Section>
          {listContactActions(account, row.peer).map(({ run, ...action }, index) => (
            <RowButton key={index} {...action} onClick={run} />
          ))}
        </Section>
      )}
    </>
  );
}

function GroupDetails({ row }: Props) {
  const account = useAccount();
  const { conversations } = account;
  const { run: report, ...reportButton } = makeGroupReport(account, row.conversation);
  const group = row.active ? conversations.group(row) : undefined;
  return (
    <>
      <div class="identity">
        <ConversationAvatar row={row} size="large" />
        <strong dir="auto">{row.title}</strong>
        <span class="muted">{row.active ? t().members(row.memberCount) : t().notMember}</span>
        {group?.description && <p dir="auto">{group.description}</p>}
      </div>
      {group?.announcement && (
        <Section title={t().announcement}>
          <div class="announcement">
            <RichText text={group.announcement} mentions={[]} />
          </div>
        </Section>
      )}
      {canManage(group) && <JoinRequests row={row} users={group?.requests ?? []} />}
      {canManage(group) && <GroupEditing row={row} />}
      {canManage(group) && !account.keys.isEncrypted(row.conversation) && <WatchingSettings row={row} />}
      <ConversationSwitches row={row} />
      <EncryptionSettings row={row} />
      {row.active && <Members row={row} />}
      {row.active && <GroupExits row={row} />}
      <Section>
        <RowButton {...reportButton} onClick={report} />
      </Section>
    </>
  );
}

function ConversationSwitches({ row }: Props) {
  const { session } = useAccount();
  const { conversation } = row;
  const pin = (pinned: boolean) => session.call("conversation.set", { conversation, pinned });
  const mute = (muted: boolean) =>
    session.call("conversation.set", { conversation, mutedUntilMs: muted ? FOREVER_MS : 0n });
  return (
    <Section>
      <SwitchRow icon={Pin} label={t().pinChat} checked={row.marks?.pinned ?? false} onChange={pin} />
      <SwitchRow icon={BellOff} label={t().muteChat} checked={isMuted(row)} onChange={mute} />
      {isGroup(conversation) && row.active && (
        <RowButton icon={Tag} label={t().myNickname} onClick={() => openDialog(<NicknameDialog row={row} />)} />
      )}
    </Section>
  );
}

function Removals({ row }: Props) {
  const { conversations } = useAccount();
  const clear = () => confirmAction(t().clearChat, t().clearChatQuestion, () => conversations.clear(row));
  const remove = () => openDialog(<DeleteChatDialog row={row} />);
  return (
    <Section>
      <RowButton icon={Eraser} label={t().clearChat} danger onClick={clear} />
      <RowButton icon={Trash2} label={t().deleteChat} danger onClick={remove} />
    </Section>
  );
}

function DeleteChatDialog({ row }: Props) {
  const account = useAccount();
  const unsent = account.listUnsent(row);
  const remove = () => account.deleteChat(row).then(() => navigate({}));
  return (
    <FormDialog title={t().deleteChat} submitLabel={t().deleteChat} destructive onSubmit={remove}>
      <p>{isGroup(row.conversation) && row.active ? t().deleteGroupChatQuestion : t().deleteChatQuestion}</p>
      {unsent.length > 0 && <UnsentMessages heading={t().unsentGoWithChat(unsent.length)} messages={unsent} />}
    </FormDialog>
  );
}

function GroupEditing({ row }: Props) {
  const { session, media, conversations } = useAccount();
  const setPhoto = async (file: File) =>
    session.call("group.set", { conversation: row.conversation, set: { avatar: await media.uploadAvatar(file) } });
  const choosePhoto = () => chooseFiles({ accept: "image/*" }, ([file]) => file && reportFailure(setPhoto(file)));
  return (
    <Section>
      <RowButton icon={Pencil} label={t().editGroup} onClick={() => openDialog(<EditGroupDialog row={row} />)} />
      <RowButton icon={Camera} label={t().changePhoto} onClick={choosePhoto} />
      <RowButton
        icon={Megaphone}
        label={t().editAnnouncement}
        onClick={() => openDialog(<AnnouncementDialog row={row} />)}
      />
      <JoiningSettings row={row} joining={conversations.group(row)?.joining} />
      <BansButton conversation={row.conversation} />
      <RemoveContentButton conversation={row.conversation} />
    </Section>
  );
}

function GroupExits({ row }: Props) {
  const { session, conversations } = useAccount();
  const request = { conversation: row.conversation };
  const leave = () => confirmAction(t().leaveGroup, t().leaveGroupQuestion, () => session.call("group.leave", request));
  const dissolve = () =>
    confirmAction(t().dissolveGroup, t().dissolveGroupQuestion, () => session.call("group.dissolve", request));
  return (
    <Section>
      <RowButton icon={LogOut} label={t().leaveGroup} danger onClick={leave} />
      {conversations.group(row)?.role === Role.OWNER && (
        <RowButton icon={Unplug} label={t().dissolveGroup} danger onClick={dissolve} />
      )}
    </Section>
  );
}

function EditGroupDialog({ row }: Props) {
  const { session, conversations } = useAccount();

  function save(read: (field: string) => string) {
    const name = read("name").trim();
    // A name in the request is announced as a renaming.
    const set = { name: name === row.title ? undefined : name, description: read("description").trim() };
    return session.call("group.set", { conversation: row.conversation, set });
  }

  return (
    <FormDialog title={t().editGroup} submitLabel={t().save} onSubmit={save}>
      <Field label={t().groupName} name="name" defaultValue={row.title} required />
      <Field label={t().description} name="description" defaultValue={conversations.group(row)?.description} />
    </FormDialog>
  );
}

function NicknameDialog({ row: { conversation } }: Props) {
  const { session, people, me } = useAccount();
  const save = (nickname: string) => session.call("group.nickname", { conversation, nickname });
  return (
    <FormDialog title={t().myNickname} submitLabel={t().save} onSubmit={(read) => save(read("nickname").trim())}>
      <Field label={t().nickname} name="nickname" defaultValue={people.nickname(me, conversation)} />
    </FormDialog>
  );
}

function AnnouncementDialog({ row }: Props) {
  const { session, conversations } = useAccount();
  const save = (text: string) => session.call("group.announce", { conversation: row.conversation, text });
  return (
    <FormDialog title={t().editAnnouncement} submitLabel={t().save} onSubmit={(read) => save(read("text").trim())}>
      <label class="field">
        <span>{t().announcement}</span>
        <textarea class="input" name="text" rows={5} dir="auto" defaultValue={conversations.group(row)?.announcement} />
      </label>
    </FormDialog>
  );
}
