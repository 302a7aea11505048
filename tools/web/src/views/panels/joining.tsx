// For a group's owner and admins: who may join, and the users who have asked to.

import { DoorOpen, Link } from "lucide-preact";
import { toHex, type proto } from "skein-client";
import { Joining } from "skein-client/view";
import { baseUrl } from "../../base.ts";
import { t } from "../../i18n/index.ts";
import { formatFragment } from "../../route.ts";
import { RowButton, SwitchRow } from "../../ui/button.tsx";
import { Dialog, openDialog } from "../../ui/dialog.tsx";
import { Section, usePaging } from "../../ui/layout.tsx";
import { reportFailure, showToast } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import { Person } from "../person.tsx";

export function JoiningSettings({ row: { conversation }, joining }: { row: proto.Conversation; joining?: number }) {
  const { session } = useAccount();
  const reachable = joining === Joining.APPROVED || joining === Joining.OPEN;
  const allow = (allowed: boolean) =>
    session.call("group.set", { conversation, set: { joining: allowed ? Joining.APPROVED : Joining.INVITED } });
  const address = `${baseUrl}/${formatFragment({ conversation: toHex(conversation) })}`;
  return (
    <>
      <SwitchRow
        icon={DoorOpen}
        label={joining === Joining.OPEN ? t().anyoneJoins : t().allowJoinRequests}
        checked={reachable}
        onChange={allow}
      />
      {reachable && (
        <RowButton
          icon={Link}
          label={t().groupAddress}
          onClick={() =>
            openDialog(<AddressDialog title={t().groupAddress} text={t().groupAddressText} address={address} />)
          }
        />
      )}
    </>
  );
}

export function JoinRequests({ row: { conversation }, users }: { row: proto.Conversation; users: bigint[] }) {
  const { session } = useAccount();
  const { shown, moreButton } = usePaging(users);
  const answer = (user: bigint, accept: boolean) =>
    reportFailure(session.call("group.approve", { conversation, users: [user], accept }));
  if (users.length === 0) return null;
  return (
    <Section title={t().joinRequests}>
      <ul aria-label={t().joinRequests}>
        {shown.map((user) => (
          <li key={user} class="row request">
            <Person user={user}>
              <span class="row-buttons">
                <button class="button small primary" onClick={() => answer(user, true)}>
                  {t().accept}
                </button>
                <button class="button small" onClick={() => answer(user, false)}>
                  {t().decline}
                </button>
              </span>
            </Person>
          </li>
        ))}
      </ul>
      {moreButton}
    </Section>
  );
}

export function AddressDialog({ title, text, address }: { title: string; text: string; address: string }) {
  const copy = () => reportFailure(navigator.clipboard.writeText(address).then(() => showToast(t().copied)));
  return (
    <Dialog title={title}>
      <div class="form">
        <p>{text}</p>
        <input
          class="input"
          readOnly
          aria-label={title}
          value={address}
          onFocus={(event) => event.currentTarget.select()}
        />
        {isSecureContext && (
          <button class="button primary" onClick={copy}>
            {t().copy}
          </button>
        )}
      </div>
    </Dialog>
  );
}
