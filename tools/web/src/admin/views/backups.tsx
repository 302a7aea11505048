// The snapshots that backups and exports took, from the audit log.

import { formatSeconds, formatTimestamp } from "../format.ts";
import { Status, Table } from "../parts.tsx";
import type { AuditEntry } from "../replies.ts";
import { useAuditEntries } from "./audit.tsx";

const OPEN = "admin.open_export";
const CLOSE = "admin.close_export";

export function BackupsScreen() {
  const { entries, warnings, status } = useAuditEntries({ operations: [OPEN, CLOSE] });
  const findRelease = (open: AuditEntry) =>
    entries?.findLast(
      (entry) =>
        entry.operation === CLOSE &&
        entry.number > open.number &&
        entry.node === open.node &&
        readExport(entry) === readExport(open),
    );
  return (
    <>
      <p class="muted">
        Every backup and export begins with a snapshot. The server knows when one was taken and released, but not
        whether it was copied, or where to. To see the backups themselves, use <code>skein backup status</code>.
      </p>
      {warnings}
      <Table
        title="Snapshots"
        rows={entries?.filter((entry) => entry.operation === OPEN)}
        empty="No snapshot was found in the audit log."
        columns={{
          Taken: (open) => formatTimestamp(open.time_ms),
          Node: (open) => open.node,
          Status: (open) => <SnapshotStatus open={open} release={findRelease(open)} />,
        }}
      />
      {status}
    </>
  );
}

function SnapshotStatus({ open, release }: { open: AuditEntry; release?: AuditEntry }) {
  if (open.outcome !== "ok") return <Status tone="bad">failed: {open.outcome}</Status>;
  if (!release) return <Status tone="warning">in use or abandoned</Status>;
  return <Status tone="good">released after {formatSeconds((release.time_ms - open.time_ms) / 1000)}</Status>;
}

function readExport(entry: AuditEntry): string | undefined {
  return entry.details.find((detail) => detail.name === "export")?.value;
}
