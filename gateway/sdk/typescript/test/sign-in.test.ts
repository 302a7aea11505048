// Whose session it is, and what stays in the store when it ends.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import {
  MemoryStore,
  SkeinError,
  type Store,
  type TokensJson,
  connectDevice,
  finishSignOut,
  login,
  proto,
  storedTokens,
  storedUnsent,
  textOf,
  toBinary,
  toHex,
} from "skein-client";
import { PASSWORD, TestNode, eventually, hasState, holdsText, next, storedBytes } from "./support/node.js";
import { Proxy } from "./support/proxy.js";

const node = await TestNode.create();
after(() => node.close());

const never = () => new Promise<never>(() => undefined);

async function assertEnded(tokens: proto.Tokens) {
  const status = await next(await node.open({ tokens }), "status", hasState("closed"));
  assert.equal(status.state === "closed" && status.error?.code, "session_over");
}

/** A store in which a closed session has left a received and an unsent message. */
async function usedStore() {
  const [store, tokens] = [new MemoryStore(), await node.register()];
  const { alice, bob, conversation } = await node.connectPair({ store, tokens });
  await Promise.all([next(alice, "message"), bob.send(conversation, "received")]);
  await bob.call("block.add", { user: tokens.user });
  await assert.rejects(alice.send(conversation, "unsent"), { code: "not_allowed" });
  await alice.close();
  return { store, tokens };
}

test("minted tokens are taken as the HTTP API returns them, as an entry or as the whole reply", async () => {
  const key = await node.createServiceKey("tokens");
  const mint = () => node.post<{ tokens: [TokensJson] }>("user.mint_tokens", { names: ["alice"] }, key);
  const [entry] = (await mint()).tokens;
  const store = new MemoryStore();
  assert.equal((await node.connect({ store, tokens: entry })).user.name, "alice");
  assert.equal((await storedTokens(store))?.accessExpiresMs, BigInt(entry.access_expires_ms ?? -1));
  await next(await node.open({ fetchTokens: mint }), "status", hasState("online"));
});

test("the provider says who is present, and another user gets an empty store", async () => {
  const [{ store, tokens }, other] = [await usedStore(), await node.register()];
  const same = await node.open({
    store,
    fetchTokens: () => login(node.url, { name: tokens.name, password: PASSWORD }),
  });
  assert.equal((await storedTokens(store))?.refreshToken, tokens.refreshToken, "the device keeps its sign-in");
  assert.deepEqual([(await same.search("received")).length, same.pending().length], [1, 1]);
  await same.close();

  const session = await node.open({ store, fetchTokens: () => Promise.resolve(other) });
  assert.deepEqual([session.user.id, await session.conversations(), session.pending()], [other.user, [], []]);
  assert.equal(await holdsText(store, "received"), false);

  // The earlier session can neither read nor delete the new user's data.
  await assert.rejects(same.search("anything"), { code: "session_over" });
  await same.signOut();
  assert.equal((await storedTokens(store))?.user, other.user);
});

test("a named user opens their own store without the provider, and never another's", async () => {
  const [{ store, tokens }, other] = [await usedStore(), await node.register()];
  const fetchTokens = () => Promise.reject(new Error("no network"));
  for (const user of [{ id: tokens.user }, { id: String(tokens.user) }, { name: tokens.name.toUpperCase() }]) {
    const session = await node.open({ store, user, fetchTokens });
    await next(session, "status", hasState("online"));
    await session.close();
  }
  const user = { name: other.name };
  await assert.rejects(node.open({ store, user }), { code: "unauthenticated", message: /another user/ });
  await assert.rejects(node.open({ store, user, fetchTokens }), /no network/);
  await assert.rejects(node.open({ store, user, tokens }), { code: "forbidden" });
  assert.deepEqual((await node.open({ store, user, fetchTokens: () => Promise.resolve(other) })).pending(), []);
});

test("a session opens although its provider hangs, and goes online only once that names the same user", async () => {
  const [{ store, tokens }, other] = [await usedStore(), await node.register()];
  let answer: () => Promise<typeof tokens> = never;
  const options = { store, fetchTokens: () => answer(), fetchTokensTimeoutMs: 20 };
  await assert.rejects(node.open({ ...options, store: new MemoryStore() }), /did not answer within 20 ms/);

  for (const present of [tokens, other]) {
    answer = never;
    const session = await node.open(options);
    const hasSettled = ({ state }: { state: string }) => state !== "connecting" && state !== "offline";
    const first = await next(session, "status", ({ state }) => state !== "connecting");
    assert.match(first.state === "offline" ? first.error.message : first.state, /did not answer/);
    answer = () => Promise.resolve(present);
    const [status] = await Promise.all([next(session, "status", hasSettled), session.search("received")]);
    const outcome = status.state === "closed" ? status.error?.code : status.state;
    assert.equal(outcome, present === tokens ? "syncing" : "forbidden");
    await session.close();
  }
  assert.deepEqual([await storedTokens(store), await holdsText(store, "received")], [undefined, false]);
});

test("a session that the server ends keeps the queue and the drafts for the same user's next sign-in", async (context) => {
  const [store, tokens, proxy] = [new MemoryStore(), await node.register(), await Proxy.start(context, node)];
  const { alice, bob, conversation } = await node.connectPair({ store, tokens, url: proxy.url });
  await Promise.all([next(alice, "message"), bob.send(conversation, "received")]);
  proxy.cut();
  const { id } = await alice.enqueue(conversation, { content: "unsent", files: [{ data: Uint8Array.of(1, 2) }] });
  await store.transaction("readwrite", (writer) => {
    for (const name of ["draft", "picture"]) writer.put(`app/${name}/1`, Buffer.from(`my ${name}`));
  });
  await (await node.connect({ tokens })).signOut();
  proxy.restore();
  await next(alice, "status", hasState("closed"));

  const holds = (store: Store) =>
    Promise.all(["received", "my picture", "my draft"].map((text) => holdsText(store, text)));
  assert.deepEqual([await holds(store), await storedTokens(store)], [[false, false, true], undefined]);
  assert.deepEqual([alice.pending().length, await alice.pendingFile(id, 0)], [1, Uint8Array.of(1, 2)]);

  const again = await node.open({ store, tokens: await login(node.url, { name: tokens.name, password: PASSWORD }) });
  await eventually(() => again.pending().length === 0);
  const { records } = await bob.call("message.history", { conversation, fromSeq: 2n });
  assert.deepEqual(await bob.downloadBytes(records[0]?.extras?.media[0] ?? 0n), Uint8Array.of(1, 2));
  assert.deepEqual([records.length, await holdsText(store, "my draft")], [1, true]);
});

test("a session that is closed or has not connected yet signs out on the server", async () => {
  for (const reopens of [false, true]) {
    const [store, tokens] = [new MemoryStore(), await node.register()];
    const closed = await node.connect({ store, tokens });
    await closed.close();
    const session = reopens ? await node.open({ store }) : closed;
    assert.deepEqual([await session.signOut(), (await storedBytes(store)).length], [true, 0]);
    await assertEnded(tokens);
  }
});

test("a sign-out without a network keeps only the tokens, until the server has been told", async (context) => {
  for (const opensAnother of [false, true]) {
    const [{ store, tokens }, proxy] = [await usedStore(), await Proxy.start(context, node)];
    proxy.cut();
    assert.equal(await (await node.open({ store, url: proxy.url })).signOut(), false);
    assert.deepEqual([await holdsText(store, "received"), await storedTokens(store)], [false, undefined]);
    assert.equal(await finishSignOut(store), false);
    proxy.restore();
    if (opensAnother) await node.connect({ store, tokens: await node.register() });
    else assert.equal(await finishSignOut(store), true);
    await eventually(async () => !(await holdsText(store, tokens.refreshToken)));
    await assertEnded(tokens);
  }
});

test("what an ended session has kept is deleted by a sign-out, and by another user's sign-in", async () => {
  for (const signsOut of [true, false]) {
    const { store, tokens } = await usedStore();
    await (await node.connect({ tokens })).signOut();
    const ended = await node.open({ store });
    await next(ended, "status", hasState("closed"));
    assert.deepEqual(
      ended.pending().map(({ message }) => textOf(message)),
      ["unsent"],
    );
    const unsent = await storedUnsent(store);
    assert.deepEqual([unsent?.user, unsent?.pending.map(({ message }) => textOf(message))], [ended.user, ["unsent"]]);
    if (signsOut) await ended.signOut();
    const session = signsOut ? ended : await node.connect({ store });
    assert.deepEqual([session.pending(), (await storedBytes(store)).length > 0], [[], !signsOut]);
    assert.equal(await storedUnsent(store), undefined);
  }
});

test("the queue of an account that no longer exists is handed back, and then deleted", async (context) => {
  const [store, proxy] = [new MemoryStore(), await Proxy.start(context, node)];
  const { alice, conversation } = await node.connectPair({ store, url: proxy.url });
  proxy.cut();
  const { id } = await alice.enqueue(conversation, { files: [{ data: Uint8Array.of(7) }] });
  await alice.close();
  const ended = await node.open({ store, fetchTokens: () => Promise.reject(new SkeinError("no_such_user", "gone")) });
  const status = await next(ended, "status", hasState("closed"));
  assert.equal(status.state === "closed" && status.error?.code, "no_such_user");
  assert.deepEqual([ended.pending().length, await ended.pendingFile(id, 0)], [1, Uint8Array.of(7)]);
  assert.equal((await storedBytes(store)).length, 0);
});

test("the unsent messages of an expired sign-in are read with their writer's name", async () => {
  const { store, tokens } = await usedStore();
  const ended = await node.open({ store, tokens: { ...tokens, accessToken: "expired", refreshToken: "" } });
  await next(ended, "status", hasState("closed"));
  assert.deepEqual([await storedTokens(store), (await storedUnsent(store))?.user], [undefined, ended.user]);
});

test("own messages that a restore has put in doubt outlast the end of the session, and are handed back", async () => {
  const [store, tokens] = [new MemoryStore(), await node.register()];
  const { alice, conversation } = await node.connectPair({ store, tokens });
  const kept = await alice.send(conversation, "acknowledged");
  await alice.close();
  // As a session notes it on hearing of a restore. The server has no such message.
  const lost = { ...kept, seqId: 9n, clientMsgId: kept.clientMsgId.map((byte) => byte ^ 1) };
  const key = `lost/${toHex(conversation)}/0000000000000009/${toHex(lost.clientMsgId)}`;
  await store.transaction("readwrite", (writer) => writer.put(key, toBinary(proto.RecordSchema, lost)));
  await (await node.connect({ tokens })).signOut();
  await next(await node.open({ store }), "status", hasState("closed"));

  const again = await node.open({ store, tokens: await login(node.url, { name: tokens.name, password: PASSWORD }) });
  await eventually(() => again.pending().length > 0);
  assert.deepEqual(
    again.pending().map(({ message, error }) => [textOf(message), error?.code]),
    [["acknowledged", "lost"]],
  );
});

test("a connection without a session refreshes the stored tokens, and the next session goes on from them", async () => {
  const [store, tokens] = [new MemoryStore(), await node.register()];
  await assert.rejects(connectDevice(node.url, store), { code: "unauthenticated" });
  const first = await node.open({ store, tokens });
  await first.close();
  for (let round = 0; round < 3; round++) {
    const expired = { ...tokens, ...(await storedTokens(store)), accessExpiresMs: 1n };
    await store.transaction("readwrite", (writer) =>
      writer.put("account/tokens", toBinary(proto.TokensSchema, expired)),
    );
    const connection = await connectDevice(node.url, store);
    const { users } = await connection.call("user.find", { ids: [tokens.user] }).finally(() => connection.close());
    assert.deepEqual([connection.device, users[0]?.name], [first.device, tokens.name]);
    assert.notEqual((await storedTokens(store))?.refreshToken, expired.refreshToken);
  }
  await next(await node.open({ store }), "status", hasState("online"));
});
