// What an interface shows of a session, as signals. It lives as long as its session.

import { type ReadonlySignal, batch, signal } from "@preact/signals-core";
import type * as proto from "../generated/client_pb.js";
import type { PendingMessage } from "../replica/pending.js";
import type { Status } from "../session/events.js";
import type { Session } from "../session/session.js";
import type { Store } from "../store/store.js";
import { Activity } from "./activity.js";
import { Conversations } from "./conversations.js";
import { type NameLabels, People } from "./people.js";
import { isGroup } from "./records.js";

export interface ViewOptions {
  /** Returns the names of the system and of deleted accounts. Default: "System" and "Unknown user". */
  labels?: (() => NameLabels) | undefined;
}

export const ENGLISH: NameLabels = { system: "System", unknownUser: "Unknown user" };

/** Create one for a session, with the session's store, and then call `load`. */
export class SessionView {
  readonly me: bigint;
  readonly conversations: Conversations;
  readonly people: People;
  readonly activity: Activity;
  readonly #status = signal<Status>({ state: "connecting" });
  readonly #connection = signal<number>();
  /** Like `#connection`, but already set while the connection catches up. */
  readonly #earlyConnection = signal<number>();
  readonly #offline = signal(false);
  readonly #pending = signal<PendingMessage[]>([]);
  #connections = 0;

  readonly status: ReadonlySignal<Status> = this.#status;
  /** A number that differs for each connection, once it has caught up; undefined while there is none. */
  readonly connection: ReadonlySignal<number | undefined> = this.#connection;
  /** Set from a failed connection until the next one succeeds, so it is steady during attempts to reconnect. */
  readonly offline: ReadonlySignal<boolean> = this.#offline;
  /** The offline queue. */
  readonly pending: ReadonlySignal<PendingMessage[]> = this.#pending;

  constructor(
    readonly session: Session,
    store: Store,
    { labels = () => ENGLISH }: ViewOptions = {},
  ) {
    this.me = session.user.id;
    this.conversations = new Conversations(session, store, this.connection);
    this.people = new People(session, store, this.connection, this.#earlyConnection, labels);
    this.activity = new Activity(session);
    this.#pending.value = session.pending();
    this.#setStatus(session.status);
    session.on("pending", (pending) => (this.#pending.value = pending));
    session.on("status", (status) => batch(() => this.#setStatus(status)));
  }

  /** Reads what earlier runs have stored. */
  load(): Promise<void> {
    return this.conversations.load();
  }

  /** Returns a group's name, or the name of the other user. */
  title(row: proto.Conversation): string {
    return isGroup(row.conversation) ? row.title : this.people.displayName(row.peer);
  }

  #setStatus(status: Status): void {
    const isConnected = status.state === "syncing" || status.state === "online";
    this.#status.value = status;
    this.#earlyConnection.value = isConnected ? (this.#earlyConnection.peek() ?? ++this.#connections) : undefined;
    if (status.state !== "syncing") this.#connection.value = this.#earlyConnection.peek();
    if (status.state !== "connecting") this.#offline.value = status.state === "offline";
  }
}
