// The devices on which the user is signed in, and signing them out.

import { useSignal } from "@preact/signals";
import { MonitorSmartphone } from "lucide-preact";
import { useEffect } from "preact/hooks";
import type { proto, Request } from "skein-client";
import { formatDate, formatDateTime, formatRecent } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { Dialog } from "../../ui/dialog.tsx";
import { FormError } from "../../ui/form.tsx";
import { Spinner } from "../../ui/layout.tsx";
import { useAccount } from "../context.ts";

export function DevicesDialog() {
  const { session } = useAccount();
  const list = useSignal<proto.SessionList>();
  const connected = useSignal<proto.Device[]>([]);
  const error = useSignal<unknown>();

  async function load(signOut?: Request<"account.signout">) {
    error.value = undefined;
    try {
      if (signOut) await session.call("account.signout", signOut);
      const replies = await Promise.all([session.call("account.sessions", {}), session.call("device.list", {})]);
      [list.value, connected.value] = [replies[0], replies[1].devices];
    } catch (cause) {
      error.value = cause;
    }
  }

  useEffect(() => void load(), []);
  const sessions = (list.value?.sessions ?? []).toReversed().sort((a, b) => Number(b.this) - Number(a.this));
  return (
    <Dialog title={t().devices}>
      <div class="form">
        {!list.value && error.value === undefined && <Spinner />}
        <ul class="dialog-list whole" aria-label={t().devices}>
          {sessions.map((one) => (
            <DeviceRow
              key={one.session}
              session={one}
              device={list.value?.devices.find((device) => device.session === one.session)}
              connected={connected.value}
              signOut={() => void load({ session: one.session })}
            />
          ))}
        </ul>
        {error.value !== undefined && <FormError error={error.value} />}
        {sessions.length > 1 && (
          <button class="button destructive" onClick={() => void load({ others: true })}>
            {t().signOutOthers}
          </button>
        )}
      </div>
    </Dialog>
  );
}

interface DeviceRowProps {
  session: proto.Session;
  device?: proto.SessionDevice;
  connected: proto.Device[];
  signOut: () => void;
}

function DeviceRow({ session, device, connected, signOut }: DeviceRowProps) {
  // The SDKs name a device by a random id, which tells the user nothing.
  const name = /[\da-f-]{16}/i.test(device?.name ?? "") ? "" : device?.name;
  const kind = t().deviceClasses[device?.class ?? 0] ?? t().deviceClasses[0];
  const title = session.this ? t().thisDevice : name || device?.client || kind;
  const note = device && title === device.client ? device.class !== 0 && kind : device?.client;
  // The server knows the address and the time of the sign-in only of a connection.
  const { address, signedInMs = 0n } =
    connected.find((one) => (session.this ? one.thisOne : one.name !== "" && one.name === device?.name)) ?? {};
  return (
    <li class="row">
      <MonitorSmartphone size={20} />
      <span class="row-text">
        <span class="row-title truncate" dir="auto">
          {title}
        </span>
        {note && (
          <span class="row-note truncate" dir="auto">
            {note}
          </span>
        )}
        {address && <span class="row-note">{t().connectedFrom(address)}</span>}
        {signedInMs > 0n && <span class="row-note">{t().signedInAt(formatDateTime(signedInMs))}</span>}
        <span class="row-note">
          {session.usedMs > 0n
            ? t().lastUsed(formatRecent(Number(session.usedMs)))
            : t().signedInUntil(formatDate(Number(session.expiresMs)))}
        </span>
      </span>
      {!session.this && (
        <button class="button small" onClick={signOut}>
          {t().signOut}
        </button>
      )}
    </li>
  );
}
