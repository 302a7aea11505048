// Reporting a message, a user or a group to the service's moderators.

import { Flag } from "lucide-preact";
import type { proto } from "skein-client";
import { t } from "../i18n/index.ts";
import type { Account } from "../model/account.ts";
import { FormDialog, openDialog } from "../ui/dialog.tsx";
import { Field, Select } from "../ui/form.tsx";
import type { MenuItem } from "../ui/menu.tsx";
import { showToast } from "../ui/toast.tsx";

type FileReport = (complaint: { reason: string; text: string }) => Promise<proto.ReportReply>;

export function makeMessageReport({ session, keys }: Account, { conversation, seqId }: proto.Record): MenuItem {
  const file: FileReport = (complaint) => session.call("message.report", { conversation, seqId, ...complaint });
  return makeAction(t().reportMessage, file, keys.isEncrypted(conversation) ? t().reportEncryptedText : undefined);
}

/** With a group's `conversation`, the report includes the user's nickname there. */
export function makeUserReport({ session }: Account, user: bigint, conversation?: Uint8Array): MenuItem {
  return makeAction(t().reportUser, (complaint) => session.call("user.report", { user, conversation, ...complaint }));
}

export function makeGroupReport({ session }: Account, conversation: Uint8Array): MenuItem {
  return makeAction(t().reportGroup, (complaint) => session.call("group.report", { conversation, ...complaint }));
}

function makeAction(label: string, file: FileReport, text = t().reportText): MenuItem {
  return {
    icon: Flag,
    label,
    danger: true,
    run: () => openDialog(<ReportDialog title={label} text={text} file={file} />),
  };
}

function ReportDialog({ title, text, file }: { title: string; text: string; file: FileReport }) {
  async function send(read: (field: string) => string) {
    const { duplicate } = await file({ reason: read("reason"), text: read("text").trim() });
    showToast(duplicate ? t().alreadyReported : t().reportSent);
  }

  return (
    <FormDialog title={title} submitLabel={t().sendReport} onSubmit={send}>
      <p>{text}</p>
      <Select label={t().reportReason} name="reason" options={{ "": t().chooseReason, ...t().reportReasons }} />
      <Field label={t().reportDetails} name="text" />
    </FormDialog>
  );
}
