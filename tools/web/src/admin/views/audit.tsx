// The audit log.

import type { ComponentChildren } from "preact";
import { call } from "../api.ts";
import { formatTimestamp } from "../format.ts";
import { ParameterForm, Status, Table, Warning } from "../parts.tsx";
import { usePages } from "../query.tsx";
import type { AuditEntry, Replies } from "../replies.ts";
import { readParameter } from "../route.ts";

export function AuditScreen() {
  const operation = readParameter("operation");
  const filter = { actor: readParameter("actor"), operations: operation ? [operation] : [] };
  const { entries, warnings, status } = useAuditEntries(filter);
  return (
    <>
      <ParameterForm fields={{ actor: "Actor (admin or key:NAME)", operation: "Operation" }} action="Filter" />
      {warnings}
      <Table
        title="Audit log"
        untitled
        rows={entries}
        empty="No entry was found."
        columns={{
          Entry: (entry) => entry.number,
          Time: (entry) => formatTimestamp(entry.time_ms),
          Actor: (entry) => entry.actor,
          Operation: (entry) => <code>{entry.operation}</code>,
          Outcome: ({ outcome }) => <Status tone={outcome === "ok" ? "good" : "warning"}>{outcome}</Status>,
          Node: (entry) => entry.node,
          Details: ({ details }) => (
            <code class="prose">{details.map(({ name, value }) => `${name}=${value}`).join(" ")}</code>
          ),
        }}
      />
      {status}
    </>
  );
}

/** Loads matching entries a page at a time, newest first, with a warning if some may be missing. */
export function useAuditEntries(filter: { actor?: string; operations: string[] }): {
  entries?: AuditEntry[];
  warnings: ComponentChildren;
  status: ComponentChildren;
} {
  const { pages, status } = usePages<Replies["admin.list_audit"]>(
    (previous) => call("admin.list_audit", { ...filter, before: previous?.next_before }),
    (page) => page.next_before !== 0,
  );
  const warnings = pages?.[0]?.stale && (
    <Warning>This node cannot reach the audit log's leader, so the newest entries may be missing.</Warning>
  );
  return { entries: pages?.flatMap((page) => page.entries), warnings, status };
}
