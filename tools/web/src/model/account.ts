// Everything that belongs to the signed-in user: the SDK's session, and the state that the views show, as signals.

import { computed, effect, signal } from "@preact/signals";
import type { PendingMessage, Session, Store } from "skein-client";
import { Activity, WATCH_RENEWAL_MS, WATCHED_USERS_MAX } from "./activity.ts";
import { Conversations } from "./conversations.ts";
import { Media } from "./media.ts";
import { Friendship, People } from "./people.ts";
import { Uploads } from "./uploads.ts";

/** Whether the user can see the page. */
export const pageVisible = signal(!document.hidden);
document.addEventListener("visibilitychange", () => (pageVisible.value = !document.hidden));

export class Account {
  readonly me: bigint;
  readonly status;
  /** A number that differs for each connection, once it has caught up; undefined while there is none. */
  readonly connection = signal<number>();
  /** Like `connection`, but already set while the connection catches up. */
  private readonly earlyConnection = signal<number>();
  /** Set from a failed connection until the next one succeeds, so it is steady during attempts to reconnect. */
  readonly offline = signal(false);
  /** The SDK's offline queue. */
  readonly pending = signal<PendingMessage[]>([]);
  readonly conversations: Conversations;
  readonly people: People;
  readonly activity: Activity;
  readonly media: Media;
  readonly uploads: Uploads;
  private connections = 0;

  constructor(
    readonly session: Session,
    store: Store,
  ) {
    this.me = session.user.id;
    this.status = signal(session.status);
    this.conversations = new Conversations(session, store, this.connection);
    this.people = new People(session, store, this.connection, this.earlyConnection);
    this.activity = new Activity(session);
    this.media = new Media(session, store, this.connection);
    this.uploads = new Uploads(session);
    session.on("pending", (pending) => (this.pending.value = pending));
    session.on("status", (status) => {
      this.status.value = status;
      if (status.state === "syncing" || status.state === "online") this.earlyConnection.value ??= ++this.connections;
      else this.earlyConnection.value = undefined;
      if (status.state !== "syncing") this.connection.value = this.earlyConnection.value;
      if (status.state !== "connecting") this.offline.value = status.state === "offline";
    });
    this.exchangePresence();
  }

  /** Reads what earlier runs have stored. */
  async load(): Promise<void> {
    await this.conversations.load();
    this.pending.value = this.session.pending();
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
