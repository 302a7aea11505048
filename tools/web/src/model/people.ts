// Users' profiles, and the signed-in user's friends, requests and blocks.

import type { ReadonlySignal } from "@preact/signals";
import type { proto, Session, Store } from "skein-client";
import { UserError } from "../errors.ts";
import { t } from "../i18n/index.ts";
import { Batcher } from "./batcher.ts";
import { Cache } from "./cache.ts";
import { isSystemLog, SYSTEM_USER } from "./records.ts";

export const Friendship = { NONE: 0, REQUEST_SENT: 1, REQUEST_RECEIVED: 2, FRIENDS: 3 } as const;

/** A profile can have 8 KiB, and a reply at most 1 MiB. */
const PROFILES_PER_REQUEST = 100;

type ContactChange = `friend.${"accept" | "reject" | "withdraw" | "delete"}` | `block.${"add" | "remove"}`;

export class People {
  /** Null stands for a deleted account. */
  private readonly profiles: Cache<proto.Profile | null>;
  private readonly contactList: Cache<proto.Contact[]>;
  private readonly profileRequests = new Batcher(
    (ids: bigint[]) => this.session.call("profile.get", { ids }),
    PROFILES_PER_REQUEST,
  );

  constructor(
    private readonly session: Session,
    store: Store,
    connection: ReadonlySignal<number | undefined>,
    earlyConnection: ReadonlySignal<number | undefined>,
  ) {
    // On a slow link, catching up takes long, and the chats that it brings have no titles without the names.
    this.profiles = new Cache(store, "profile", {
      connection: earlyConnection,
      fetch: (id) => this.fetchProfile(BigInt(id)),
    });
    this.contactList = new Cache(store, "contacts", { connection, fetch: () => this.fetchContacts() });
    session.on("record", (record) => {
      if (!isSystemLog(record.conversation)) return;
      this.contactList.invalidate("all");
      this.refreshProfile(session.user.id);
    });
  }

  profile(user: bigint): proto.Profile | undefined {
    return user === SYSTEM_USER ? undefined : (this.profiles.get(String(user)) ?? undefined);
  }

  displayName(user: bigint): string {
    if (user === SYSTEM_USER) return t().system;
    const profile = this.profiles.get(String(user));
    if (profile === undefined) return "…";
    return profile === null ? t().unknownUser : profile.nickname.trim() || profile.name;
  }

  /** Tells whether `displayName` has the user's name yet, and loads it otherwise. */
  knowsName(user: bigint): boolean {
    return user === SYSTEM_USER || this.profiles.get(String(user)) !== undefined;
  }

  refreshProfile(user: bigint): void {
    this.profiles.invalidate(String(user));
  }

  async updateProfile(changes: Partial<Pick<proto.Profile, "nickname" | "bio" | "avatar">>): Promise<void> {
    // `profile.set` replaces the whole profile, so start from the server's newest version.
    const profile = await this.fetchProfile(this.session.user.id);
    if (!profile) throw new UserError(t().refusals.no_such_user);
    await this.session.call("profile.set", { ...profile, ...changes });
    await this.profiles.set(String(profile.user), { ...profile, ...changes });
  }

  /** Looks up a username, which may be written with a leading `@`. */
  async findUser(name: string): Promise<bigint> {
    const names = [name.trim(), name.trim().replace(/^@/, "")].filter(Boolean);
    const [found] = (await this.session.call("user.find", { names })).users;
    if (!found) throw new UserError(t().refusals.no_such_user);
    return found.user;
  }

  contacts(): proto.Contact[] {
    return this.contactList.get("all") ?? [];
  }

  contact(user: bigint): proto.Contact | undefined {
    return this.contacts().find((contact) => contact.user === user);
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
