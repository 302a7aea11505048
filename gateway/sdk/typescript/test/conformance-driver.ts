// This SDK's driver for the conformance suite. gateway/sdk/conformance/README.md specifies the lines that it speaks.
//
// It runs the SDK without the globals that React Native or a WeChat mini program lacks, unless it gets `--encryption`.

import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { NewFile, PendingMessage, Session, Store, proto } from "skein-client";
import type { SessionView, Timeline } from "skein-client/view";
import { barePlatform, removeGlobals } from "./support/bare.js";

const encryption = process.argv.includes("--encryption") && (await import("skein-client/encryption")).loadKeys();
if (!encryption) removeGlobals();
const sdk = await import("skein-client");
const { SqliteStore } = await import("skein-client/sqlite");
const views = await import("skein-client/view");
const { records } = await import("#internal/replica/tables.js");
const { decodeUtf8 } = await import("#internal/platform/utf8.js");
const { Kind, SkeinError, fromHex, toHex } = sdk;

/** Scenarios need not wait out the SDK's longer delays. */
const RETRY_MS_MAX = 1000;

interface Open {
  command: "open";
  http: string;
  store: string;
  user: string;
  name: string;
  access_token: string;
  refresh_token: string;
  access_expires_ms: number;
  newest_only?: boolean;
}

type Command =
  | { command: "send"; conversation: string; text: string; root?: string }
  | { command: "send_file"; conversation: string; text: string; path: string; content_type: string; root?: string }
  | { command: "read_thread"; conversation: string; root: string }
  | { command: "list" | "list_senders" | "list_read" | "list_threads"; conversation: string }
  | { command: "list_conversations" }
  | { command: "list_queue"; conversation: string }
  | { command: "sign_out" }
  | { command: "enroll"; recovery_key?: string }
  | QueueChange;

type QueueChange =
  | { command: "edit_queued"; conversation: string; text: string; new_text: string }
  | { command: "cancel_queued" | "retry_queued"; conversation: string; text: string };

interface Device {
  session: Session;
  store: Store;
  /** Made when a command first needs them, so that other scenarios count only the session's traffic. */
  view?: SessionView;
  timelines: Map<string, Timeline>;
}

const write = (event: object) => console.log(JSON.stringify(event));
const hasText = ({ kind, removed }: proto.Record) => (kind === Kind.Text || kind === Kind.File) && !removed;
const textOf = (record: proto.Record | proto.Outgoing) => decodeUtf8(record.content);

async function open(command: Open): Promise<Device> {
  const tokens = {
    user: BigInt(command.user),
    name: command.name,
    accessToken: command.access_token,
    refreshToken: command.refresh_token,
    accessExpiresMs: BigInt(command.access_expires_ms),
  };
  const store = await SqliteStore.open(join(command.store, "store.sqlite"));
  // The SDK keeps renewed tokens in the store, and prefers them to older ones.
  const session = await sdk.Session.open({
    ...(encryption ? { encryption } : barePlatform),
    url: command.http,
    store,
    user: { id: command.user },
    tokens,
    backlog: command.newest_only ? "newest" : "all",
  });
  session.on("message", (record) => {
    const position = { conversation: toHex(record.conversation), seq_id: Number(record.seqId) };
    if (hasText(record)) write({ event: "message", ...position, text: textOf(record) });
  });
  session.on("status", (status) => {
    write({ event: status.state, code: status.state === "closed" ? status.error?.code : undefined });
    if (status.state === "offline") setTimeout(() => session.reconnect(), RETRY_MS_MAX).unref();
  });
  session.on("reset", () => write({ event: "reset" }));
  return { session, store, timelines: new Map() };
}

async function send(
  device: Device,
  command: { conversation: string; text: string; root?: string },
  files?: NewFile[],
): Promise<void> {
  const [{ session }, conversation] = [device, fromHex(command.conversation)];
  const extras = command.root ? { thread: await findThread(device, conversation, command.root) } : undefined;
  const { id } = await session.enqueue(conversation, { content: command.text, extras, files });
  write({ event: "queued" });
  const stopListening = session.on("pending", (queue) => {
    const pending = queue.find((message) => message.id === id);
    if (pending?.error) write({ event: "refused", code: pending.error.code });
    if (!pending || pending.error) stopListening();
  });
}

async function storedMessages({ session, store }: Device, conversation: Uint8Array): Promise<proto.Record[]> {
  const query = { limit: 10_000, storedOnly: true };
  const page = await session.history(conversation, query).catch(async (error: unknown) => {
    if (!(error instanceof SkeinError && error.code === "session_over")) throw error;
    // A session that was ended refuses to read, so this looks at what it has left behind.
    const range = records.under([toHex(conversation)]);
    return { records: await store.transaction("readonly", (reader) => records.scan(reader, range)) };
  });
  return page.records.filter(hasText);
}

async function listStored(device: Device, conversation: Uint8Array): Promise<void> {
  const texts = (await storedMessages(device, conversation)).map(textOf);
  const page = await device.session.history(conversation, { limit: 1, storedOnly: true }).catch(() => undefined);
  write({ event: "stored", texts, has_gap: page?.gapBefore !== undefined });
}

async function findThread(device: Device, conversation: Uint8Array, text: string): Promise<bigint> {
  const message = (await storedMessages(device, conversation)).find((record) => textOf(record) === text);
  if (!message) throw new Error(`no stored message has the text ${text}`);
  return sdk.threadOf(message) ?? message.seqId;
}

async function listThreads(session: Session, conversation: Uint8Array): Promise<void> {
  const { records } = await session.history(conversation, { limit: 10_000, storedOnly: true });
  const threads = records.flatMap((root) =>
    root.thread ? { root: textOf(root), count: root.thread.count, newest_seq: Number(root.thread.newestSeq) } : [],
  );
  write({ event: "threads", threads });
}

async function readThread(device: Device, conversation: Uint8Array, text: string): Promise<void> {
  const [root, replies] = [await findThread(device, conversation, text), [] as proto.Record[]];
  for (let more = true; more;) {
    const page = await device.session.thread(conversation, root, { before: replies[0]?.seqId, limit: 2 });
    replies.unshift(...page.records);
    more = page.more && page.records.length > 0;
  }
  write({ event: "thread", texts: replies.map(textOf) });
}

async function viewOf(device: Device): Promise<SessionView> {
  if (!device.view) await (device.view = new views.SessionView(device.session, device.store)).load();
  return device.view;
}

async function listSenders(device: Device, conversation: Uint8Array): Promise<void> {
  const [{ people }, messages] = await Promise.all([viewOf(device), storedMessages(device, conversation)]);
  write({ event: "senders", names: messages.map(({ sender }) => people.displayName(sender, conversation)) });
}

async function listRead(device: Device, id: string): Promise<void> {
  const timeline = device.timelines.get(id) ?? new views.Timeline(await viewOf(device), fromHex(id));
  if (!device.timelines.has(id)) timeline.jumpToNewest();
  device.timelines.set(id, timeline);
  const own = (await storedMessages(device, fromHex(id))).filter(({ sender }) => sender === device.session.user.id);
  write({ event: "read", texts: own.filter(({ seqId }) => timeline.receipts.delivery(seqId) === "read").map(textOf) });
}

async function listConversations(session: Session): Promise<void> {
  const titles = [];
  for (const row of await session.conversations()) {
    const peer = row.peer === 0n ? undefined : await session.profile(row.peer);
    titles.push(peer ? peer.nickname || peer.name : row.title);
  }
  write({ event: "conversations", titles: titles.filter(Boolean) });
}

async function enroll({ encryption }: Session, known: string | undefined): Promise<void> {
  const key = known ?? (await encryption.createRecoveryKey());
  const error = await encryption.enroll(key).catch(String);
  write({ event: "enrolled", recovery_key: key, error });
}

function queueOf(session: Session, conversation: string): PendingMessage[] {
  return session.pending().filter(({ message }) => toHex(message.conversation) === conversation);
}

function listQueue(session: Session, conversation: string): void {
  const texts = (hasFailed: boolean) =>
    queueOf(session, conversation).flatMap(({ message, error }) => (!!error === hasFailed ? [textOf(message)] : []));
  write({ event: "queue", waiting: texts(false), failed: texts(true) });
}

/** Returns whether the change was made. */
async function changeQueue(session: Session, change: QueueChange): Promise<boolean> {
  const pending = queueOf(session, change.conversation).find(({ message }) => textOf(message) === change.text);
  if (!pending || session.status.state === "closed") return false;
  if (change.command === "edit_queued") return (await session.editPending(pending.id, change.new_text)) === "done";
  if (change.command === "cancel_queued") return (await session.cancelPending(pending.id)) === "done";
  await session.retry(pending.id);
  return pending.error !== undefined;
}

async function run(device: Device, command: Command): Promise<void> {
  switch (command.command) {
    case "send":
      return send(device, command);
    case "send_file": {
      const files = [{ data: await readFile(command.path), type: command.content_type }];
      return send(device, command, files);
    }
    case "list":
      return listStored(device, fromHex(command.conversation));
    case "list_threads":
      return listThreads(device.session, fromHex(command.conversation));
    case "read_thread":
      return readThread(device, fromHex(command.conversation), command.root);
    case "list_senders":
      return listSenders(device, fromHex(command.conversation));
    case "list_read":
      return listRead(device, command.conversation);
    case "list_conversations":
      return listConversations(device.session);
    case "list_queue":
      return listQueue(device.session, command.conversation);
    case "edit_queued":
    case "cancel_queued":
    case "retry_queued":
      return write({ event: "queue_changed", done: await changeQueue(device.session, command) });
    case "enroll":
      return enroll(device.session, command.recovery_key);
    case "sign_out":
      await device.session.signOut();
      return write({ event: "signed_out" });
  }
}

let device: Device | undefined;
for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line) as Open | Command;
  if (command.command === "open") device = await open(command);
  else if (device) await run(device, command);
  else throw new Error("the first command must be `open`");
}
for (const timeline of device?.timelines.values() ?? []) timeline.close();
await device?.session.close();
