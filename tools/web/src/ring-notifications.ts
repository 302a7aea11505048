// The system's notifications of incoming calls, for the tabs and the service worker alike.
//
// Invariants: a conversation has at most one, beside that of its messages. A call alerts once, and not after its end,
// in whichever order the tabs and pushes report them.

import { hasAlerted, noteAlert } from "./alerted.ts";
import { ICON, inTurn, RING_TAG_PREFIX, showPlaceholder, type RingData } from "./notifications.ts";

/** A tab closes its ring when the call changes. This covers a tab that is closed first. */
const DEFAULT_LIFETIME_MS = 120_000;

interface RingId {
  /** In hexadecimal. */
  conversation: string;
  seq: bigint;
}

interface Ring extends RingId {
  title: string;
  body: string;
  expiresMs?: number;
}

export function showRing(worker: ServiceWorkerRegistration, ring: Ring): Promise<void> {
  return inTurn(worker, async () => void (await alertOnce(worker, ring)));
}

/** A push must show something, so one that is no news repeats what is there, silently. Returns whether it was news. */
export function showPushedRing(worker: ServiceWorkerRegistration, ring: Ring): Promise<boolean> {
  return inTurn(worker, async () => {
    const isNew = await alertOnce(worker, ring);
    if (!isNew) await repeat(worker, ring, await findShown(worker, ring));
    return isNew;
  });
}

/** Replaces a ring that has ended by a silent placeholder. That of a later call stays. */
export function blankRing(worker: ServiceWorkerRegistration, ended: RingId): Promise<void> {
  return inTurn(worker, async () => {
    await noteAlert(toSubject(ended));
    const shown = await findShown(worker, ended);
    await repeat(worker, ended, shown && readSeq(shown) > ended.seq ? shown : undefined);
  });
}

export function closeRing(worker: ServiceWorkerRegistration, ended: RingId): Promise<void> {
  return inTurn(worker, async () => {
    await noteAlert(toSubject(ended));
    const shown = await findShown(worker, ended);
    if (shown && readSeq(shown) <= ended.seq) shown.close();
  });
}

/** Closes the ring of exactly this call, if it is shown. */
export function closeShownRing(worker: ServiceWorkerRegistration, ended: RingId): Promise<void> {
  return inTurn(worker, async () => {
    const shown = await findShown(worker, ended);
    if (shown && readSeq(shown) === ended.seq) shown.close();
  });
}

async function alertOnce(worker: ServiceWorkerRegistration, ring: Ring): Promise<boolean> {
  const { title, body, seq, expiresMs = Date.now() + DEFAULT_LIFETIME_MS } = ring;
  const shown = await findShown(worker, ring);
  if (expiresMs <= Date.now() || (shown && readSeq(shown) >= seq) || (await hasAlerted(toSubject(ring)))) return false;
  await show(worker, { title, body, tag: toTag(ring), data: { ring: String(seq), expiresMs } }, { renotify: true });
  await noteAlert(toSubject(ring));
  return true;
}

function repeat(worker: ServiceWorkerRegistration, ring: RingId, shown: Notification | undefined): Promise<void> {
  return shown ? show(worker, shown, { silent: true }) : showPlaceholder(worker, toTag(ring));
}

function show(
  worker: ServiceWorkerRegistration,
  { title, body, tag, data }: { title: string; body: string; tag: string; data: RingData },
  alert: { renotify: true } | { silent: true },
): Promise<void> {
  return worker.showNotification(title, { body, tag, data, icon: ICON, requireInteraction: true, ...alert });
}

/** Leaves out a placeholder. */
async function findShown(worker: ServiceWorkerRegistration, ring: RingId): Promise<Notification | undefined> {
  const tag = toTag(ring);
  return (await worker.getNotifications({ tag })).findLast((one) => one.tag === tag && one.data);
}

function readSeq(notification: Notification): bigint {
  return BigInt((notification.data as RingData).ring);
}

function toTag({ conversation }: RingId): string {
  return RING_TAG_PREFIX + conversation;
}

/** It differs from that of the call's message, which alerts again if the call is missed. */
function toSubject(ring: RingId) {
  return { conversation: toTag(ring), seq: ring.seq, message: ring.seq };
}
