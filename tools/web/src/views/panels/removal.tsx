// For a group's owner and admins: removing a text of the group or of a member, also from the history.

import { ShieldX } from "lucide-preact";
import { isolate } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import type { Account } from "../../model/account.ts";
import { RowButton } from "../../ui/button.tsx";
import { confirmAction, FormDialog, openDialog } from "../../ui/dialog.tsx";
import { Select } from "../../ui/form.tsx";
import type { MenuItem } from "../../ui/menu.tsx";
import { useAccount } from "../context.ts";

/** It is offered for a member without a nickname too, because the history may have an earlier one. */
export function makeNicknameRemoval({ session, people }: Account, conversation: Uint8Array, user: bigint): MenuItem {
  const remove = () => session.call("group.remove_content", { field: "group.nickname", conversation, user });
  const question = t().removeNicknameQuestion(isolate(people.displayName(user)));
  const run = () => confirmAction(t().removeNickname, question, remove);
  return { icon: ShieldX, label: t().removeNickname, danger: true, run };
}

export function RemoveContentButton({ conversation }: { conversation: Uint8Array }) {
  const { session } = useAccount();
  const remove = (read: (field: string) => string) =>
    session.call("group.remove_content", { field: `group.${read("field")}`, conversation });
  const open = () =>
    openDialog(
      <FormDialog title={t().removeContent} submitLabel={t().remove} destructive onSubmit={remove}>
        <p>{t().removeContentText}</p>
        <Select label={t().content} name="field" options={t().groupFields} />
      </FormDialog>,
    );
  return <RowButton icon={ShieldX} label={t().removeContent} onClick={open} />;
}
