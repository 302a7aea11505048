// The system's notifications, for the tabs and the service worker alike.
//
// Invariants: a conversation has at most one, whose tag is its id. A message alerts once, however many tabs and pushes
// report it. Changes run one at a time across the tabs and the worker.

import { hasAlerted, noteAlert } from "./alerted.ts";

/** The message that a notification shows. */
export interface Subject {
  /** In hexadecimal. */
  conversation: string;
  /** The record that raised it. For a stream, that is the edit which ended it. */
  seq: bigint;
  message: bigint;
}

export interface MessageNotification {
  subject: Subject;
  title: string;
  body: string;
}

/** A browser may store a notification's data as JSON. One without any is a placeholder. */
type Data = { seq: string; message: string } | null | undefined;

/** That of an incoming call, which `ring-notifications.ts` shows. `ring` is the call's position. */
export type RingData = { ring: string; expiresMs: number };

/** The tag of an incoming call is this and the conversation's id. */
export const RING_TAG_PREFIX = "ring/";
export const ICON = "./icon-192.png";

/** Shows a message from a tab, unless it or a newer one is shown already, or `isCurrent` says that it is too late. */
export function showMessageNotification(
  worker: ServiceWorkerRegistration,
  news: MessageNotification,
  isCurrent: () => Promise<boolean>,
): Promise<void> {
  return inTurn(worker, async () => {
    const shown = await findShown(worker, news.subject.conversation);
    if ((await isNews(news, shown)) && (await isCurrent())) await alert(worker, news);
  });
}

/**
 * Shows a pushed message. A push must show something, so one that is no news repeats what is there, silently, or else
 * shows a placeholder. Returns whether it was news.
 */
export function showPushedNotification(worker: ServiceWorkerRegistration, news: MessageNotification): Promise<boolean> {
  return inTurn(worker, async () => {
    const shown = await findShown(worker, news.subject.conversation);
    const isNew = await isNews(news, shown);
    if (isNew) await alert(worker, news);
    else await (shown ? show(worker, shown, { silent: true }) : showPlaceholder(worker, news.subject.conversation));
    return isNew;
  });
}

/** Replaces an outdated notification by a silent placeholder without its text, and repeats any other silently. */
export function blankNotification(
  worker: ServiceWorkerRegistration,
  conversation: string,
  isOutdated: (subject: Subject) => boolean,
): Promise<void> {
  return inTurn(worker, async () => {
    const shown = await findShown(worker, conversation);
    if (shown && !isOutdated(shown.subject)) await show(worker, shown, { silent: true });
    else await showPlaceholder(worker, conversation);
  });
}

/** Closes the outdated notifications, the expired rings, and all placeholders. */
export function closeNotifications(
  worker: ServiceWorkerRegistration,
  isOutdated: (subject: Subject) => boolean | Promise<boolean>,
): Promise<void> {
  return inTurn(worker, async () => {
    for (const notification of await worker.getNotifications()) {
      if (notification.tag.startsWith(RING_TAG_PREFIX)) {
        if (((notification.data as RingData | null)?.expiresMs ?? 0) <= Date.now()) notification.close();
        continue;
      }
      const subject = readSubject(notification);
      if (!subject || (await isOutdated(subject))) notification.close();
    }
  });
}

async function isNews({ subject }: MessageNotification, shown: MessageNotification | undefined): Promise<boolean> {
  return (!shown || subject.seq > shown.subject.seq) && !(await hasAlerted(subject));
}

async function alert(worker: ServiceWorkerRegistration, news: MessageNotification): Promise<void> {
  await show(worker, news, { renotify: true });
  await noteAlert(news.subject);
}

export function showPlaceholder(worker: ServiceWorkerRegistration, tag: string): Promise<void> {
  return worker.showNotification("Skein", { tag, icon: ICON, silent: true });
}

/** Without `renotify`, a notification that replaces the conversation's previous one appears silently. */
function show(
  worker: ServiceWorkerRegistration,
  { subject, title, body }: MessageNotification,
  alert: { renotify: true } | { silent: true },
): Promise<void> {
  const data: Data = { seq: String(subject.seq), message: String(subject.message) };
  return worker.showNotification(title, { body, tag: subject.conversation, icon: ICON, data, ...alert });
}

async function findShown(worker: ServiceWorkerRegistration, tag: string): Promise<MessageNotification | undefined> {
  const notification = (await worker.getNotifications({ tag })).findLast((one) => one.tag === tag);
  const subject = notification && readSubject(notification);
  return subject && { subject, title: notification.title, body: notification.body };
}

function readSubject(notification: Notification): Subject | undefined {
  const data = notification.data as Data;
  return data ? { conversation: notification.tag, seq: BigInt(data.seq), message: BigInt(data.message) } : undefined;
}

export async function inTurn<T>(worker: ServiceWorkerRegistration, change: () => Promise<T>): Promise<T> {
  return await navigator.locks.request(`${worker.scope}notifications`, change);
}
