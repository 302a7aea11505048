// What only web pages have: other tabs, and events of the network. Elsewhere, these functions do without.

import { type CancelSignal, onAbort } from "./cancel.js";

export const isPage = (): boolean => typeof document !== "undefined";

/** Opens a store's channel to the other tabs, if it has one. */
export function openChannel(name: string | undefined): BroadcastChannel | undefined {
  return name === undefined || typeof BroadcastChannel === "undefined" ? undefined : new BroadcastChannel(name);
}

/** Calls `listener` whenever the browser reports this state of the network, until `stop` aborts. */
export function watchNetwork(event: "online" | "offline", listener: () => void, stop: CancelSignal): void {
  if (typeof addEventListener === "undefined") return;
  addEventListener(event, listener);
  onAbort(stop, () => removeEventListener(event, listener));
}

/** Calls `listener` when the page is closed, reloaded or left, until `stop` aborts. */
export function watchPageClose(listener: () => void, stop: CancelSignal): void {
  if (typeof addEventListener === "undefined") return;
  addEventListener("pagehide", listener);
  onAbort(stop, () => removeEventListener("pagehide", listener));
}

/** Runs `body` while no other tab runs one under this name. Pages without TLS have no locks, and run it at once. */
export async function inOneTab(name: string | undefined, stop: CancelSignal, body: () => Promise<void>): Promise<void> {
  if (name === undefined || typeof navigator === "undefined" || !("locks" in navigator)) return body();
  const waiting = new AbortController();
  const stopListening = onAbort(stop, () => waiting.abort());
  await navigator.locks.request(name, { signal: waiting.signal }, body).finally(stopListening);
}
