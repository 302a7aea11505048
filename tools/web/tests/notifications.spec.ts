import type { Page } from "@playwright/test";
import { createECDH, randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { WHOLE_BROWSER } from "./support/browser.ts";
import { test as base, expect } from "./support/fixtures.ts";
import { connectToWorker, listNotifications, recordNotifications } from "./support/notifications.ts";
import { saveScreen } from "./support/screen.ts";
import type { Api } from "./support/server.ts";
import type { User } from "./support/user.ts";

const ALLOWED = { permissions: ["notifications"] };

/** Signs bob in, and turns notifications on with an endpoint at this path of the push service. */
type Subscribe = (path: string) => Promise<{ bob: User; page: Page; bobApi: Api; writeToBob: () => Promise<unknown> }>;

/** The node has a Web Push provider, whose only push service is on loopback and lists its requests. `/gone` has expired. */
const test = base.extend<{ service: { url: string; paths: string[] }; subscribe: Subscribe }>({
  // eslint-disable-next-line no-empty-pattern -- Playwright reads a fixture's needs from this pattern.
  service: async ({}, use) => {
    const server = createServer(({ url }, response) => {
      service.paths.push(url!);
      response.writeHead(url === "/gone" ? 410 : 201).end();
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    const service = { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, paths: [] as string[] };
    await use(service);
    server.close();
  },
  settings: ({ service }, use) =>
    use({
      "push.providers.web.kind": "webpush",
      "push.providers.web.subject": "mailto:ops@example.org",
      "push.providers.web.hosts": service.url,
    }),
  subscribe: ({ server, service, signIn }, use) =>
    use(async (path) => {
      const [aliceApi, bobApi, bob] = await Promise.all([
        server.signIn("alice"),
        server.signIn("bob"),
        signIn("bob", ALLOWED),
      ]);
      await offerEndpoint(bob.page, service.url + path);
      await bob.openChat("welcome");
      await acceptOffer(bob);
      await expect.poll(() => listProviders(bobApi)).toEqual(["web"]);
      const writeToBob = async () => aliceApi.send(await aliceApi.openDirect("bob"), "are you there?");
      return { bob, page: bob.page, bobApi, writeToBob };
    }),
});

test.use({ launchOptions: WHOLE_BROWSER });

test("a notification is raised once across tabs, and goes when it is read or recalled", async ({ server, signIn }) => {
  const [aliceApi, bobApi, carolApi] = await Promise.all([
    server.signIn("alice"),
    server.signIn("bob"),
    server.signIn("carol"),
  ]);
  const [withAlice, withCarol] = [await aliceApi.openDirect("bob"), await carolApi.openDirect("bob")];
  await aliceApi.send(withAlice, "hello");
  const first = await signIn("bob", ALLOWED);
  await first.openChat("alice");
  const second = await first.duplicateTab();
  await expect(second.texts).toHaveText(["hello"]);
  await second.setFocused(false);
  await acceptOffer(first);
  await second.openTab("Settings");
  await expect(second.page.getByRole("switch", { name: "Notifications" })).toBeChecked();
  const recorders = [await recordNotifications(first.page), await recordNotifications(second.page)];
  const listRaised = async () => (await Promise.all(recorders.map((list) => list()))).flat().sort();

  await aliceApi.send(withAlice, "read in the first tab");
  await expect(second.message("read in the first tab")).toBeVisible();
  const lunch = await carolApi.send(withCarol, "**lunch**?");
  await expect.poll(() => listNotifications(first.page)).toEqual(["carol: lunch?"]);
  await first.setFocused(false);
  const code = await aliceApi.send(withAlice, "the code is 4711");
  await expect.poll(() => listNotifications(first.page)).toEqual(["alice: the code is 4711", "carol: lunch?"]);

  await aliceApi.call("message.recall", { conversation: withAlice, seq_id: code });
  await expect.poll(() => listNotifications(first.page)).toEqual(["carol: lunch?"]);
  await bobApi.call("receipt.read", { moves: [{ conversation: withCarol, seq_id: lunch }] });
  await expect.poll(() => listNotifications(first.page)).toEqual([]);
  expect(await listRaised()).toEqual(["alice: the code is 4711", "carol: lunch?"]);
});

test("a muted chat notifies only of the replies in the user's own threads", async ({ server, signIn }) => {
  const [aliceApi, bobApi, carolApi] = await Promise.all([
    server.signIn("alice"),
    server.signIn("bob"),
    server.signIn("carol"),
  ]);
  const [conversation, withCarol] = [await aliceApi.openDirect("bob"), await carolApi.openDirect("bob")];
  const [hers, his] = [await aliceApi.send(conversation, "news"), await bobApi.send(conversation, "a question")];
  await bobApi.call("conversation.set", { conversation, muted_until_ms: Date.now() + 3_600_000 });
  await carolApi.send(withCarol, "hello");
  const bob = await signIn("bob", ALLOWED);
  await bob.openChat("carol");
  await acceptOffer(bob);
  await bob.openTab("Settings");
  await expect(bob.page.getByRole("switch", { name: "Notifications" })).toBeChecked();
  const listRaised = await recordNotifications(bob.page);

  await aliceApi.send(conversation, { content: "more news", extras: { thread: hers } });
  await aliceApi.send(conversation, { content: "the answer", extras: { thread: his } });
  await aliceApi.send(conversation, "an aside");
  await expect.poll(() => listNotifications(bob.page)).toEqual(["alice: the answer"]);
  expect(await listRaised()).toEqual(["alice: the answer"]);
});

test("the browser subscribes to Web Push, follows a new key, and unsubscribes", async ({
  server,
  service,
  subscribe,
}) => {
  const { bob, page, bobApi, writeToBob } = await subscribe("/bob");
  const readKey = () => page.evaluate(() => localStorage.getItem("test.push-key"));
  const key = await readKey();
  await page.evaluate(() => localStorage.setItem("test.push-key", "4,1,2,3"));
  await page.reload();
  await expect.poll(readKey).toBe(key);

  await bob.openTab("Settings");
  await page.getByRole("switch", { name: "Notifications" }).click();
  await expect.poll(() => listProviders(bobApi)).toEqual([]);
  expect(await readKey()).toBeNull();
  await page.getByRole("switch", { name: "Notifications" }).click();
  await expect.poll(() => listProviders(bobApi)).toEqual(["web"]);

  // The server accepts what the browser has registered, and pushes to it once the app is closed.
  await closeApp(page, bobApi);
  await writeToBob();
  await expect.poll(() => service.paths.length).toBeGreaterThan(0);

  await page.goto(server.url);
  await bob.openTab("Settings");
  await bob.button("Sign out").click();
  await bob.submitDialog("Sign out");
  await expect.poll(readKey).toBeNull();
  await expect.poll(() => listProviders(bobApi)).toEqual([]);
});

test("a subscription that the push service has ended is replaced", async ({ server, service, subscribe }) => {
  const { page, bobApi, writeToBob } = await subscribe("/gone");
  const readEndpoint = () => page.evaluate(() => localStorage.getItem("test.push-subscribed"));
  await offerEndpoint(page, `${service.url}/new`);
  await closeApp(page, bobApi);
  await writeToBob();
  await expect.poll(() => listProviders(bobApi)).toEqual([]);

  await page.goto(server.url);
  await expect.poll(() => listProviders(bobApi)).toEqual(["web"]);
  expect(await readEndpoint()).toBe(`${service.url}/new`);
});

test("the worker registers a subscription that the browser has replaced while the app is closed", async ({
  service,
  subscribe,
}) => {
  const { page, bobApi, writeToBob } = await subscribe("/gone");
  const [key, keys] = await page.evaluate(() =>
    ["key", "keys"].map((name) => localStorage.getItem(`test.push-${name}`)),
  );
  await closeApp(page, bobApi);

  // The worker's push service is replaced in the same step, so that it cannot reach a real one.
  const usedKey = await page.context().serviceWorkers()[0]!.evaluate(`new Promise((resolve) => {
    let key;
    PushManager.prototype.getSubscription = async () => null;
    PushManager.prototype.subscribe = async ({ applicationServerKey }) => {
      key = applicationServerKey.join();
      return { endpoint: "${service.url}/new", keys: ${keys} };
    };
    const waitUntil = (renewal) => renewal.then(() => resolve(key));
    dispatchEvent(Object.assign(new Event("pushsubscriptionchange"), { waitUntil }));
  })`);
  expect(usedKey).toBe(key);
  await closeApp(page, bobApi);
  await writeToBob();
  await expect.poll(() => service.paths).toContain("/new");
});

test("a repeated push does not bring back a notification that was dismissed", async ({ server, visit }) => {
  const { page } = await visit(ALLOWED);
  const deliver = await connectToWorker(page, server.url);
  const push = (chat: string, seq: string) =>
    deliver(JSON.stringify({ type: "message", conversation: chat.repeat(32), seq, title: "alice", body: chat + seq }));
  await push("a", "7");
  await expect.poll(() => listNotifications(page)).toEqual(["a7"]);
  await page.evaluate(async () => (await (await navigator.serviceWorker.ready).getNotifications())[0]!.close());
  await expect.poll(() => listNotifications(page)).toEqual([]);
  await push("a", "7");
  await push("b", "7");
  await expect.poll(() => listNotifications(page)).toEqual(["b7"]);
  await push("a", "8");
  await expect.poll(() => listNotifications(page)).toEqual(["a8", "b7"]);
});

test("notifications are offered again once the browser has taken its permission back", async ({ signIn }) => {
  const bob = await signIn("bob", ALLOWED);
  await bob.openChat("welcome");
  await acceptOffer(bob);
  await bob.page.addInitScript(() => Object.defineProperty(Notification, "permission", { value: "default" }));
  await bob.page.reload();
  await bob.send("back after a long time");
  await expect(bob.page.getByRole("group", { name: "Notifications" })).toBeVisible();
});

test("the worker shows a push, and withdraws it only when that message is read or recalled", async ({
  server,
  visit,
}) => {
  const { page } = await visit(ALLOWED);
  const deliver = await connectToWorker(page, server.url);
  const push = (type: string, chat: string, seq: number, body?: string) =>
    deliver(JSON.stringify({ type, conversation: chat.repeat(32), seq: String(seq), user: "1", title: "alice", body }));
  const expectShown = (...bodies: string[]) => expect.poll(() => listNotifications(page)).toEqual(bodies);

  await push("message", "a", 7, "a7");
  await expectShown("a7");
  await push("message", "a", 8, "a8");
  await push("message", "a", 6, "late");
  await push("read", "a", 7);
  await push("recalled", "a", 7);
  await push("message", "b", 3, "b3");
  await expectShown("a8", "b3");
  await push("recalled", "a", 8);
  await expectShown("b3");
  await deliver("not JSON");
  await push("read", "b", 4);
  await expectShown();
});

test("a click on a notification opens its chat", async ({ server, signIn }) => {
  const [aliceApi, bob] = await Promise.all([server.signIn("alice"), signIn("bob", ALLOWED)]);
  await bob.openChat("welcome");
  await acceptOffer(bob);
  await aliceApi.send(await aliceApi.openDirect("bob"), "hello");
  await expect.poll(() => listNotifications(bob.page)).toEqual(["alice: hello"]);
  // A headless browser has nothing to click on. An event from a script may neither extend itself nor take the focus.
  await bob.page.context().serviceWorkers()[0]!.evaluate(`registration.getNotifications().then(([notification]) => {
    const click = new NotificationEvent("notificationclick", { notification });
    dispatchEvent(Object.assign(click, { waitUntil: (opening) => opening.catch(() => {}) }));
  })`);
  await expect(bob.texts).toHaveText(["hello"]);
  await expect.poll(() => listNotifications(bob.page)).toEqual([]);
});

test("a click opens a window if the app's tab cannot be focused", async ({ server, visit }) => {
  const { page } = await visit(ALLOWED);
  await page.evaluate(() => navigator.serviceWorker.ready);
  // An event from a script may not take the focus, and may not open a window either.
  const opened = await page.context().serviceWorkers()[0]!.evaluate(`new Promise((resolve) => {
    let opened;
    clients.openWindow = async (path) => void (opened = new URL(path, location).href);
    const notification = { tag: "${"a".repeat(32)}", close() {} };
    const waitUntil = (opening) => opening.catch(() => {}).then(() => resolve(opened));
    dispatchEvent(Object.assign(new Event("notificationclick"), { notification, waitUntil }));
  })`);
  expect(opened).toBe(`${server.url}/#/${"a".repeat(32)}`);
});

async function listProviders(api: Api): Promise<string[]> {
  return (await api.call<{ woken: { provider: string }[] }>("device.list")).woken.map(({ provider }) => provider);
}

/** The server pushes only once it has seen the connection end. */
async function closeApp(page: Page, api: Api): Promise<void> {
  await page.goto("about:blank");
  await expect.poll(async () => (await api.call<{ devices: unknown[] }>("device.list")).devices).toEqual([]);
}

/** Sets the endpoint that the browser's next new subscription gets. */
async function offerEndpoint(page: Page, endpoint: string): Promise<void> {
  const keys = {
    p256dh: createECDH("prime256v1").generateKeys("base64url"),
    auth: randomBytes(16).toString("base64url"),
  };
  const stored = { "test.push-endpoint": endpoint, "test.push-keys": JSON.stringify(keys) };
  await page.evaluate((stored) => void Object.assign(localStorage, stored), stored);
}

/** Writes a message in the open chat, which brings up the offer. */
async function acceptOffer(user: User): Promise<void> {
  const offer = user.page.getByRole("group", { name: "Notifications" });
  await expect(offer).toBeHidden();
  await user.send("anyone there?");
  await expect(offer).toBeVisible();
  await saveScreen(user.page, "desktop-offer");
  await user.button("Turn on").click();
  await expect(offer).toBeHidden();
}
