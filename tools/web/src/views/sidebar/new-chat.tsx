// The dialogs that start a 1:1 and create a group.

import { useSignal } from "@preact/signals";
import { toHex } from "skein-client";
import { t } from "../../i18n/index.ts";
import { findAcquaintances } from "../../model/acquaintances.ts";
import { navigate } from "../../route.ts";
import { closeDialog, FormDialog } from "../../ui/dialog.tsx";
import { Field } from "../../ui/form.tsx";
import { useAccount } from "../context.ts";
import { FoundPeople, openDirectChat } from "../person.tsx";
import { UserPicker, useUserChoice } from "../user-picker.tsx";

export function NewChatDialog() {
  const account = useAccount();
  const typed = useSignal("");
  const users = findAcquaintances(account, typed.value);
  const open = async (name: string) => openDirectChat(account, await account.people.findUser(name));
  return (
    <FormDialog title={t().newChat} submitLabel={t().startChat} onSubmit={(read) => open(read("name"))}>
      <Field label={t().username} name="name" required onInput={(event) => (typed.value = event.currentTarget.value)} />
      {users.length > 0 && (
        <div class="dialog-list">
          <FoundPeople users={users} onOpened={closeDialog} />
        </div>
      )}
    </FormDialog>
  );
}

export function NewGroupDialog() {
  const { session, me } = useAccount();
  const choice = useUserChoice();

  async function create(name: string) {
    const { conversation } = await session.call("group.create", { name, members: await choice.finish() });
    navigate({ conversation: toHex(conversation) });
  }

  return (
    <FormDialog title={t().newGroup} submitLabel={t().create} onSubmit={(read) => create(read("name").trim())}>
      <Field label={t().groupName} name="name" required />
      <UserPicker choice={choice} excluded={[me]} />
    </FormDialog>
  );
}
