// The user directory, and one user's sessions and devices.

import { confirmAction } from "../../ui/dialog.tsx";
import { call } from "../api.ts";
import { formatTimestamp } from "../format.ts";
import { Facts, ParameterForm, Status, Table, UserLink, UserText } from "../parts.tsx";
import { usePages, useQuery } from "../query.tsx";
import type { Account, Replies, UserDetails } from "../replies.ts";
import { readParameter } from "../route.ts";

export function UsersScreen() {
  const user = readParameter("id");
  return user ? <User user={user} /> : <Directory query={readParameter("query")} />;
}

function Directory({ query }: { query: string }) {
  const { pages, status } = usePages<Replies["admin.list_users"]>(
    (previous) => call("admin.list_users", { query, after: previous?.next_after }),
    (page) => page.next_after !== "0",
  );
  return (
    <>
      <ParameterForm fields={{ query: "Name or nickname contains" }} action="Search" />
      <Table
        title="Users"
        untitled
        rows={pages?.flatMap((page) => page.users)}
        empty="No user was found."
        columns={{
          Name: (account) => <UserLink user={account.user} name={account.name} />,
          Nickname: (account) => <UserText text={account.nickname} />,
          Status: (account) => <AccountStatus account={account} />,
          Id: (account) => <code>{account.user}</code>,
          Created: (account) => formatTimestamp(account.created_ms),
        }}
      />
      {status}
    </>
  );
}

function AccountStatus({ account }: { account: Account }) {
  if (account.disabled) return <Status tone="bad">disabled</Status>;
  return <Status tone="good">{account.bot_of === "0" ? "active" : "active bot"}</Status>;
}

function User({ user }: { user: string }) {
  const { data, status, reload } = useQuery(() => call("admin.inspect_user", { user }));
  if (!data) return <>{status}</>;
  const { account } = data;

  function endSessions(label: string, question: string, session?: string) {
    confirmAction(label, question, () => call("admin.end_sessions", { user, session }).then(reload));
  }

  function toggleAccount() {
    const question = account.disabled ? "The user can sign in again." : "The user is signed out and cannot sign in.";
    const toggle = () => call("account.disable", { user, enable: account.disabled }).then(reload);
    confirmAction(account.disabled ? "Enable account" : "Disable account", question, toggle);
  }

  return (
    <>
      {status}
      <Facts
        facts={{
          Name: <UserText text={account.name} />,
          Nickname: account.nickname !== "" && <UserText text={account.nickname} />,
          Id: <code>{account.user}</code>,
          Status: <AccountStatus account={account} />,
          Owner: account.bot_of !== "0" && <UserLink user={account.bot_of} />,
          Created: formatTimestamp(account.created_ms),
        }}
      />
      <div class="actions">
        <button
          type="button"
          class="button"
          onClick={() => endSessions("End all sessions", "The user is signed out on every device.")}
        >
          End all sessions
        </button>
        <button type="button" class={account.disabled ? "button" : "button danger"} onClick={toggleAccount}>
          {account.disabled ? "Enable account" : "Disable account"}
        </button>
      </div>
      <Table
        title="Sessions"
        rows={data.sessions}
        empty="The user has no session."
        columns={{
          Session: ({ session }) => <code>{session}</code>,
          Expires: (session) => formatTimestamp(session.expires_ms),
          Action: ({ session }) => (
            <button
              type="button"
              class="link"
              onClick={() => endSessions("End session", "The device that uses this session is signed out.", session)}
            >
              End session
            </button>
          ),
        }}
      />
      <Devices {...data.devices} />
    </>
  );
}

function Devices({ devices, woken }: UserDetails["devices"]) {
  return (
    <>
      <Table
        title="Connected devices"
        rows={devices}
        empty="No device is connected."
        columns={{
          Device: (device) => <UserText text={device.name} />,
          Client: (device) => <UserText text={device.client} />,
          State: (device) => (device.background ? "in the background" : "in use"),
          Connected: (device) => formatTimestamp(device.since_ms),
        }}
      />
      <Table
        title="Devices for push notifications"
        rows={woken}
        empty="No device is registered."
        columns={{
          Device: (device) => <UserText text={device.name} />,
          Provider: (device) => device.provider,
          Registered: (device) => formatTimestamp(device.since_ms),
        }}
      />
    </>
  );
}
