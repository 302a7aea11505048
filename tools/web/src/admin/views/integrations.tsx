// Webhooks and service keys. Creating either grants access to messages, so that needs the admin key and the CLI.

import { confirmAction } from "../../ui/dialog.tsx";
import { call } from "../api.ts";
import { formatTimestamp } from "../format.ts";
import { Status, Table } from "../parts.tsx";
import { useQuery } from "../query.tsx";
import { linkTo } from "../route.ts";

const EVENT_KINDS = ["messages", "groups", "presence", "reports"] as const;

export function WebhooksScreen() {
  const { data, status } = useQuery(() => call("webhook.list"));
  return (
    <>
      <p class="muted">
        To add, change or replay a webhook, use <code>skein webhook</code>.
      </p>
      {status}
      <Table
        title="Webhooks"
        untitled
        rows={data?.webhooks}
        empty="There is no webhook."
        columns={{
          Name: (hook) => hook.name,
          Status: (hook) => (
            <Status tone={hook.disabled ? "bad" : "good"}>{hook.disabled ? "disabled" : "active"}</Status>
          ),
          URL: (hook) => <code class="prose">{hook.url}</code>,
          Events: (hook) => EVENT_KINDS.filter((kind) => hook[kind]).join(", "),
          "Delivered up to": (hook) => <code class="prose">{hook.positions.join(" ")}</code>,
        }}
      />
    </>
  );
}

export function KeysScreen() {
  const { data, status, reload } = useQuery(() => call("service_key.list"));

  function revoke(name: string) {
    const question = `The key ${name} and the tokens that it minted are refused from now on. This cannot be undone.`;
    confirmAction("Revoke key", question, () => call("service_key.revoke", { name }).then(reload));
  }

  return (
    <>
      <p class="muted">
        To create a key, use <code>skein service-key create</code>.
      </p>
      {status}
      <Table
        title="Service keys"
        untitled
        rows={data?.keys}
        columns={{
          Name: (key) => key.name,
          Scopes: (key) => key.scopes.join(", "),
          Created: (key) => formatTimestamp(key.created_ms),
          Actions: ({ name }) => (
            <span class="actions">
              <a class="link" href={linkTo("audit", { actor: `key:${name}` })}>
                Show its actions
              </a>
              <button type="button" class="link danger" onClick={() => revoke(name)}>
                Revoke
              </button>
            </span>
          ),
        }}
      />
    </>
  );
}
