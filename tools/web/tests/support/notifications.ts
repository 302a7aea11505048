// Notifications and Web Push without a notification area, and without a push service.

import type { Page } from "@playwright/test";

/** Returns a function that lists the text of each notification that the page has raised since this call. */
export async function recordNotifications(page: Page): Promise<() => Promise<string[]>> {
  const raised = await page.evaluateHandle(async () => {
    const raised: string[] = [];
    const worker = await navigator.serviceWorker.ready;
    const show = worker.showNotification.bind(worker);
    worker.showNotification = (title, options) => (raised.push(options?.body ?? ""), show(title, options));
    return raised;
  });
  return () => raised.jsonValue();
}

/** Lists the texts of the notifications that the browser is showing. */
export function listNotifications(page: Page): Promise<string[]> {
  return page.evaluate(async () => {
    const worker = await navigator.serviceWorker.ready;
    // Chromium forgets a notification that is listed while it is being shown, so this waits its turn as the app does.
    const shown = await navigator.locks.request(`${worker.scope}notifications`, () => worker.getNotifications());
    return shown.map(({ body }) => body).sort();
  });
}

/** Returns a function that hands the service worker a decrypted push, by the DevTools protocol. */
export async function connectToWorker(page: Page, origin: string): Promise<(data: string) => Promise<unknown>> {
  await page.evaluate(() => navigator.serviceWorker.ready);
  const browser = await page.context().newCDPSession(page);
  const found = new Promise<string>((resolve) =>
    browser.on(
      "ServiceWorker.workerRegistrationUpdated",
      ({ registrations: [one] }) => one && resolve(one.registrationId),
    ),
  );
  await browser.send("ServiceWorker.enable");
  const registrationId = await found;
  return (data) => browser.send("ServiceWorker.deliverPushMessage", { origin, registrationId, data });
}

/**
 * Runs in every page, so that no test can reach a browser vendor's push service. The subscription is kept in local
 * storage, and there is none unless a test has put an endpoint there.
 */
export function replacePushService(): void {
  if (!("PushManager" in window)) return;
  const read = () => {
    const key = localStorage.getItem("test.push-key");
    const keys = JSON.parse(localStorage.getItem("test.push-keys") ?? "{}") as object;
    const subscription = {
      options: { applicationServerKey: new Uint8Array(key?.split(",").map(Number) ?? []).buffer },
      toJSON: () => ({ endpoint: localStorage.getItem("test.push-subscribed"), keys }),
      unsubscribe: () => Promise.resolve(localStorage.removeItem("test.push-key")),
    };
    return key === null ? null : (subscription as unknown as PushSubscription);
  };
  PushManager.prototype.getSubscription = () => Promise.resolve(read());
  PushManager.prototype.subscribe = (options) => {
    const key = (options?.applicationServerKey as Uint8Array).join();
    if (!localStorage.getItem("test.push-endpoint")) return Promise.reject(new Error("there is no push service"));
    if ((localStorage.getItem("test.push-key") ?? key) !== key)
      return Promise.reject(new Error("subscribed with another key"));
    if (!read()) localStorage.setItem("test.push-subscribed", localStorage.getItem("test.push-endpoint")!);
    localStorage.setItem("test.push-key", key);
    return Promise.resolve(read()!);
  };
}
