// The package in Chromium: IndexedDB, several tabs on one store, and uploads.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { type TestContext, after, test } from "node:test";
import { build } from "esbuild";
import type { BrowserContext, Page } from "playwright-core";
import * as skein from "skein-client";
import { launchBrowser } from "./support/browser.js";
import { TestNode, listen, next } from "./support/node.js";
import { Proxy } from "./support/proxy.js";
import { readExample } from "./support/readme.js";
import { expectedProbe, probeStore } from "./support/store-contract.js";

/** The globals of a page. */
declare const sdk: typeof skein;
declare const tab: { session: skein.Session; seen: string[] };

const stdin = { contents: 'export * from "skein-client"', resolveDir: process.cwd() };
const bundle = await build({ stdin, bundle: true, globalName: "sdk", write: false });
/** The files of the README's page, by path. */
const example = new Map<string, string>();
const site = createServer((request, response) => {
  const isScript = request.url?.endsWith(".js");
  response.setHeader("content-type", `text/${isScript ? "javascript" : "html"}; charset=utf-8`);
  response.end(
    example.get(request.url ?? "") ?? (isScript ? bundle.outputFiles[0]?.text : '<script src="/sdk.js"></script>'),
  );
});
const siteUrl = `http://127.0.0.1:${await listen(site)}`;
const browser = await launchBrowser();
const node = await TestNode.create("auth.access_token_lifetime=10s");
after(async () => {
  site.close();
  await Promise.all([browser.close(), node.close()]);
});

const numbered = (prefix: string, count: number) => Array.from({ length: count }, (_, index) => `${prefix}${index}`);

/** Opens a tab with a session on the profile's store. With a name, the tab signs in first. */
async function openTab(profile: BrowserContext, url: string, name?: string): Promise<Page> {
  const page = await profile.newPage();
  await page.goto(siteUrl);
  await page.evaluate(
    async ({ url, name }) => {
      const tokens = name ? await sdk.login(url, { name, password: "a test password" }) : undefined;
      const session = await sdk.Session.open({ url, tokens, store: await sdk.IndexedDbStore.open("test") });
      Object.assign(globalThis, { tab: { session, seen: [] } });
      session.on("message", (message) => tab.seen.push(sdk.textOf(message)));
    },
    { url, name },
  );
  return page;
}

/** A browser profile with two tabs of one user, and a conversation with a user outside the browser. */
async function openTwoTabs(context: TestContext) {
  const [profile, proxy] = await Promise.all([browser.newContext(), Proxy.start(context, node)]);
  context.after(() => profile.close());
  const [{ name, user }, peer] = await Promise.all([node.register(), node.connect()]);
  const { conversation } = await peer.call("conversation.open", { user });
  const tabs = [await openTab(profile, proxy.url, name), await openTab(profile, proxy.url)] as const;
  for (const page of tabs) await page.waitForFunction(() => tab.session.status.state === "online");
  return { profile, proxy, peer, conversation, id: skein.toHex(conversation), tabs };
}

function enqueue(page: Page, id: string, texts: string[]): Promise<void> {
  return page.evaluate(
    async ({ id, texts }) => {
      for (const text of texts) await tab.session.enqueue(sdk.fromHex(id), text);
    },
    { id, texts },
  );
}

async function awaitSeen(page: Page, count: number): Promise<string[]> {
  await page.waitForFunction((count) => tab.seen.length >= count, count);
  return page.evaluate(() => tab.seen);
}

function readStore(page: Page, id: string) {
  return page.evaluate(async (id) => {
    const { records } = await tab.session.history(sdk.fromHex(id), { limit: 1000, storedOnly: true });
    const row = await tab.session.conversation(sdk.fromHex(id));
    return { texts: records.filter(sdk.isMessage).map(sdk.textOf), unread: Number(row?.unread) };
  }, id);
}

test("the IndexedDB store keeps the contract of a store", async () => {
  const page = await browser.newPage();
  await page.goto(siteUrl);
  const store = await page.evaluateHandle(() => sdk.IndexedDbStore.open("contract"));
  assert.deepEqual(await store.evaluate(probeStore), expectedProbe);
});

test("tabs that send and receive at once each see every message once, and count it once", async (context) => {
  const { peer, conversation, id, tabs } = await openTwoTabs(context);
  const fromPeer = numbered("p", 60).map((text) => peer.send(conversation, text));
  await Promise.all([enqueue(tabs[0], id, numbered("a", 30)), enqueue(tabs[1], id, numbered("b", 30)), ...fromPeer]);
  await awaitSeen(tabs[0], 120);

  const { records } = await peer.call("message.history", { conversation, limit: 500 });
  const texts = records.map(skein.textOf);
  assert.equal(texts.length, 120);
  for (const prefix of "ab")
    assert.deepEqual(
      texts.filter((text) => text[0] === prefix),
      numbered(prefix, 30),
    );
  for (const page of tabs) assert.deepEqual(await awaitSeen(page, 120), texts);
  assert.deepEqual(await readStore(tabs[1], id), { texts, unread: 60 });
});

test("a tab opens offline, and sends what a closed tab left in the queue", async (context) => {
  const { profile, proxy, peer, conversation, id, tabs } = await openTwoTabs(context);
  await peer.send(conversation, "hello");
  await awaitSeen(tabs[0], 1);
  proxy.cut();
  await enqueue(tabs[0], id, ["left behind"]);
  await tabs[1].waitForFunction(() => tab.session.pending().length === 1);
  await Promise.all(tabs.map((page) => page.close()));

  const reopened = await openTab(profile, proxy.url);
  assert.deepEqual((await readStore(reopened, id)).texts, ["hello"]);
  proxy.restore();
  assert.equal(skein.textOf(await next(peer, "message")), "left behind");
  assert.deepEqual(await awaitSeen(reopened, 1), ["left behind"]);
});

test("tabs share the rotating refresh token, and signing out in one closes the other", async (context) => {
  const { proxy, peer, conversation, tabs } = await openTwoTabs(context);
  const store = await tabs[0].evaluateHandle(() => sdk.IndexedDbStore.open("test"));
  await store.evaluate(async (store) => {
    const tokens = new Set();
    while (tokens.size < 3) {
      tokens.add((await sdk.storedTokens(store))?.refreshToken);
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  });
  await peer.send(conversation, "still here");
  for (const page of tabs) assert.deepEqual(await awaitSeen(page, 1), ["still here"]);

  proxy.cut();
  assert.equal(await tabs[0].evaluate(() => tab.session.signOut()), false);
  await tabs[1].waitForFunction(() => tab.session.status.state === "closed");
  const storedKeys = () =>
    store.evaluate(async (store) => {
      const entries = await store.transaction("readonly", (reader) => reader.scan({ from: "", to: "\uffff" }));
      return entries.map(([key]) => key);
    });
  assert.deepEqual(await storedKeys(), ["account/sign-outs"]);
  proxy.restore();
  assert.equal(await store.evaluate((store) => sdk.finishSignOut(store)), true);
  assert.deepEqual(await storedKeys(), []);
});

test("a file that was queued offline survives its tab, and two tabs send it once and in order", async (context) => {
  const { profile, proxy, peer, conversation, id, tabs } = await openTwoTabs(context);
  proxy.cut();
  await tabs[0].evaluate(async (id) => {
    const messages = [{ files: [{ data: new File(["signed"], "form.txt") }] }, "the form is above"];
    await Promise.all(messages.map((message) => tab.session.enqueue(sdk.fromHex(id), message)));
  }, id);
  await tabs[0].close();
  const reopened = await openTab(profile, proxy.url);
  proxy.restore();
  await Promise.all([tabs[1], reopened].map((page) => page.evaluate(() => tab.session.reconnect())));
  for (const page of [tabs[1], reopened]) {
    assert.deepEqual(await awaitSeen(page, 2), ["", "the form is above"]);
    await page.waitForFunction(() => tab.session.pending().length === 0);
  }
  const { records } = await peer.call("message.history", { conversation });
  assert.equal(records.length, 2);
  assert.equal(await (await peer.download(records[0]?.extras?.media[0] ?? 0n)).text(), "signed");
});

test("the IndexedDB store opens its database again after the browser has closed it", async () => {
  const page = await browser.newPage();
  await page.goto(siteUrl);
  const result = await page.evaluate(async () => {
    const store = await sdk.IndexedDbStore.open("lost");
    const append = (digit: number) =>
      store.transaction("readwrite", async (writer) => {
        writer.put("digits", Uint8Array.of(...((await writer.get("digits")) ?? []), digit));
      });
    // A browser closes the connection and aborts the running transaction.
    const { prototype } = IDBObjectStore;
    const original = Object.getOwnPropertyDescriptors(prototype).put;
    prototype.put = function (this: IDBObjectStore, ...values) {
      Object.defineProperty(prototype, "put", original);
      const request = this.put(...values);
      this.transaction.db.close();
      this.transaction.abort();
      return request;
    };
    await Promise.all([1, 2, 3].map(append));
    const digits = await store.transaction("readonly", (reader) => reader.get("digits"));
    store.close();
    return [digits?.join(""), await append(4).catch((error: unknown) => (error as Error).name)];
  });
  assert.deepEqual(result, ["123", "InvalidStateError"]);
});

test("IndexedDB syncs the tokens and the queue to the disk, and the browser is asked to keep them", async (context) => {
  const page = await browser.newPage();
  context.after(() => page.close());
  await page.goto(siteUrl);
  const { name } = await node.register();
  const seen = await page.evaluate(
    async ({ url, name }) => {
      const seen = new Set<string>();
      navigator.storage.persist = () => Promise.resolve(seen.add("persist").size > 0);
      const put = Reflect.get(IDBObjectStore.prototype, "put");
      IDBObjectStore.prototype.put = function (this: IDBObjectStore, value, key) {
        seen.add(`${(key as string).replace(/\/[0-9a-f]{16}.*/, "")} ${this.transaction.durability}`);
        return put.call(this, value, key);
      };
      const tokens = await sdk.login(url, { name, password: "a test password" });
      const session = await sdk.Session.open({ url, tokens, store: await sdk.IndexedDbStore.open("durable") });
      await session.send((await session.call("group.create", { name: "notes" })).conversation, "hello");
      const { devices } = await session.call("device.list", {});
      await session.close();
      return [...seen, devices[0]?.client ?? ""];
    },
    { url: node.url, name },
  );
  const relevant = seen.filter((entry) => /^(persist|account\/tokens|pending)/.test(entry));
  assert.deepEqual(relevant.sort(), ["account/tokens strict", "pending strict", "persist"]);
  assert.match(seen.at(-1) ?? "", /^Chrome \d+ on \w+$/);
});

test("the README's page sends and shows messages, and keeps them across a reload", async (context) => {
  const stdin = { contents: readExample("page.js", node.url), resolveDir: process.cwd() };
  const script = await build({ stdin, bundle: true, format: "esm", write: false });
  example
    .set("/example/", readExample("index.html", node.url))
    .set("/example/app.js", script.outputFiles[0]?.text ?? "");
  const page = await browser.newPage();
  context.after(() => page.close());
  await page.goto(`${siteUrl}/example/`);
  const bob = await node.connect({ tokens: await skein.login(node.url, { name: "bob", password: "bob-demo" }) });
  const { conversation } = await bob.call("conversation.open", { name: "alice" });
  await bob.send(conversation, "<b>hello</b>");
  await page.getByText("bob: <b>hello</b>").waitFor();
  await page.getByRole("textbox").fill("hi");
  await page.keyboard.press("Enter");
  await page.getByText("alice: hi").waitFor();
  await page.reload();
  await page.getByText("alice: hi").waitFor();
  assert.deepEqual(await page.getByRole("listitem").allTextContents(), ["bob: <b>hello</b>", "alice: hi"]);
});

test("a page uploads a file with progress, and downloads it again", async (context) => {
  const { id, tabs } = await openTwoTabs(context);
  const result = await tabs[0].evaluate(async (id) => {
    const [content, progress] = ["skein ".repeat(100_000), [] as number[]];
    const media = await tab.session.upload(new File([content], "notes.txt", { type: "text/plain" }), {
      conversation: sdk.fromHex(id),
      onProgress: ({ loaded, total }) => progress.push(loaded / total),
    });
    const copy = await tab.session.download(media);
    return { isIntact: (await copy.text()) === content, type: copy.type, progress: progress.at(-1) };
  }, id);
  assert.deepEqual(result, { isIntact: true, type: "text/plain", progress: 1 });
});
