// For a group's owner and admins: who may watch it without joining.

import { useSignal } from "@preact/signals";
import { Eye, Link, MessageSquarePlus } from "lucide-preact";
import { toHex, Watching, type proto } from "skein-client";
import { baseUrl } from "../../base.ts";
import { t } from "../../i18n/index.ts";
import { formatFragment } from "../../route.ts";
import { RowButton, SwitchRow } from "../../ui/button.tsx";
import { FormDialog, openDialog } from "../../ui/dialog.tsx";
import { Segments } from "../../ui/form.tsx";
import { Section } from "../../ui/layout.tsx";
import { useAccount } from "../context.ts";
import { AddressDialog } from "./joining.tsx";

type Audience = keyof typeof Watching;

export function WatchingSettings({ row }: { row: proto.Conversation }) {
  const { session, conversations } = useAccount();
  const { conversation } = row;
  const group = conversations.group(row);
  const audience = (Object.keys(Watching) as Audience[]).find((name) => Watching[name] === group?.watching);
  if (!audience) return null;
  const allowPosts = (watchersPost: boolean) => session.call("group.set", { conversation, set: { watchersPost } });
  const address = `${baseUrl}/${formatFragment({ room: toHex(conversation) })}`;
  return (
    <Section title={t().room}>
      <RowButton
        icon={Eye}
        label={t().labelled(t().whoMayWatch, t().audiences[audience])}
        onClick={() => openDialog(<AudienceDialog conversation={conversation} current={audience} />)}
      />
      {audience !== "NOBODY" && (
        <>
          <SwitchRow
            icon={MessageSquarePlus}
            label={t().watchersPost}
            checked={group?.watchersPost ?? false}
            onChange={allowPosts}
          />
          <RowButton
            icon={Link}
            label={t().roomAddress}
            onClick={() =>
              openDialog(<AddressDialog title={t().roomAddress} text={t().roomAddressText} address={address} />)
            }
          />
        </>
      )}
    </Section>
  );
}

function AudienceDialog({ conversation, current }: { conversation: Uint8Array; current: Audience }) {
  const { session } = useAccount();
  const choice = useSignal(current);
  const save = () => session.call("group.set", { conversation, set: { watching: Watching[choice.value] } });
  return (
    <FormDialog title={t().whoMayWatch} submitLabel={t().save} onSubmit={save}>
      <Segments label={t().whoMayWatch} options={t().audiences} choice={choice} />
      <p>{t().audienceTexts[choice.value]}</p>
    </FormDialog>
  );
}
