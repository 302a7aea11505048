// The queue of users' reports, and one report with what a moderator can do about it.

import { offerDownload } from "../../download.ts";
import { confirmAction, FormDialog, openDialog } from "../../ui/dialog.tsx";
import { Field } from "../../ui/form.tsx";
import { call } from "../api.ts";
import { decryptFile } from "../disclosed.ts";
import { formatCount, formatTimestamp } from "../format.ts";
import { Facts, Status, Table, UserLink, UserText } from "../parts.tsx";
import { usePages, useQuery } from "../query.tsx";
import type {
  DisclosedFile,
  MessageCopy,
  Replies,
  Report,
  ReportedFile,
  ReportedItem,
  ReportStatus,
} from "../replies.ts";
import { linkTo, readParameter } from "../route.ts";

/** Each report names two users, and those of one page are looked up in one request. */
const PAGE_ITEMS = 50;
const ENCRYPTED_KIND = 11;
const FILTERS = { open: "Open", actioned: "Actioned", dismissed: "Dismissed", all: "All" };
const RESOLUTIONS: Record<ReportStatus, string> = {
  actioned: "Mark as actioned",
  dismissed: "Dismiss",
  open: "Reopen",
};

type Names = Map<string, string>;

export function ReportsScreen() {
  const report = readParameter("id");
  return report ? <Details number={Number(report)} /> : <Queue filter={readParameter("status") || "open"} />;
}

function Queue({ filter }: { filter: string }) {
  async function load(previous?: Replies["report.list"]) {
    const request = { newest_first: filter !== "open", after: previous?.next_after, limit: PAGE_ITEMS };
    const page = await call("report.list", filter === "all" ? request : { ...request, status: filter });
    return { ...page, names: await findNames(page.reports) };
  }
  const { pages, status } = usePages(load, (page) => page.next_after !== 0);
  const open = pages?.at(-1)?.open;
  return (
    <>
      <div class="actions">
        {Object.entries(FILTERS).map(([name, label]) => (
          <a
            class={name === filter ? "button primary" : "button"}
            href={linkTo("reports", { status: name })}
            aria-current={name === filter ? "true" : undefined}
          >
            {label}
          </a>
        ))}
      </div>
      {open !== undefined && <p class="muted">Open reports: {formatCount(open)}</p>}
      <Table
        title="Reports"
        untitled
        rows={pages?.flatMap(({ reports, names }) => reports.map((report) => ({ ...report, names })))}
        empty="No report was found."
        columns={{
          Report: ({ report, kind }) => (
            <a class="link" href={linkTo("reports", { id: `${report}` })}>
              {kind} report {report}
            </a>
          ),
          Filed: (report) => formatTimestamp(report.filed_ms),
          Status: (report) => <ReportState status={report.status} />,
          Reason: (report) => report.reason,
          About: ({ user, names }) => <UserLink user={user} name={names.get(user)} />,
          Reporter: ({ reporter, names }) => <UserLink user={reporter} name={names.get(reporter)} />,
          Text: (report) => <UserText text={report.text} />,
        }}
      />
      {status}
    </>
  );
}

function Details({ number }: { number: number }) {
  const { data, status, reload } = useQuery(async () => {
    const details = await call("report.get", { report: number });
    const senders = details.context.map(({ message }) => message.sender);
    return { ...details, names: await findNames([details.report], senders) };
  });
  if (!data) return <>{status}</>;
  const { report, files, names } = data;

  function resolve(status: ReportStatus) {
    const submit = (read: (field: string) => string) =>
      call("report.resolve", { report: number, status, note: read("note") }).then(reload);
    openDialog(
      <FormDialog title={RESOLUTIONS[status]} submitLabel={RESOLUTIONS[status]} onSubmit={submit}>
        <Field label="Note for other moderators" name="note" defaultValue={report.note} />
      </FormDialog>,
    );
  }

  function remove({ field, text }: ReportedItem) {
    const { conversation, seq_id, user, reporter: recipient } = report;
    const request = {
      field,
      conversation,
      seq_id,
      user,
      recipient,
      reaction: field === "message.reaction" ? text : "",
    };
    confirmAction("Remove", `This removes the ${field} for everyone, and cannot be undone.`, () =>
      call("moderation.remove", request).then(reload),
    );
  }

  const columns = {
    Field: (item: ReportedItem) => <code>{item.field}</code>,
    Content: (item: ReportedItem) => <Content item={item} files={files} />,
  };
  return (
    <>
      {status}
      <Facts
        facts={{
          Report: `${report.kind} report ${report.report}`,
          Status: <ReportState status={report.status} />,
          Reason: report.reason,
          Filed: formatTimestamp(report.filed_ms),
          Reporter: <UserLink user={report.reporter} name={names.get(report.reporter)} />,
          [report.kind === "group" ? "Owner" : "About"]: <UserLink user={report.user} name={names.get(report.user)} />,
          Group: data.conversation_name !== "" && <UserText text={data.conversation_name} />,
          Conversation: report.conversation !== "" && <code>{report.conversation}</code>,
          Text: report.text !== "" && <LongText text={report.text} />,
          Note: report.note !== "" && <LongText text={report.note} />,
        }}
      />
      <div class="actions">
        {(report.status === "open" ? (["actioned", "dismissed"] as const) : (["open"] as const)).map((status) => (
          <button type="button" class="button" onClick={() => resolve(status)}>
            {RESOLUTIONS[status]}
          </button>
        ))}
      </div>
      <Table title="When it was reported" rows={data.reported} empty="The report has no copy." columns={columns} />
      <Table
        title="Now"
        rows={data.current}
        empty="Nothing is left."
        columns={{
          ...columns,
          Action: (item) => (
            <button type="button" class="link danger" onClick={() => remove(item)}>
              Remove
            </button>
          ),
        }}
      />
      {data.context.length > 0 && (
        <Table
          title="Messages around it"
          rows={data.context}
          empty=""
          columns={{
            Position: ({ seq_id }) => (seq_id < report.seq_id ? "Before" : "After"),
            Sent: ({ message }) => formatTimestamp(message.sent_at_ms),
            Sender: ({ message }) => <UserLink user={message.sender} name={names.get(message.sender)} />,
            Content: ({ message }) => <LongText text={describeMessage(message)} />,
          }}
        />
      )}
    </>
  );
}

/** Files are only linked, so that a moderator chooses whether to look at them. */
function Content({ item, files }: { item: ReportedItem; files: ReportedFile[] }) {
  return (
    <>
      {item.decrypted && (
        <Status tone={item.decrypted.verified ? "good" : "warning"}>
          {item.decrypted.verified
            ? "Verified: its sender signed it"
            : "Not verified: the reporter may have made it up"}
        </Status>
      )}
      <LongText text={item.message ? describeMessage(item.message) : item.text} />
      {item.media.map((media) => {
        const file = files.find((file) => file.media === media);
        if (!file) return <span class="prose muted">The file has been deleted.</span>;
        const disclosed = item.decrypted?.files.find((file) => file.media === media);
        if (disclosed) return <EncryptedFile file={disclosed} url={file.request.url} />;
        return (
          <a class="link prose" href={file.request.url} target="_blank" rel="noreferrer">
            <UserText text={file.name || file.type} /> ({formatCount(file.size)} bytes)
          </a>
        );
      })}
    </>
  );
}

/** The page may not fetch from the media store, so the moderator downloads the ciphertext and then chooses it. */
function EncryptedFile({ file, url }: { file: DisclosedFile; url: string }) {
  let sealed = new Blob();
  const save = async () => offerDownload(await decryptFile(file.secret, sealed), file.name);
  const open = () =>
    openDialog(
      <FormDialog title="Decrypt the file" submitLabel="Decrypt and save" onSubmit={save}>
        <a class="link" href={url} target="_blank" rel="noreferrer">
          Download the encrypted file
        </a>
        <label class="field">
          <span>Then choose it here</span>
          <input type="file" required onChange={({ currentTarget }) => (sealed = currentTarget.files?.[0] ?? sealed)} />
        </label>
      </FormDialog>,
    );
  return (
    <button type="button" class="link prose" onClick={open}>
      <UserText text={file.name || file.type} /> ({formatCount(file.size)} bytes)
    </button>
  );
}

function LongText({ text }: { text: string }) {
  return <bdi class="prose long-text">{text}</bdi>;
}

function ReportState({ status }: { status: ReportStatus }) {
  return <Status tone={status === "open" ? "warning" : "good"}>{status}</Status>;
}

function describeMessage({ kind, preview, extra, content, content_base64, forwarded }: MessageCopy): string {
  if (kind === ENCRYPTED_KIND) return "An encrypted message";
  const body = forwarded?.messages.map(describeMessage) ?? [content ?? content_base64];
  return [preview, ...body, extra].filter(Boolean).join("\n");
}

async function findNames(reports: Report[], others: string[] = []): Promise<Names> {
  const ids = [...new Set([...reports.flatMap(({ reporter, user }) => [reporter, user]), ...others])];
  const { users } = await call("admin.find_users", { ids });
  return new Map(users.map(({ user, name }) => [user, name]));
}
