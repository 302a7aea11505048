// Everything that belongs to the signed-in user: the SDK's view of the session, and what only this app needs.

import { computed, effect, signal } from "@preact/signals";
import { toHex, type PendingMessage, type proto, type Session, type Store } from "skein-client";
import { Friendship, SessionView } from "skein-client/view";
import { t } from "../i18n/index.ts";
import { Calls } from "./calls.ts";
import { DraftFiles } from "./draft-files.ts";
import { Drafts } from "./drafts.ts";
import { Keys } from "./encryption.ts";
import { Media } from "./media.ts";
import { Playback } from "./playback.ts";
import type { Recording } from "./recorder.ts";
import { Uploads } from "./uploads.ts";

/** The server ends a watch after five minutes. */
const WATCH_RENEWAL_MS = 4 * 60_000;
/** The server's default limit for one presence request. */
const WATCHED_USERS_MAX = 500;

/** Whether the user can see the page. */
export const pageVisible = signal(!document.hidden);
document.addEventListener("visibilitychange", () => (pageVisible.value = !document.hidden));

export class Account extends SessionView {
  readonly calls: Calls;
  readonly drafts: Drafts;
  readonly draftFiles: DraftFiles;
  readonly keys: Keys;
  readonly media: Media;
  readonly uploads: Uploads;
  readonly playback: Playback;
  /** The voice messages that are neither sent nor discarded, by draft. */
  readonly recordings = new Map<string, Promise<Recording>>();

  constructor(session: Session, store: Store) {
    super(session, store, { labels: t });
    this.calls = new Calls(session);
    this.drafts = new Drafts(session, store);
    this.draftFiles = new DraftFiles(session, store);
    this.keys = new Keys(session);
    this.media = new Media(session, store, this.connection);
    this.uploads = new Uploads(session);
    this.playback = new Playback(session, this.media);
    this.exchangePresence();
  }

  listUnsent({ conversation }: proto.Conversation): PendingMessage[] {
    return this.pending.value.filter(({ message }) => toHex(message.conversation) === toHex(conversation));
  }

  /** Deletes a conversation for the user, with all that they have written in it on this device and not sent. */
  async deleteChat(row: proto.Conversation): Promise<void> {
    const id = toHex(row.conversation);
    await this.conversations.delete(row);
    await Promise.all(this.listUnsent(row).map((pending) => this.session.discard(pending.id)));
    for (const draftId of this.recordings.keys()) if (draftId.startsWith(id)) this.recordings.delete(draftId);
    await Promise.all([this.drafts.delete(id), this.draftFiles.delete(id)]);
  }

  /** Reports this device's presence on each connection, and watches the presence of friends and peers. */
  private exchangePresence(): void {
    // A string compares by value, so the watch is renewed only when the set of users changes.
    const watched = computed(() => this.listWatchedUsers().sort().join(" "));
    effect(() => {
      if (this.connection.value !== undefined) this.activity.reportBackground(!pageVisible.value);
    });
    effect(() => {
      if (this.connection.value === undefined || watched.value === "") return;
      const watch = () => this.activity.watchUsers(watched.peek().split(" ").map(BigInt));
      watch();
      const timer = setInterval(watch, WATCH_RENEWAL_MS);
      return () => clearInterval(timer);
    });
  }

  /** Lists the users whose presence the server reveals: peers with whom there are messages, and friends. */
  private listWatchedUsers(): bigint[] {
    const peers = this.conversations.list.value.filter((row) => row.peer !== 0n && row.headOrdinal > 0n);
    const friends = this.people.listContacts(Friendship.FRIENDS);
    const users = new Set([...peers.map((row) => row.peer), ...friends.map((contact) => contact.user)]);
    users.delete(this.me);
    return [...users].slice(0, WATCHED_USERS_MAX);
  }
}
