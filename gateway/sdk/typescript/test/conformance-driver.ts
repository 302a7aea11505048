// This SDK's driver for the conformance suite. gateway/sdk/conformance/README.md specifies the lines that it speaks.
//
// It runs the SDK without the globals that React Native or a WeChat mini program lacks.

import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Session, proto } from "skein-client";
import { barePlatform, removeGlobals } from "./support/bare.js";

removeGlobals();
const sdk = await import("skein-client");
const { SqliteStore } = await import("skein-client/sqlite");
const { Kind, fromHex, textOf, toHex } = sdk;

interface Open {
  command: "open";
  http: string;
  store: string;
  user: string;
  name: string;
  access_token: string;
  refresh_token: string;
  access_expires_ms: number;
}

type Command =
  Open | { command: "send"; conversation: string; text: string } | { command: "list"; conversation: string };

const write = (event: object) => console.log(JSON.stringify(event));
const isText = (record: proto.Record) => record.kind === Kind.Text && !record.removed;

async function open(command: Open): Promise<Session> {
  const tokens = {
    user: BigInt(command.user),
    name: command.name,
    accessToken: command.access_token,
    refreshToken: command.refresh_token,
    accessExpiresMs: BigInt(command.access_expires_ms),
  };
  const store = await SqliteStore.open(join(command.store, "store.sqlite"));
  const session = await sdk.Session.open({ ...barePlatform, url: command.http, store, tokens, backlog: "all" });
  session.on("message", (record) => {
    const position = { conversation: toHex(record.conversation), seq_id: Number(record.seqId) };
    if (isText(record)) write({ event: "message", ...position, text: textOf(record) });
  });
  session.on("status", (status) => {
    write({ event: status.state, code: status.state === "closed" ? status.error?.code : undefined });
  });
  session.on("reset", () => write({ event: "reset" }));
  return session;
}

async function send(session: Session, conversation: Uint8Array, text: string): Promise<void> {
  const { id } = await session.enqueue(conversation, text);
  write({ event: "queued" });
  const stopListening = session.on("pending", (queue) => {
    const pending = queue.find((message) => message.id === id);
    if (pending?.error) write({ event: "refused", code: pending.error.code });
    if (!pending || pending.error) stopListening();
  });
}

async function list(session: Session, conversation: Uint8Array): Promise<void> {
  const { records } = await session.history(conversation, { limit: 10_000, storedOnly: true });
  write({ event: "stored", texts: records.filter(isText).map(textOf) });
}

let session: Session | undefined;
for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line) as Command;
  if (command.command === "open") session = await open(command);
  else if (!session) throw new Error("the first command must be `open`");
  else if (command.command === "send") await send(session, fromHex(command.conversation), command.text);
  else await list(session, fromHex(command.conversation));
}
await session?.close();
