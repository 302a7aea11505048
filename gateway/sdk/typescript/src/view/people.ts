// Users' profiles and names, and the signed-in user's friends, requests and blocks.
//
// The server announces no change of a profile. The session reports those that it finds when a user sends a message, and
// any profile that is shown is read again every few minutes.

import { type ReadonlySignal, computed } from "@preact/signals-core";
import { SkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import type { Session } from "../session/session.js";
import type { Store } from "../store/store.js";
import { Batcher } from "./batcher.js";
import { Cache, FRESH_MS } from "./cache.js";
import { ignore } from "./ignore.js";
import { Nicknames } from "./nicknames.js";
import { SYSTEM_USER, isGroup, isSystemLog } from "./records.js";

export const Friendship = { NONE: 0, REQUEST_SENT: 1, REQUEST_RECEIVED: 2, FRIENDS: 3 } as const;

/** A profile can have 8 KiB, and a reply at most 1 MiB. */
const PROFILES_PER_REQUEST = 100;

/** The names of senders who have no account. */
export interface NameLabels {
  system: string;
  unknownUser: string;
}

type ContactChange = `friend.${"accept" | "reject" | "withdraw" | "delete"}` | `block.${"add" | "remove"}`;

export class People {
  /** Null stands for a deleted account. */
  private readonly profiles: Cache<proto.Profile | null>;
  private readonly contactList: Cache<proto.Contact[]>;
  private readonly contactsByUser = computed(() => new Map(this.contacts().map((contact) => [contact.user, contact])));
  private readonly nicknames: Nicknames;
  private readonly profileRequests = new Batcher(
    (ids: bigint[]) => this.session.call("profile.get", { ids }),
    PROFILES_PER_REQUEST,
  );

  constructor(
    private readonly session: Session,
    store: Store,
    connection: ReadonlySignal<number | undefined>,
    earlyConnection: ReadonlySignal<number | undefined>,
    private readonly labels: () => NameLabels,
  ) {
    // On a slow link, catching up takes long, and the chats that it brings have no titles without the names.
    this.profiles = new Cache(store, "profile", {
      connection: earlyConnection,
      fetch: (id) => this.fetchProfile(BigInt(id)),
    });
    this.contactList = new Cache(store, "contacts", { connection, fetch: () => this.fetchContacts() });
    this.nicknames = new Nicknames(session, store, earlyConnection);
    this.followProfiles();
    session.on("redacted", ({ user }) => this.refreshProfile(user));
    session.on("record", (record) => {
      if (!isSystemLog(record.conversation)) return;
      this.contactList.invalidate("all");
      this.refreshProfile(session.user.id);
    });
  }

  profile(user: bigint): proto.Profile | undefined {
    return user === SYSTEM_USER ? undefined : (this.profiles.get(String(user)) ?? undefined);
  }

  /**
   * Returns the user's nickname in `conversation`, else the signed-in user's remark, the profile's nickname or the
   * account name. It is "…" until one of them has loaded.
   */
  displayName(user: bigint, conversation?: Uint8Array): string {
    if (user === SYSTEM_USER) return this.labels().system;
    const profile = this.profiles.get(String(user));
    if (profile === null) return this.labels().unknownUser;
    const me = this.session.user;
    const names = [this.nickname(user, conversation), this.contact(user)?.remark, profile?.nickname, profile?.name];
    return names.map((name) => name?.trim()).find(Boolean) ?? (user === me.id && me.name ? me.name : "…");
  }

  /** Returns a member's nickname in a group: empty if there is none, and undefined until that is known. */
  nickname(user: bigint, conversation: Uint8Array | undefined): string | undefined {
    return conversation && isGroup(conversation) && user !== SYSTEM_USER ? this.nicknames.get(conversation, user) : "";
  }

  /** Tells whether `displayName` has the user's name yet, and loads it otherwise. */
  knowsName(user: bigint, conversation?: Uint8Array): boolean {
    const parts = [this.nickname(user, conversation), user === SYSTEM_USER || this.profiles.get(String(user))];
    return !parts.includes(undefined);
  }

  isBot(user: bigint): boolean {
    return (this.profile(user)?.botOf ?? 0n) !== 0n;
  }

  refreshProfile(user: bigint): void {
    this.profiles.invalidate(String(user));
  }

  async updateProfile(changes: Partial<Pick<proto.Profile, "nickname" | "bio" | "avatar">>): Promise<void> {
    // A server before 0.5.0 replaces the whole profile, so start from the server's newest version.
    const profile = await this.fetchProfile(this.session.user.id);
    if (!profile) throw new SkeinError("no_such_user", "this account has been deleted");
    await this.session.call("profile.set", { ...profile, ...changes });
    await this.profiles.set(String(profile.user), { ...profile, ...changes });
  }

  /** Looks up a username, which may be written with a leading `@`. */
  async findUser(name: string): Promise<bigint> {
    const names = [name.trim(), name.trim().replace(/^@/, "")].filter(Boolean);
    const [found] = (await this.session.call("user.find", { names })).users;
    if (!found) throw new SkeinError("no_such_user", `there is no user named "${name}"`);
    return found.user;
  }

  contacts(): proto.Contact[] {
    return this.contactList.get("all") ?? [];
  }

  contact(user: bigint): proto.Contact | undefined {
    return this.contactsByUser.value.get(user);
  }

  /** Returns the users with this state of friendship who are not blocked. */
  listContacts(friendship: number): proto.Contact[] {
    return this.contacts().filter((contact) => contact.friendship === friendship && !contact.blocked);
  }

  async requestFriendship(user: bigint, greeting: string): Promise<void> {
    await this.session.call("friend.request", { user, greeting });
    await this.contactList.refresh("all");
  }

  async changeContact(change: ContactChange, user: bigint): Promise<void> {
    await this.session.call(change, { user });
    await this.contactList.refresh("all");
  }

  private followProfiles(): void {
    const timer = setInterval(() => this.profiles.invalidateAll(), FRESH_MS);
    this.session.on("profile", (profile) => void this.profiles.set(String(profile.user), profile).catch(ignore));
    this.session.on("status", ({ state }) => state === "closed" && clearInterval(timer));
    if (this.session.status.state === "closed") clearInterval(timer);
  }

  private async fetchProfile(user: bigint): Promise<proto.Profile | null> {
    return (await this.profileRequests.add(user)).profiles.find((profile) => profile.user === user) ?? null;
  }

  private async fetchContacts(): Promise<proto.Contact[]> {
    const contacts = new Map<bigint, proto.Contact>();
    for (const operation of ["friend.list", "block.list"] as const) {
      let after = 0n;
      do {
        const page = await this.session.call(operation, { after });
        for (const contact of page.contacts) contacts.set(contact.user, contact);
        after = page.nextAfter;
      } while (after !== 0n);
    }
    return [...contacts.values()];
  }
}
