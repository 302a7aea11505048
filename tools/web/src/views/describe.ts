// One-line descriptions of conversations, records and users, in the current language.

import {
  beginsEncryption,
  callStatusOf,
  Kind,
  streamStateOf,
  toHex,
  unreadableOf,
  Watching,
  type proto,
} from "skein-client";
import { cutPreview, isGroup, readText, Standing, type Content } from "skein-client/view";
import { formatDateTime, formatDuration, formatList, formatRecent, isolate } from "../i18n/format.ts";
import { t } from "../i18n/index.ts";
import type { Account } from "../model/account.ts";
import { toPlainText } from "../text/styles.ts";

/** How many users a sentence names before it counts the others. */
export const NAMES_MAX = 4;

/** Names a user as the subject of a sentence, by their nickname in the `conversation` if they have one. */
export function describeSender(account: Account, user: bigint, conversation?: Uint8Array): string {
  return user === account.me ? t().you : isolate(account.people.displayName(user, conversation));
}

export function describePresence({ activity, people }: Account, user: bigint): string {
  if (people.isBot(user)) return t().bot;
  const presence = activity.presence(user);
  if (presence?.standing === Standing.ONLINE) return t().online;
  if (presence?.standing === Standing.AWAY) return t().away;
  return presence?.lastSeenMs ? t().lastSeen(formatRecent(Number(presence.lastSeenMs))) : "";
}

/** Returns an empty text if nobody is typing. */
export function describeTyping(account: Account, row: proto.Conversation): string {
  const users = account.activity.listTypists(toHex(row.conversation));
  if (users.length === 0) return "";
  return isGroup(row.conversation)
    ? t().namesTyping(listNames(account, users, row.conversation), users.length)
    : t().typing;
}

export function summarize(account: Account, record: proto.Record): string {
  const scope = { account, conversation: record.conversation };
  if (record.membership) return describeMembership(scope, record.membership, record.seqId === 1n);
  if (record.group) return describeGroupChange(scope, record.group, record.sender);
  if (record.removed) return t().recalledMessage;
  if (beginsEncryption(record))
    return t().turnedOnEncryption(describeSender(account, record.sender, record.conversation));
  const unreadable = unreadableOf(record);
  if (unreadable) return t().unreadable[unreadable];
  if (callStatusOf(record)) return describeCall(account, record);
  const summary = summarizeContent(record, account.people.isBot(record.sender));
  return streamStateOf(record) === "interrupted" ? cutPreview(t().interruptedText(summary)) : summary;
}

/** Words a call's message for its caller or its callee. The message's own text is in English, and the same for both. */
export function describeCall({ me }: Account, message: proto.Record): string {
  const { video = false, lengthMs = 0n } = message.extras?.call ?? {};
  const call = t().call(video);
  switch (callStatusOf(message)) {
    case "answered":
      return t().callInProgress(call);
    case "missed":
      return message.sender === me ? t().unansweredCall(call) : t().missedCall(video);
    case "declined":
      return t().declinedCall(call);
    default:
      return lengthMs > 0n ? t().callOfLength(call, formatDuration(Number(lengthMs))) : call;
  }
}

/** The summary has no formatting markers. */
export function summarizeContent(message: Content, isMarkdown = false): string {
  const labels: Record<number, string> = {
    [Kind.Image]: t().photo,
    [Kind.Voice]: t().voiceNote,
    [Kind.Video]: t().video,
    [Kind.File]: t().file,
    [Kind.Location]: t().location,
    [Kind.MergedForward]: t().forwardedMessages,
  };
  const text = toPlainText(readText(message), isMarkdown);
  return cutPreview(text || message.extras?.preview || labels[message.kind] || t().unsupportedMessage);
}

/** Where a sentence stands, which decides the names in it. */
interface Scope {
  account: Account;
  conversation: Uint8Array;
}

function describeMembership(
  { account, conversation }: Scope,
  change: proto.Membership,
  isFirstRecord: boolean,
): string {
  const actor = describeSender(account, change.actor, conversation);
  if (isFirstRecord) return t().createdGroup(actor);
  if (change.bans) return describeBans(account, change.bans, actor);
  const joined = change.joined.length > 0;
  const users = joined ? change.joined : change.left;
  if (users.length === 1 && users[0] === change.actor) return joined ? t().joinedGroup(actor) : t().leftGroup(actor);
  return (joined ? t().addedMembers : t().removedMembers)(actor, listNames(account, users, conversation));
}

function describeBans(account: Account, { users, untilMs, lifted }: proto.BanChange, actor: string): string {
  const names = listNames(account, users);
  if (lifted) return t().unbannedUsers(actor, names);
  return untilMs === 0n ? t().bannedUsers(actor, names) : t().bannedUsersUntil(actor, names, formatDateTime(untilMs));
}

function describeGroupChange({ account, conversation }: Scope, { what }: proto.GroupEdited, sender: bigint): string {
  if (what.case === "nicknamed") return describeNickname(account, what.value, sender);
  const actor = describeSender(account, sender, conversation);
  switch (what.case) {
    case "set":
      return describeSettings(actor, what.value);
    case "announced":
      return what.value ? t().announced(actor, what.value) : t().removedAnnouncement(actor);
    case "roles":
      return (what.value.admin ? t().madeAdmins : t().dismissedAdmins)(
        actor,
        listNames(account, what.value.users, conversation),
      );
    case "transferred":
      return t().madeOwner(actor, listNames(account, [what.value], conversation));
    case "invited":
      return t().invitedUsers(actor, listNames(account, what.value.users));
    case "asked":
      return t().askedToJoin(actor);
    case "dissolved":
      return t().dissolvedGroup(actor);
    case "lifetimeMs":
      return what.value === 0n ? t().turnedOffExpiry(actor) : t().turnedOnExpiry(actor);
    case "pinned":
      return what.value.removed ? t().unpinnedMessage(actor) : t().pinnedMessage(actor);
    default:
      return t().updatedGroup(actor);
  }
}

/** The settings for watchers change in a record of their own. */
function describeSettings(actor: string, { name, watching, watchersPost }: proto.GroupSet): string {
  if (name !== undefined) return t().renamedGroup(actor, isolate(name));
  if (watching === Watching.NOBODY) return t().closedRoom(actor);
  if (watching !== undefined) return t().openedRoom(actor, watching === Watching.ANYONE, watchersPost === true);
  if (watchersPost === undefined) return t().updatedGroup(actor);
  return watchersPost ? t().letWatchersPost(actor) : t().stoppedWatchersPosting(actor);
}

/** It uses no nicknames, since it has to say whose one is. */
function describeNickname(account: Account, { user, nickname }: proto.GroupNickname, sender: bigint): string {
  const actor = describeSender(account, sender);
  const other = user === sender ? "" : listNames(account, [user]);
  return nickname ? t().setNickname(actor, other, isolate(nickname)) : t().removedNickname(actor, other);
}

export function listNames(account: Account, users: bigint[], conversation?: Uint8Array, total = users.length): string {
  const names = users
    .slice(0, NAMES_MAX)
    .map((user) => (user === account.me ? t().youAsObject : describeSender(account, user, conversation)));
  return formatList(total > names.length ? [...names, t().others(total - names.length)] : names);
}
