// The service worker, which lets the app start while the server is unreachable, and handles notifications.
//
// It caches the app's own files and nothing else. The cache is named after their hash, so a new release installs a
// complete new set and the app never runs a mixture of two.

import { RING_TAG_PREFIX } from "../notifications.ts";
import { handlePush } from "./push.ts";
import { resubscribe } from "./resubscribe.ts";

declare const self: ServiceWorkerGlobalScope;
/** The hash of the app's files. The build defines it. */
declare const BUILD_HASH: string;

/** A proxy's path prefix, without a trailing slash. Each prefix of an origin has its own caches. */
const BASE_PATH = new URL(".", location.href).pathname.slice(0, -1);
const CACHE_PREFIX = `skein${BASE_PATH}-app-`;
const CACHE = CACHE_PREFIX + BUILD_HASH;
const PATHS = ["/", "/app.js", "/app.css", "/icon.svg", "/markdown.js"].map((path) => BASE_PATH + path);
/** These are large, and are cached only once the app has asked for them. */
const LAZY_PATHS = ["/emoji.js", "/keys.js", "/keys.wasm"].map((path) => BASE_PATH + path);

self.addEventListener("install", (event) => event.waitUntil(cacheFiles()));
self.addEventListener("activate", (event) => event.waitUntil(deleteOldCaches()));
self.addEventListener("fetch", (event) => {
  const { origin, pathname } = new URL(event.request.url);
  if (event.request.method === "GET" && origin === location.origin && [...PATHS, ...LAZY_PATHS].includes(pathname)) {
    event.respondWith(loadFile(pathname));
  }
});
self.addEventListener("push", (event) => event.waitUntil(handlePush(self.registration, event.data?.text() ?? "")));
self.addEventListener("pushsubscriptionchange", (event) =>
  event.waitUntil(resubscribe(self.registration).catch(console.debug)),
);
self.addEventListener("notificationclick", (event) => {
  event.notification.close();
  event.waitUntil(openConversation(event.notification.tag.replace(RING_TAG_PREFIX, "")));
});

async function openConversation(id: string): Promise<void> {
  const windows = await self.clients.matchAll({ type: "window", includeUncontrolled: true });
  const app = windows.find((client) => new URL(client.url).pathname === `${BASE_PATH}/`);
  app?.postMessage({ conversation: id });
  // A tab that the browser has discarded may still be listed, and refuses the focus.
  const focused = await app?.focus().catch(console.debug);
  if (!focused) await self.clients.openWindow(`${BASE_PATH}/#/${id}`);
}

async function cacheFiles(): Promise<void> {
  const cache = await caches.open(CACHE);
  await cache.addAll(PATHS.map((path) => new Request(path, { cache: "no-cache" })));
  await self.skipWaiting();
}

async function deleteOldCaches(): Promise<void> {
  const old = (await caches.keys()).filter((name) => name.startsWith(CACHE_PREFIX) && name !== CACHE);
  await Promise.all(old.map((name) => caches.delete(name)));
  await self.clients.claim();
}

async function loadFile(path: string): Promise<Response> {
  const cached = await caches.match(path, { cacheName: CACHE, ignoreVary: true });
  if (cached) return cached;
  const response = await fetch(path);
  if (response.ok && LAZY_PATHS.includes(path))
    await (await caches.open(CACHE)).put(path, response.clone()).catch(console.debug);
  return response;
}
