// A group's members, and their management by the owner and admins.

import { Crown, Shield, ShieldOff, UserPlus, UserRoundX } from "lucide-preact";
import type { proto } from "skein-client";
import { canManage, Role } from "skein-client/view";
import { isolate } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import type { Account } from "../../model/account.ts";
import { RowButton } from "../../ui/button.tsx";
import { confirmAction, FormDialog, openDialog } from "../../ui/dialog.tsx";
import { Section, usePaging } from "../../ui/layout.tsx";
import type { Menu } from "../../ui/menu.tsx";
import { reportFailure } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import { listContactActions, makeChatAction, Person, PersonMenuButton } from "../person.tsx";
import { UserPicker, useUserChoice } from "../user-picker.tsx";
import { makeBanAction } from "./bans.tsx";
import { makeNicknameRemoval } from "./removal.tsx";

export function Members({ row }: { row: proto.Conversation }) {
  const account = useAccount();
  const { shown, moreButton } = usePaging(account.conversations.members(row));
  const title = t().members(row.memberCount);
  return (
    <Section title={title}>
      {canManage(account.conversations.group(row)) && (
        <RowButton icon={UserPlus} label={t().addMembers} onClick={() => openDialog(<AddMembersDialog row={row} />)} />
      )}
      <ul aria-label={title}>
        {shown.map((member) => (
          <li key={member.user} class="row-line">
            <div class="row">
              <Person user={member.user} conversation={row.conversation} />
              {member.role !== Role.MEMBER && (
                <span class="tag">{member.role === Role.OWNER ? t().owner : t().admin}</span>
              )}
            </div>
            {member.user !== account.me && (
              <PersonMenuButton user={member.user} listItems={() => listMemberActions(account, row, member)} />
            )}
          </li>
        ))}
      </ul>
      {moreButton}
    </Section>
  );
}

function listMemberActions(account: Account, row: proto.Conversation, { user, role }: proto.Member): Menu["items"] {
  const { session, people, conversations } = account;
  const { conversation } = row;
  const myRole = conversations.group(row)?.role;
  const name = isolate(people.displayName(user));
  const setAdmin = (admin: boolean) => () =>
    reportFailure(session.call("group.role", { conversation, roles: { admin, users: [user] } }));
  const transfer = () =>
    confirmAction(t().makeOwner, t().makeOwnerQuestion(name), () =>
      session.call("group.transfer", { conversation, user }),
    );
  const kick = () =>
    confirmAction(t().removeMember, t().removeMemberQuestion(name), () =>
      session.call("group.kick", { conversation, users: [user] }),
    );
  const isOwner = myRole === Role.OWNER;
  const mayKick = isOwner || (myRole === Role.ADMIN && role === Role.MEMBER);
  return [
    makeChatAction(account, user),
    isOwner && role === Role.MEMBER && { icon: Shield, label: t().makeAdmin, run: setAdmin(true) },
    isOwner && role === Role.ADMIN && { icon: ShieldOff, label: t().dismissAdmin, run: setAdmin(false) },
    isOwner && { icon: Crown, label: t().makeOwner, run: transfer },
    ...listContactActions(account, user, conversation),
    canManage(conversations.group(row)) && makeNicknameRemoval(account, conversation, user),
    mayKick && { icon: UserRoundX, label: t().removeMember, danger: true, run: kick },
    mayKick && makeBanAction(conversation, user),
  ];
}

function AddMembersDialog({ row }: { row: proto.Conversation }) {
  const { session, conversations } = useAccount();
  const choice = useUserChoice();

  async function add() {
    const users = await choice.finish();
    if (users.length > 0) await session.call("group.add", { conversation: row.conversation, users });
  }

  return (
    <FormDialog title={t().addMembers} submitLabel={t().addMembers} onSubmit={add}>
      <UserPicker choice={choice} excluded={conversations.members(row).map((member) => member.user)} />
    </FormDialog>
  );
}
