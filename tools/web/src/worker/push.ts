// Handles the server's pushes, whose form docs/operations/push.md gives.
//
// Invariant: every push shows a notification. Otherwise Safari ends the subscription, and Chrome shows a notice of its own.

import { parseObject } from "../model/json.ts";
import { blankNotification, closeNotifications, showPushedNotification, type Subject } from "../notifications.ts";
import { blankRing, closeShownRing, showPushedRing } from "../ring-notifications.ts";

/** A browser looks for the notification when the push event has ended. */
const PLACEHOLDER_MS = 1_000;

export async function handlePush(worker: ServiceWorkerRegistration, payload: string): Promise<void> {
  const fields = parseObject(payload);
  const read = (name: string) => (typeof fields[name] === "string" ? fields[name] : "");
  const [type, conversation] = [read("type"), read("conversation")];
  const seq = /^\d+$/.test(read("seq")) ? BigInt(read("seq")) : 0n;
  if (type === "message") {
    // This may be a missed call, whose `ring_end` was lost.
    await closeShownRing(worker, { conversation, seq });
    const subject = { conversation, seq, message: seq };
    const news = { subject, title: read("title") || "Skein", body: read("body") };
    if (!(await showPushedNotification(worker, news))) closeSoon(worker, () => false);
  } else if (type === "ring") {
    const expiresMs = Number(read("expires")) || undefined;
    const ring = { conversation, seq, title: read("title") || "Skein", body: read("body"), expiresMs };
    if (!(await showPushedRing(worker, ring))) closeSoon(worker, () => false);
  } else if (type === "ring_end") {
    await blankRing(worker, { conversation, seq });
    closeSoon(worker, () => false);
  } else {
    const isOutdated = (shown: Subject) =>
      (type === "read" && shown.seq <= seq) || (type === "recalled" && shown.message === seq);
    await blankNotification(worker, conversation, isOutdated);
    closeSoon(worker, (shown) => shown.conversation === conversation && isOutdated(shown));
  }
  if (typeof fields.badge === "number" && "setAppBadge" in navigator)
    await navigator.setAppBadge(fields.badge).catch(console.debug);
}

/** Closes the placeholders too. */
function closeSoon(worker: ServiceWorkerRegistration, isOutdated: (shown: Subject) => boolean): void {
  setTimeout(() => void closeNotifications(worker, isOutdated).catch(console.debug), PLACEHOLDER_MS);
}
