// For a group's owner and admins: banning a user, and the list of bans.

import { useSignal } from "@preact/signals";
import { Gavel } from "lucide-preact";
import { useEffect, useRef } from "preact/hooks";
import type { proto, Session } from "skein-client";
import { formatDateTime, isolate } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { RowButton } from "../../ui/button.tsx";
import { Dialog, FormDialog, openDialog } from "../../ui/dialog.tsx";
import { Field, FormError, Select } from "../../ui/form.tsx";
import { Spinner } from "../../ui/layout.tsx";
import type { MenuItem } from "../../ui/menu.tsx";
import { useAccount } from "../context.ts";
import { listNames } from "../describe.ts";
import { Person } from "../person.tsx";

/** The periods among the dialog's options. */
const SECONDS: Partial<Record<string, number>> = { hour: 3_600, day: 86_400, week: 7 * 86_400, month: 30 * 86_400 };

interface Props {
  conversation: Uint8Array;
}

export function makeBanAction(conversation: Uint8Array, user: bigint): MenuItem {
  const run = () => openDialog(<BanDialog conversation={conversation} user={user} />);
  return { icon: Gavel, label: t().ban, danger: true, run };
}

export function BansButton({ conversation }: Props) {
  const open = () => openDialog(<BansDialog conversation={conversation} />);
  return <RowButton icon={Gavel} label={t().bans} onClick={open} />;
}

function BanDialog({ conversation, user }: Props & { user: bigint }) {
  const { session, people } = useAccount();

  async function ban(read: (field: string) => string) {
    const seconds = SECONDS[read("duration")];
    const request = {
      conversation,
      users: [user],
      untilMs: seconds ? BigInt(Math.round(session.now()) + seconds * 1000) : 0n,
      reason: read("reason").trim(),
      removeSeconds: BigInt(SECONDS[read("removal")] ?? 0),
    };
    // One request recalls a limited number of messages.
    for (let more = true; more;) more = (await session.call("group.ban", request)).moreMessages;
  }

  return (
    <FormDialog title={t().ban} submitLabel={t().ban} destructive onSubmit={ban}>
      <p>{t().banText(isolate(people.displayName(user)))}</p>
      <Select label={t().banDuration} name="duration" options={t().banDurations} />
      <Select label={t().banRemoval} name="removal" options={t().banRemovals} />
      <Field label={t().banReason} name="reason" />
    </FormDialog>
  );
}

function BansDialog({ conversation }: Props) {
  const { session } = useAccount();
  const list = useSignal<Page>();
  const error = useSignal<unknown>();
  const element = useRef<HTMLUListElement>(null);

  function run(action: () => Promise<void>) {
    error.value = undefined;
    action().catch((cause: unknown) => (error.value = cause));
  }

  async function loadMore() {
    const after = list.value?.nextAfter;
    const { bans, nextAfter } = await fetchBans(session, conversation, after);
    if (list.value?.nextAfter === after) list.value = { bans: [...(list.value?.bans ?? []), ...bans], nextAfter };
  }

  async function unban(user: bigint) {
    await session.call("group.unban", { conversation, users: [user] });
    // The button that has the focus is about to go.
    element.current?.focus();
    list.value &&= { ...list.value, bans: list.value.bans.filter((ban) => ban.user !== user) };
  }

  useEffect(() => run(loadMore), []);
  const { bans = [], nextAfter } = list.value ?? {};
  return (
    <Dialog title={t().bans}>
      <div class="form">
        {!list.value && error.value === undefined && <Spinner />}
        <ul ref={element} class="dialog-list" aria-label={t().bans} tabIndex={-1}>
          {bans.map((ban) => (
            <BanRow key={ban.user} ban={ban} unban={() => run(() => unban(ban.user))} />
          ))}
        </ul>
        {bans.length === 0 && nextAfter === 0n && <p class="hint">{t().noBans}</p>}
        {error.value !== undefined && <FormError error={error.value} />}
        {Boolean(nextAfter) && (
          <button class="button" onClick={() => run(loadMore)}>
            {t().showMore}
          </button>
        )}
      </div>
    </Dialog>
  );
}

function BanRow({ ban, unban }: { ban: proto.Ban; unban: () => void }) {
  const account = useAccount();
  return (
    <li class="row request">
      <Person user={ban.user}>
        {ban.reason && <span dir="auto">{ban.reason}</span>}
        <span class="row-note">{t().bannedBy(listNames(account, [ban.bannedBy]))}</span>
        <span class="row-note">
          {ban.untilMs === 0n ? t().banDurations.forever : t().banEnds(formatDateTime(ban.untilMs))}
        </span>
      </Person>
      <button class="button small" aria-label={t().unbanUser(account.people.displayName(ban.user))} onClick={unban}>
        {t().unban}
      </button>
    </li>
  );
}

type Page = Pick<proto.BanList, "bans" | "nextAfter">;

/** Skips the empty pages that bans which have ended leave behind. */
async function fetchBans(session: Session, conversation: Uint8Array, after = 0n): Promise<Page> {
  const page = await session.call("group.bans", { conversation, after });
  return page.bans.length === 0 && page.nextAfter !== 0n ? fetchBans(session, conversation, page.nextAfter) : page;
}
