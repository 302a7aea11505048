// Tells the user about new messages: in the page's title, to a screen reader, and with a system notification.
//
// Invariant: a notification stays only while its message is unread and exists.

import { effect, signal, untracked } from "@preact/signals";
import {
  callStatusOf,
  fromHex,
  isImported,
  isMessage,
  streamStateOf,
  targetOf,
  textOf,
  threadOf,
  toHex,
  type proto,
} from "skein-client";
import { isMuted, readText, unwrapSystemMessage } from "skein-client/view";
import { t } from "../i18n/index.ts";
import type { Account } from "../model/account.ts";
import { canNotify, notificationsOn } from "../model/permission.ts";
import { closeNotifications, showMessageNotification, type Subject } from "../notifications.ts";
import { route } from "../route.ts";
import { prepareParsers } from "../text/styles.ts";
import { announce } from "../ui/toast.tsx";
import { attentive, isWatchedInAnyTab, watchedConversation } from "./attention.ts";
import { describeSender, summarize } from "./describe.ts";

/** How many conversations can notify at once after a time without a connection. */
const WAITING_MAX = 10;
/** How many of a thread's newest replies are searched for one of the user's. */
const THREAD_REPLIES_MAX = 200;

/** Returns a function that stops the alerts. */
export function startAlerts(account: Account): () => void {
  const stopTitle = effect(() => {
    const unread = account.conversations.unreadCount.value;
    document.title = unread > 0 ? `(${unread}) Skein` : "Skein";
    showBadge(unread);
  });
  const stopMessages = watchMessages(account);
  const stopClosing = closeOutdated(account);
  return () => {
    stopTitle();
    stopMessages();
    stopClosing();
    document.title = "Skein";
    showBadge(0);
    withWorker((worker) => closeNotifications(worker, () => true));
  };
}

/**
 * Alerts of each conversation's newest message. A message waits until the device has caught up, and until its
 * conversation and its sender's name are known, which they are not at a stranger's first message.
 */
function watchMessages(account: Account): () => void {
  const { session, conversations, people, connection, me } = account;
  const waiting = signal<proto.Record[]>([]);
  // What arrives while the app starts is old news.
  let started = false;
  function onRecord(record: proto.Record) {
    const message = findNews(record);
    const isHere = (other: proto.Record) => toHex(other.conversation) === toHex(record.conversation);
    if (record.recalled) {
      waiting.value = waiting.value.filter(
        (other) => !isHere(other) || (targetOf(other) ?? other.seqId) !== record.recalled?.seqId,
      );
    } else if (started && message && !message.removed && message.sender !== me) {
      const wait = () => {
        waiting.value = [...waiting.value.filter((other) => !isHere(other)), message].slice(-WAITING_MAX);
      };
      if (!isSilent(account, message) || isWatched(message)) wait();
      else isInOwnThread(account, message).then((isOwn) => isOwn && wait(), console.debug);
    }
  }
  const stopRecords = session.on("record", onRecord);
  const stopGaps = session.on("gap", ({ records }) => records.forEach(onRecord));
  const stopAlerts = effect(() => {
    if (connection.value === undefined) return;
    started = true;
    const ready = waiting.value.filter(
      ({ conversation, sender }) => conversations.row(toHex(conversation)) && people.knowsName(sender, conversation),
    );
    if (ready.length === 0) return;
    waiting.value = waiting.value.filter((message) => !ready.includes(message));
    untracked(() => ready.forEach((message) => void alertOfMessage(account, message).catch(console.debug)));
  });
  return () => {
    stopRecords();
    stopGaps();
    stopAlerts();
  };
}

/** Returns the message that a record alerts of. A stream alerts once, with the text of the edit that ends it. */
function findNews(record: proto.Record): proto.Record | undefined {
  if (callStatusOf(record)) return findMissedCall(record);
  const state = streamStateOf(record);
  // A stream that ends without text, as before the recall of a refused one, has nothing to read.
  if (state === "open" || (state === "interrupted" && textOf(record) === "…")) return undefined;
  if (state && record.edited) return { ...record, kind: record.edited.kind };
  // A copy of a streamed message can have a state too, but no edit that would alert for it.
  if (state && record.changes?.edits) return undefined;
  const message = unwrapSystemMessage(record);
  return isMessage(message) && !isImported(message) ? message : undefined;
}

/** A ring has alerts of its own. Its message alerts only once the call is missed, which an edit may report. */
function findMissedCall(record: proto.Record): proto.Record | undefined {
  if (callStatusOf(record) !== "missed" || isImported(record)) return undefined;
  return record.edited ? { ...record, kind: record.edited.kind, seqId: record.edited.seqId } : record;
}

async function alertOfMessage(account: Account, message: proto.Record): Promise<void> {
  const { conversation: id, sender, seqId } = message;
  const conversation = toHex(id);
  const isOpen = attentive.value && route.value.conversation === conversation;
  const isWanted =
    !isWatched(message) &&
    notificationsOn() &&
    (!isSilent(account, message) || (await isInOwnThread(account, message)));
  await prepareParsers(readText(message), account.people.isBot(sender));
  const body = t().labelled(describeSender(account, sender, id), summarize(account, message));
  if (isOpen) announce(body);
  if (!isWanted || (await isWatchedInAnyTab(conversation))) return;
  const subject = { conversation, seq: seqId, message: targetOf(message) ?? seqId };
  const title = account.title(account.conversations.row(conversation)!);
  // It is checked last, because the message may be read or recalled while this waits.
  const isCurrent = async () => !(await isOutdated(account, subject));
  withWorker((worker) => showMessageNotification(worker, { subject, title, body }, isCurrent));
}

/** Closes each notification once its message is read, here or on another device, or is gone. */
function closeOutdated(account: Account): () => void {
  const { session } = account;
  let isDue = false;
  function check() {
    if (isDue || !canNotify || Notification.permission !== "granted") return;
    isDue = true;
    // Catching up changes many rows at once, and one check serves for all.
    withWorker((worker) => {
      isDue = false;
      return closeNotifications(worker, (subject) => isOutdated(account, subject));
    });
  }
  const unsubscribers = (["conversation", "update", "remove"] as const).map((event) => session.on(event, check));
  check();
  return () => unsubscribers.forEach((unsubscribe) => unsubscribe());
}

/** A pushed message that this device does not have yet is not outdated. */
async function isOutdated({ session }: Account, { conversation, seq, message }: Subject): Promise<boolean> {
  const row = await session.conversation(fromHex(conversation));
  if (!row || row.readSeq >= seq) return row !== undefined;
  const { records } = await session.history(row.conversation, { before: message + 1n, limit: 1, storedOnly: true });
  const stored = records.find(({ seqId }) => seqId === message);
  // An older record is stored, so the message would be too if it had not expired or been hidden.
  return stored ? stored.removed : message < row.visibleFrom || (records.length > 0 && message <= row.headSeq);
}

function isWatched(message: proto.Record): boolean {
  return watchedConversation.value === toHex(message.conversation);
}

function isSilent({ conversations, me }: Account, { conversation, extras }: proto.Record): boolean {
  const row = conversations.row(toHex(conversation));
  return row !== undefined && isMuted(row) && !extras?.mentionsAll && !extras?.mentions.includes(me);
}

/** Whether the message is a reply in a thread in which the user has written. It then notifies in a muted chat too. */
async function isInOwnThread({ session, me }: Account, message: proto.Record): Promise<boolean> {
  const thread = threadOf(message);
  if (!thread) return false;
  const query = { before: message.seqId, limit: THREAD_REPLIES_MAX };
  const { root, records } = await session.thread(message.conversation, thread, query);
  return [root, ...records].some((record) => record?.sender === me && !record.removed);
}

export function withWorker(use: (worker: ServiceWorkerRegistration) => Promise<void>): void {
  if (canNotify) navigator.serviceWorker.ready.then(use).catch(console.debug);
}

/** The badge is on the icon of an installed app. */
function showBadge(count: number): void {
  if ("setAppBadge" in navigator) navigator.setAppBadge(count).catch(console.debug);
}
