// A session against a real node. What all SDKs have in common is tested by the conformance suite.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { runInNewContext } from "node:vm";
import { build } from "esbuild";
import type * as skein from "skein-client";
import { Kind, MemoryStore, type Session, type Store, login, storedTokens, textOf, toHex } from "skein-client";
import type { proto } from "skein-client";
import { barePlatform } from "./support/bare.js";
import { TestNode, befriend, eventually, hasState, next } from "./support/node.js";
import { Proxy } from "./support/proxy.js";

const node = await TestNode.create("limits.attach_records=5");
after(() => node.close());

const numbered = (count: number) => Array.from({ length: count }, (_, index) => `m${index + 1}`);

function summarize(row: proto.Conversation) {
  const { headSeq, headOrdinal, readSeq, unread, mentions, title, peer, memberCount, active, draft, last } = row;
  const preview = last && [last.seqId, textOf(last), last.removed];
  const counts = { headSeq, headOrdinal, readSeq, unread, mentions, memberCount };
  return { id: toHex(row.conversation), ...counts, title, peer, active, draft, preview, pinned: !!row.marks?.pinned };
}

/** Waits until the rows that a session maintains from pushes equal those that the server lists. */
async function assertRowsMatchServer(session: Session): Promise<void> {
  const read = async () => {
    const { conversations } = await session.call("conversation.list", { withLeft: true });
    return [(await session.conversations()).map(summarize), conversations.map(summarize)] as const;
  };
  await eventually(async () => isDeepStrictEqual(...(await read()))).catch(async () => {
    assert.deepEqual(...(await read()));
  });
}

test("rows follow messages, mentions, reads, recalls, settings and membership as on the server", async () => {
  const { alice, bob, conversation: direct } = await node.connectPair();
  const { conversation } = await alice.call("group.create", { name: "before", members: [bob.user.id] });
  const steps = [
    () => alice.send(direct, "hello"),
    () => alice.send(conversation, "one"),
    () => alice.send(conversation, { content: "two", extras: { mentions: [bob.user.id] } }),
    () => alice.send(conversation, "three"),
    () => bob.markRead(conversation, 2n),
    () => alice.call("message.edit", { conversation, seqId: 4n, content: new TextEncoder().encode("drei") }),
    () => alice.call("message.recall", { conversation, seqId: 3n }),
    () => alice.call("group.set", { conversation, set: { name: "after" } }),
    () => bob.call("conversation.set", { conversation: direct, pinned: true }),
    () => bob.call("conversation.draft", { conversation, text: "unsent" }),
    () => bob.send(conversation, "four"),
    () => alice.call("message.hide", { conversation, seqId: 8n }),
    () => bob.call("conversation.clear", { conversation: direct }),
    () => alice.call("group.kick", { conversation, users: [bob.user.id] }),
    () => alice.call("group.add", { conversation, users: [bob.user.id] }),
    () => alice.call("message.pin", { conversation: direct, seqId: 1n }),
    () => alice.call("group.ban", { conversation, users: [bob.user.id] }),
    () =>
      assert.rejects(alice.call("group.add", { conversation, users: [bob.user.id] }), {
        code: "banned",
        temporary: false,
      }),
    () => alice.call("group.unban", { conversation, users: [bob.user.id] }),
    () => alice.call("group.add", { conversation, users: [bob.user.id] }),
  ];
  for (const step of steps) {
    await step();
    await Promise.all([assertRowsMatchServer(alice), assertRowsMatchServer(bob)]);
  }
});

test("edits, reactions and recalls update the stored message, and a recall leaves no copy of any version", async () => {
  const store = new MemoryStore();
  const { alice, bob, conversation } = await node.connectPair({ store });
  const { seqId } = await bob.send(conversation, { content: "secret one", extras: { extra: "secret data" } });
  const change = async (request: Promise<unknown>) => (await Promise.all([next(alice, "update"), request]))[0];

  const content = new TextEncoder().encode("secret two");
  const edited = await change(bob.call("message.edit", { conversation, seqId, content }));
  assert.deepEqual([textOf(edited), edited.changes?.edits, edited.extras?.extra], ["secret two", 1, "secret data"]);

  await change(alice.call("message.react", { conversation, seqId, reaction: "👍" }));
  const reacted = await change(bob.call("message.react", { conversation, seqId, reaction: "👍" }));
  assert.deepEqual(
    reacted.changes?.reactions.map(({ count, mine }) => [count, mine]),
    [[2, true]],
  );

  assert.ok((await change(bob.call("message.recall", { conversation, seqId }))).removed);
  const entries = await store.transaction("readonly", (reader) => reader.scan({ from: "", to: "\uffff" }));
  assert.deepEqual(
    entries.filter(([, value]) => Buffer.from(value).includes("secret")),
    [],
  );
});

test("history continues on the server where the store ends, and is then available offline", async (context) => {
  const tokens = await node.register();
  const bob = await node.connect();
  const { conversation } = await bob.call("conversation.open", { user: tokens.user });
  await Promise.all(numbered(30).map((text) => bob.send(conversation, text)));
  const proxy = await Proxy.start(context, node);
  const alice = await node.connect({ tokens, url: proxy.url });
  const readAll = async (storedOnly: boolean) => {
    const texts = [];
    for (let before, more = true; more;) {
      const page = await alice.history(conversation, { before, limit: 8, storedOnly });
      texts.unshift(...page.records.map(textOf));
      before = page.records[0]?.seqId;
      more = page.more && page.records.length > 0;
    }
    return texts;
  };
  assert.deepEqual(await readAll(true), numbered(30).slice(25));
  assert.deepEqual(await readAll(false), numbered(30));
  proxy.cut();
  assert.deepEqual(await readAll(false), numbered(30));
});

test("the store has the profile of a 1:1's peer, and a later session renews it when the row changes", async () => {
  const store = new MemoryStore();
  const { alice, bob, conversation } = await node.connectPair({ store });
  await eventually(async () => (await alice.profile(bob.user.id))?.name === bob.user.name);
  await alice.close();
  await bob.call("profile.set", { nickname: "Robert" });
  const later = await node.open({ store });
  assert.equal((await later.profile(bob.user.id))?.name, bob.user.name);
  await bob.send(conversation, "hello");
  await eventually(async () => (await later.profile(bob.user.id))?.nickname === "Robert");

  const carol = await node.connect();
  const [profile] = await Promise.all([
    next(later, "profile"),
    later.call("conversation.open", { user: carol.user.id }),
  ]);
  assert.equal(profile.name, carol.user.name);
});

test("a sender's stored profile follows a change with their next message, also one within the rate limit", async () => {
  const [alice, bob] = await Promise.all([node.connect(), node.connect()]);
  const { conversation } = await bob.call("group.create", { name: "crew", members: [alice.user.id] });
  const announced: string[] = [];
  alice.on("profile", ({ user, nickname }) => user === bob.user.id && announced.push(nickname));
  for (const nickname of ["Before", "After"]) {
    await bob.call("profile.set", { nickname });
    await Promise.all(numbered(3).map((text) => bob.send(conversation, text)));
    await eventually(() => announced.at(-1) === nickname);
    assert.equal((await alice.profile(bob.user.id))?.nickname, nickname);
  }
  assert.deepEqual(announced, ["Before", "After"]);
});

test("search finds the beginnings of words in any script, newest first", async () => {
  const { alice, conversation } = await node.connectPair();
  for (const text of ["明天开会吗", "Ｍeeting tomorrow", "no meetings", "καλημέρα"])
    await alice.send(conversation, text);
  assert.deepEqual((await alice.search("ΚΑΛΗΜΕΡ")).map(textOf), ["καλημέρα"]);
  assert.deepEqual((await alice.search("开会")).map(textOf), ["明天开会吗"]);
  assert.deepEqual((await alice.search("MEET", { conversation })).map(textOf), ["no meetings", "Ｍeeting tomorrow"]);
});

test("the sender learns of delivery, typing, and a read that was made offline", async (context) => {
  const proxy = await Proxy.start(context, node);
  const { alice, bob, conversation } = await node.connectPair({ url: proxy.url });
  await befriend(alice, bob);
  await Promise.all([next(bob, "receipt", (got) => got.user === alice.user.id), bob.send(conversation, "hello")]);
  const [typing] = await Promise.all([next(bob, "typing"), alice.call("conversation.typing", { conversation })]);
  assert.equal(typing.user, alice.user.id);

  proxy.cut();
  await alice.markRead(conversation);
  assert.equal((await alice.conversation(conversation))?.unread, 0n);
  proxy.restore();
  await next(bob, "receipt", (receipt) => receipt.user === alice.user.id && receipt.readSeq === 1n);
  assert.deepEqual(
    (await bob.receipts(conversation)).map((got) => [got.deliveredSeq, got.readSeq]),
    [[1n, 1n]],
  );
});

test("a refused message stays in the queue until it is retried or discarded", async () => {
  const { alice, bob, conversation } = await node.connectPair();
  await bob.call("block.add", { user: alice.user.id });
  await assert.rejects(alice.send(conversation, "let me in"), { code: "not_allowed" });
  await assert.rejects(alice.send(conversation, "x".repeat(100_000)), { code: "too_long" });
  const [blocked, oversized] = alice.pending();
  assert.ok(blocked && oversized);

  await bob.call("block.remove", { user: alice.user.id });
  await alice.discard(oversized.id);
  const emptied = next(alice, "pending", (queue) => queue.length === 0);
  const [received] = await Promise.all([next(bob, "message"), alice.retry(blocked.id), emptied]);
  assert.equal(textOf(received), "let me in");
});

test("the offline queue is bounded, and closing keeps it for the next session", async (context) => {
  const [proxy, store] = [await Proxy.start(context, node), new MemoryStore()];
  const { alice, bob, conversation } = await node.connectPair({ url: proxy.url, store, pendingMax: 1 });
  proxy.cut();
  const sending = assert.rejects(alice.send(conversation, "kept"), { code: "closed" });
  await assert.rejects(alice.enqueue(conversation, "one too many"), { code: "queue_full" });
  await alice.close();
  await sending;
  const [received] = await Promise.all([next(bob, "message"), node.open({ store })]);
  assert.equal(textOf(received), "kept");
});

test("messages that were queued with a fast clock get new ids and keep their order", async (context) => {
  const store = new MemoryStore();
  const { alice, bob, conversation } = await node.connectPair({ store });
  await alice.close();
  const realNow = Date.now;
  context.mock.method(Date, "now", () => realNow() + 10 * 60_000);
  const proxy = await Proxy.start(context, node);
  proxy.cut();
  const skewed = await node.open({ url: proxy.url, store });
  const sent = Promise.all(numbered(3).map((text) => skewed.send(conversation, text)));
  proxy.restore();
  await sent;
  assert.deepEqual((await bob.call("message.history", { conversation })).records.map(textOf), numbered(3));
});

test("a session moves on to the next address, and requests wait for the connection", async (context) => {
  const dead = await Proxy.start(context, node);
  dead.cut();
  const session = await node.open({ url: [dead.url, node.url], tokens: await node.register() });
  const { users } = await session.call("user.find", { names: ["alice"] });
  assert.equal(users[0]?.name, "alice");
});

test("a refused access token is replaced through fetchTokens, and ends a session that has no other", async () => {
  const tokens = await node.register();
  const invalid = { user: tokens.user, accessToken: "not a token" };
  await node.connect({ tokens: invalid, fetchTokens: () => Promise.resolve(tokens) });

  const store = new MemoryStore();
  const status = await next(await node.open({ tokens: invalid, store }), "status", hasState("closed"));
  assert.equal(status.state === "closed" && status.error?.code, "unauthenticated");
  assert.equal(await storedTokens(store), undefined);
});

test("another user's sign-in empties the store, and signing out revokes the tokens", async () => {
  const store = new MemoryStore();
  const { alice, conversation } = await node.connectPair({ store });
  await alice.send(conversation, "private");
  await alice.close();
  const tokens = await node.register();
  const other = await node.connect({ store, tokens });
  assert.deepEqual(await other.search("private"), []);

  await other.signOut();
  await assert.rejects(node.open({ store }), { code: "unauthenticated" });
  const status = await next(await node.open({ tokens }), "status", hasState("closed"));
  assert.equal(status.state === "closed" && status.error?.code, "session_over");
});

test("a failing store ends the session, and the next one receives what could not be stored", async () => {
  const memory = new MemoryStore();
  let isFull = false;
  const store: Store = {
    transaction: (mode, body) => (isFull ? Promise.reject(new Error("disk full")) : memory.transaction(mode, body)),
  };
  const { alice, bob, conversation } = await node.connectPair({ store });
  isFull = true;
  const [status] = await Promise.all([next(alice, "status", hasState("closed")), bob.send(conversation, "hello")]);
  assert.equal(status.state === "closed" && status.error?.code, "store_failed");
  assert.equal(textOf(await next(await node.open({ store: memory }), "message")), "hello");
});

test("an interrupted upload resumes, and the recipient downloads the same bytes", async (context) => {
  const { alice, bob, conversation } = await node.connectPair();
  const [proxy, bytes] = [await Proxy.start(context, node), randomBytes(8 << 20)];
  proxy.interruptAtBytes = 6 << 20;
  const progress: number[] = [];
  const media = await alice.upload(new File([bytes], "报告.bin"), {
    conversation,
    rewriteUrl: (url) => url.replace(node.url, proxy.url),
    onProgress: ({ loaded }) => progress.push(loaded),
  });
  assert.equal(proxy.interruptAtBytes, Infinity);
  assert.ok(proxy.sentBytes < 14 << 20, "the upload started over");
  assert.equal(progress.at(-1), bytes.length);

  await assert.rejects(bob.download(media), { code: "no_such_media" });
  await alice.send(conversation, { kind: Kind.File, extras: { media: [media] } });
  assert.equal((await bob.call("media.get", { media })).name, "报告.bin");
  assert.ok(bytes.equals(new Uint8Array(await (await bob.download(media, { conversation })).arrayBuffer())));
  await assert.rejects(alice.upload(new Blob([bytes]), { signal: AbortSignal.abort() }), { name: "AbortError" });
});

test("an interrupted download starts again", async (context) => {
  const { alice, conversation } = await node.connectPair();
  const proxy = await Proxy.start(context, node);
  const media = await alice.upload(new Blob(["a file"]), { conversation });
  proxy.interruptAtBytes = 1;
  const copy = await alice.download(media, { rewriteUrl: (url) => url.replace(node.url, proxy.url) });
  assert.deepEqual([await copy.text(), proxy.interruptAtBytes], ["a file", Infinity]);
});

test("bad input gets an error that names the cause", async () => {
  await assert.rejects(login(node.url, { name: "alice", password: "wrong" }), { code: "bad_credentials" });
  await assert.rejects(login("127.0.0.1:7401", {}), /must begin with http/);
  await assert.rejects(login(`${node.url}/elsewhere`, {}), /cannot connect to ws:.*elsewhere/);
  const session = await node.connect();
  await assert.rejects(session.send(new Uint8Array(3), "hello"), /16 bytes/);
  assert.deepEqual(session.pending(), []);
});

test("a wrong argument from plain JavaScript fails only its own call, and says what is wrong", async () => {
  const { alice, conversation } = await node.connectPair();
  const store = new MemoryStore();
  const hex = toHex(conversation);
  const mistakes: [keyof Session, unknown[], RegExp][] = [
    ["send", [conversation, { text: "hello" }], /but has `text`/],
    ["send", [conversation, 5], /a message must be a string or .*, but is 5/],
    ["send", [conversation, { content: {} }], /message.content must be a string or a Uint8Array/],
    ["send", [conversation, { content: "a", extras: { mentions: 1n } }], /extras.mentions must be an array/],
    ["send", [conversation, { files: [{ data: "text" }] }], /files\[0\].data must be a Uint8Array/],
    ["enqueue", [hex, "hello"], /`fromHex`.*but is a string/],
    ["markRead", [hex], /conversation id/],
    ["markRead", [conversation, 1.5], /`seqId` must be a bigint/],
    ["markRead", [conversation, -1], /`seqId` must be from 0/],
    ["history", [conversation, { before: "newest" }], /`before`/],
    ["history", [conversation, 20], /`query` must be an object/],
    ["history", [], /conversation id/],
    ["conversation", [hex], /conversation id/],
    ["profile", ["bob"], /`user` must be a bigint/],
    ["receipts", [null], /conversation id/],
    ["search", [7], /the text must be a string/],
    ["discard", ["first"], /`id`/],
    ["editPending", [1, { text: "hello" }], /but has `text`/],
    ["cancelPending", ["first"], /`id`/],
    ["pendingFile", [1], /`index`/],
    ["retry", [{ id: 1 }], /`id`/],
    ["call", ["mesage.send", {}], /there is no operation "mesage.send"/],
    ["call", ["toString", {}], /there is no operation/],
    ["call", ["message.history", { conversation: hex }], /request.conversation must be a Uint8Array/],
    ["call", ["message.history", { conversation, from_seq: 1 }], /from_seq must be written as `fromSeq`/],
    ["call", ["message.history", { conversation, limit: -1 }], /request is invalid/],
    ["call", ["conversation.open", { user: 2 ** 60 }], /request.user must be a bigint/],
    ["call", ["profile.get", { users: [1n] }], /no field `users`, only names, ids/],
    ["upload", [Buffer.from("a")], /`uploadBytes`/],
    ["uploadBytes", [new Uint8Array(), { onProgress: true }], /`onProgress` must be a function/],
    ["download", [undefined], /`media`/],
    ["on", ["message"], /the listener must be a function/],
  ];
  for (const [method, values, message] of mistakes) {
    const call = async () =>
      (await Reflect.apply(Reflect.get(alice, method) as () => unknown, alice, values)) as unknown;
    await assert.rejects(call, { name: "TypeError", message });
  }
  const options: [object, RegExp][] = [
    [{ store: Promise.resolve(store) }, /`store` must be a Store.*`await`/],
    [{ url: undefined }, /URL must be a string/],
    [{ tokens: { user: "1", access_token: 5 } }, /tokens.accessToken must be a string/],
    [{ tokens: { tokens: [] } }, /those of one user/],
    [{ user: "alice" }, /`user` must be `{ id }` or `{ name }`/],
    [{ requestTimeoutMs: "5s" }, /`requestTimeoutMs`/],
    [{ backlog: "none" }, /`backlog`/],
    [{ randomBytes: () => [1] }, /`randomBytes\(length\)`/],
  ];
  for (const [wrong, message] of options) await assert.rejects(node.open(wrong), { name: "TypeError", message });

  // The HTTP API has these as numbers and strings.
  for (const text of numbered(3)) await alice.send(conversation, text);
  await alice.markRead(conversation, 2 as never);
  assert.equal((await alice.conversation(conversation))?.readSeq, 2n);
  assert.deepEqual((await alice.history(conversation, { before: "2" as never })).records.map(textOf), ["m1"]);
  const tokens = await node.register();
  const session = await node.connect({ tokens: { ...tokens, user: String(tokens.user) as never } });
  assert.deepEqual([session.user.id, alice.status.state], [tokens.user, "online"]);
});

test("a listener for an unknown event gets a warning, and the session goes on", async (context) => {
  const warn = context.mock.method(console, "warn", () => undefined);
  const { alice, conversation } = await node.connectPair();
  alice.on("error" as never, () => assert.fail("there is no such event"))();
  assert.match(String(warn.mock.calls[0]?.arguments[0]), /no event "error", only message/);
  assert.equal((await alice.send(conversation, "hello")).seqId, 1n);
});

test("the list of devices has each session's name, and its runtime unless the app describes it", async () => {
  const tokens = await node.register();
  const [plain, named] = [await node.connect({ tokens }), await node.connect({ tokens, client: "Till 3" })];
  const { devices } = await plain.call("device.list", {});
  const describe = ({ device }: Session) => devices.find(({ name }) => name === device)?.client ?? "";
  assert.match(describe(plain), /^Node \d+ on \w+$/);
  assert.equal(describe(named), "Till 3");
});

test("a bundle signs in, finds a gateway and exchanges a file with only the language and timers", async () => {
  async function app(sdk: typeof skein, url: string, { openSocket, http }: skein.PlatformOptions) {
    const platform = {
      openSocket,
      http,
      randomBytes: (length: number) => new Uint8Array(length).map(() => Math.random() * 256),
    };
    const refusals = await Promise.all([{}, { openSocket }].map((given) => sdk.login(url, {}, given).catch(String)));
    const tokens = await sdk.login(url, { name: "carol", password: "carol-demo" }, platform);
    const session = await sdk.Session.open({ ...platform, url, tokens, ipconf: true, store: new sdk.MemoryStore() });
    const { conversation } = await session.call("group.create", { name: "小组" });
    const files = [{ data: Uint8Array.of(1, 2, 3), name: "报告" }];
    const { extras } = await session.send(conversation, { files, extras: { preview: "Ünïcode 😀" } });
    const bytes = await session.downloadBytes(extras?.media[0] ?? 0n);
    const gateways = await sdk.listGateways(url, platform);
    while ((await session.search("unicode")).length === 0) await new Promise((resolve) => setTimeout(resolve, 25));
    const found = (await session.search("unicode")).map(sdk.textOf).join();
    await session.close();
    return JSON.stringify([refusals, found, [...bytes], gateways.length]);
  }
  const stdin = { contents: 'export * from "skein-client"', resolveDir: process.cwd() };
  const { outputFiles } = await build({ stdin, bundle: true, globalName: "sdk", target: "es2020", write: false });
  const code = `${outputFiles[0]?.text ?? ""}; (${app.toString()})(sdk, url, platform)`;
  const result = (await runInNewContext(code, {
    setTimeout,
    clearTimeout,
    url: node.url,
    platform: barePlatform,
  })) as string;
  const refusals = [
    "TypeError: this runtime has no WebSocket: pass the option `openSocket`",
    "TypeError: this runtime has no `crypto`: pass the option `randomBytes`",
  ];
  assert.deepEqual(JSON.parse(result), [refusals, "Ünïcode 😀", [1, 2, 3], 1]);
});
