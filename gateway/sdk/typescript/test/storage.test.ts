// The SQLite store, and the files of the offline queue.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { mkdtemp, readFile, readdir, rm, stat, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { after, test } from "node:test";
import { type HttpRequest, Kind, MemoryStore, type Session, type Store, textOf } from "skein-client";
import { SqliteStore } from "skein-client/sqlite";
import { barePlatform } from "./support/bare.js";
import { TestNode, eventually, next, storedBytes } from "./support/node.js";
import { Proxy } from "./support/proxy.js";
import { expectedProbe, probeStore } from "./support/store-contract.js";

const node = await TestNode.create("limits.media_bytes=1MiB");
const directory = await mkdtemp(join(tmpdir(), "skein-sqlite-"));
after(async () => {
  await node.close();
  await rm(directory, { recursive: true });
});

/** The contents of a store's file and its journal. */
async function readFiles(name: string): Promise<Buffer> {
  const files = (await readdir(directory)).filter((file) => file.startsWith(name));
  return Buffer.concat(await Promise.all(files.map((file) => readFile(join(directory, file)))));
}

const emptied = (session: Session) => eventually(() => session.pending().length === 0);

test("the SQLite store keeps the contract of a store, in a file that only its owner can read", async () => {
  const path = join(directory, "contract");
  const store = await SqliteStore.open(path);
  assert.deepEqual(await probeStore(store), expectedProbe);
  // In UTF-8, the last two are in the opposite order.
  const keys = ["~", "~\u{1f600}", "~\uff01"];
  await store.transaction("readwrite", (writer) => keys.forEach((key) => writer.put(key, new Uint8Array())));
  await store.close();
  await assert.rejects(storedBytes(store), /the store is closed/);

  const reopened = await SqliteStore.open(path);
  const entries = await reopened.transaction("readonly", (reader) => reader.scan({ from: "~", to: "\uffff" }));
  assert.deepEqual(
    entries,
    keys.map((key) => [key, new Uint8Array()]),
  );
  assert.equal((await stat(path)).mode & 0o777, 0o600);
});

test("a file that is not a store is refused and left alone", async () => {
  const [text, foreign] = [join(directory, "text"), join(directory, "foreign")];
  await writeFile(text, "not a database ".repeat(100));
  new DatabaseSync(foreign).exec("CREATE TABLE entries (key, value)");
  const before = await readFiles("foreign");
  await assert.rejects(SqliteStore.open(text), { code: "store_failed", message: /cannot open .*not a database/ });
  await assert.rejects(SqliteStore.open(foreign), /another program's database/);
  await assert.rejects(SqliteStore.open(join(directory, "no/such")), /ENOENT/);
  assert.deepEqual(await readFiles("foreign"), before);
});

test("a recalled text is in none of the store's files, not even as a quote", async () => {
  const { alice, bob, conversation } = await node.connectPair({
    store: await SqliteStore.open(join(directory, "recall")),
  });
  const [{ seqId }] = await Promise.all([bob.send(conversation, "marzipan ".repeat(400)), next(alice, "message")]);
  await alice.send(conversation, { content: "what?", extras: { replyTo: { seqId, preview: "marzipan" } } });
  assert.ok((await readFiles("recall")).includes("marzipan"));
  await Promise.all([next(alice, "update"), bob.call("message.recall", { conversation, seqId })]);
  await alice.close();
  assert.ok(!(await readFiles("recall")).includes("marzipan"));
});

test("queued files survive a restart, in order with the texts, and an upload continues", async (context) => {
  const [path, bytes] = [join(directory, "queue"), new Uint8Array(randomBytes(900_000))];
  const proxy = await Proxy.start(context, node);
  proxy.interruptAtBytes = 600_000;
  // The first run gets a part of the file across, and then hears nothing more.
  let interrupted = false;
  const http = (request: HttpRequest) =>
    barePlatform.http({ ...request, url: request.url.replace(node.url, proxy.url) }).catch(() => {
      interrupted = true;
      return new Promise<never>(() => undefined);
    });
  const store = await SqliteStore.open(path);
  const { alice, bob, conversation } = await node.connectPair({ store, http });
  const files = [{ data: new File([bytes], "form.bin") }, { data: Uint8Array.of(7), name: "b", type: "image/png" }];
  await Promise.all(["before", { files }, "after"].map((message) => alice.enqueue(conversation, message)));
  const { conversation: other } = await alice.call("group.create", { name: "not held back" });
  await alice.send(other, "elsewhere");
  await eventually(() => interrupted && alice.pending().length === 2);
  await alice.close();
  await store.close();

  const [reopened, methods] = [await SqliteStore.open(path), [] as string[]];
  const restarted = await node.open({
    store: reopened,
    http: (request) => {
      methods.push(request.method);
      return barePlatform.http(request);
    },
  });
  const progress = next(restarted, "upload", ({ loaded, total }) => loaded === total);
  await emptied(restarted);
  assert.equal((await progress).total, bytes.length + 1);
  assert.equal(methods[0], "HEAD");
  const { records } = await bob.call("message.history", { conversation });
  assert.deepEqual(
    records.map((record) => textOf(record) || record.kind),
    ["before", Kind.File, "after"],
  );
  const [first = 0n, second = 0n] = records[1]?.extras?.media ?? [];
  assert.deepEqual(await bob.downloadBytes(first), bytes);
  const described = await Promise.all([first, second].map((media) => bob.call("media.get", { media })));
  assert.deepEqual(
    described.map(({ name, type }) => `${name} ${type}`),
    ["form.bin application/octet-stream", "b image/png"],
  );
  assert.ok((await storedBytes(reopened)).length < 10_000, "the file is still stored");
});

test("a refused or discarded file holds back no text, and a refused one can be retried", async () => {
  let answer: "nothing" | "forbidden" | "normally" = "forbidden";
  const http = (request: HttpRequest) => {
    if (answer === "nothing") return new Promise<never>(() => undefined);
    if (answer === "normally") return barePlatform.http(request);
    return Promise.resolve({ status: 403, headers: {}, body: new Uint8Array() });
  };
  const { alice, bob, conversation } = await node.connectPair({ http });
  const file = (size: number) => ({ files: [{ data: new Uint8Array(size) }] });
  await Promise.all([
    assert.rejects(alice.send(conversation, file(2 << 20)), { code: "too_long" }),
    assert.rejects(alice.send(conversation, file(5)), { code: "transfer_failed" }),
    alice.send(conversation, "one"),
  ]);

  answer = "nothing";
  const stuck = await alice.enqueue(conversation, file(6));
  await Promise.all([alice.send(conversation, "two"), alice.discard(stuck.id)]);

  answer = "normally";
  const [oversized, forbidden] = alice.pending();
  assert.ok(oversized && forbidden);
  await Promise.all([alice.discard(oversized.id), alice.retry(forbidden.id)]);
  await emptied(alice);
  const { records } = await bob.call("message.history", { conversation });
  assert.deepEqual(records.map(textOf), ["one", "two", ""]);
  assert.equal((await bob.downloadBytes(records[2]?.extras?.media[0] ?? 0n)).length, 5);

  const files = [{ data: new Uint8Array(1) }, { data: new Uint8Array(2 << 20), optional: true }];
  assert.equal((await alice.send(conversation, { files })).extras?.media.length, 1);
});

test("a file for which there is no room fails only its own call", async () => {
  const memory = new MemoryStore();
  const store: Store = {
    transaction: (mode, body) =>
      memory.transaction(mode, async (transaction) => {
        const result = await body(transaction);
        if ((await transaction.scan({ from: "file/", to: "file0" })).length > 0) throw new Error("over the quota");
        return result;
      }),
  };
  const { alice, conversation } = await node.connectPair({ store, pendingBytesMax: 10 });
  await assert.rejects(alice.send(conversation, { files: [{ data: new Uint8Array(11) }] }), { code: "queue_full" });
  await assert.rejects(alice.send(conversation, { files: [{ data: new Uint8Array(10) }] }), /over the quota/);
  assert.equal((await alice.send(conversation, "still here")).seqId, 1n);
});
