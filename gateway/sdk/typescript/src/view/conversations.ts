// The conversation list, and the details of groups.

import { type ReadonlySignal, batch, computed, signal } from "@preact/signals-core";
import type * as proto from "../generated/client_pb.js";
import { fromHex, toHex } from "../ids.js";
import { isMessage } from "../records.js";
import type { Session } from "../session/session.js";
import type { Store } from "../store/store.js";
import { Batcher } from "./batcher.js";
import { Cache } from "./cache.js";
import { ignore } from "./ignore.js";
import { isGroup, isSystemLog, unwrapSystemMessage } from "./records.js";

export const Role = { OWNER: 1, ADMIN: 2, MEMBER: 3 } as const;
export const Joining = { INVITED: 1, APPROVED: 2, OPEN: 3 } as const;

/** How far back the list looks for system messages among the other records of the system log. */
const SYSTEM_LOG_RECORDS = 200;

export interface Group {
  avatar: string;
  description: string;
  /** The signed-in user's role. */
  role: number;
  /** Who may join. It is missing, like `requests`, from what an earlier release has stored. */
  joining?: number;
  /** The users who have asked to join. Only the owner and admins are told. */
  requests?: bigint[];
  /** Whether members may pin messages too. */
  membersPin?: boolean;
  announcement?: string;
  /** Who may watch, as one of `Watching`. It is missing if the server has no rooms. */
  watching?: number;
  watchersPost?: boolean;
}

export class Conversations {
  private readonly rows = signal(new Map<string, proto.Conversation>());
  /** Catching up can change thousands of rows at once, and each update sorts the list. */
  private readonly rowUpdates = new Batcher((rows: proto.Conversation[]) => this.putRows(rows));
  private newestSystemLog?: proto.Conversation;
  private readonly groups: Cache<Group>;
  private readonly memberLists: Cache<proto.Member[]>;
  private readonly pinLists: Cache<bigint[]>;

  /** The conversations to show: pinned ones first, then the newest first. */
  readonly list = computed(() => [...this.rows.value.values()].filter(isListed).sort(compareRows));
  /** The number for a badge. A muted conversation adds only its mentions. */
  readonly unreadCount = computed(() => this.list.value.reduce((sum, row) => sum + countUnread(row), 0));

  constructor(
    private readonly session: Session,
    store: Store,
    connection: ReadonlySignal<number | undefined>,
  ) {
    this.groups = new Cache(store, "group", { connection, fetch: (id) => this.fetchGroup(fromHex(id)) });
    this.memberLists = new Cache(store, "members", { connection, fetch: (id) => this.fetchMembers(fromHex(id)) });
    this.pinLists = new Cache(store, "pins", { connection, fetch: (id) => this.fetchPins(fromHex(id)) });
    session.on("conversation", (row) => void this.rowUpdates.add(row));
    session.on("redacted", ({ conversation }) => {
      for (const cache of [this.groups, this.memberLists]) cache.invalidate(toHex(conversation));
    });
    session.on("reset", () => void this.load().catch(ignore));
    session.on("record", (record) => this.invalidateDetails(record));
    session.on("remove", ({ conversation }) => this.pinLists.invalidate(toHex(conversation)));
  }

  /** Reads the rows from the store. */
  async load(): Promise<void> {
    const rows = await this.session.conversations();
    batch(() => {
      this.rows.value = new Map();
      this.putRows(rows);
    });
  }

  /** `id` is in hexadecimal. */
  row(id: string): proto.Conversation | undefined {
    return this.rows.value.get(id);
  }

  group(row: proto.Conversation): Group | undefined {
    return this.groups.get(toHex(row.conversation));
  }

  members(row: proto.Conversation): proto.Member[] {
    return this.memberLists.get(toHex(row.conversation)) ?? [];
  }

  /** Returns the `seqId` of each pinned message, oldest first. */
  pins(row: proto.Conversation): bigint[] {
    return row.active ? (this.pinLists.get(toHex(row.conversation)) ?? []) : [];
  }

  canPin(row: proto.Conversation): boolean {
    if (!row.active || !isGroup(row.conversation)) return row.active;
    const group = this.group(row);
    return canManage(group) || group?.membersPin === true;
  }

  /** Returns the id of the 1:1 with a user. Only a new one needs the server. */
  async openDirect(user: bigint): Promise<string> {
    const known = [...this.rows.value.values()].find((row) => row.peer === user);
    const row = known ?? (await this.session.call("conversation.open", { user }));
    return toHex(row.conversation);
  }

  /** Removes the messages so far from all of the user's devices. The other members keep theirs. */
  async clear({ conversation, headSeq }: proto.Conversation): Promise<void> {
    // Naming the last record spares a message that arrives while the user is being asked.
    if (headSeq > 0n) await this.session.call("conversation.clear", { conversation, uptoSeq: headSeq });
  }

  /** Clears a conversation, and takes it off the list until its next message. */
  async delete(row: proto.Conversation): Promise<void> {
    const id = toHex(row.conversation);
    await this.clear(row);
    const hidden = this.row(id)?.headOrdinal === row.headOrdinal;
    await this.session.call("conversation.set", { conversation: row.conversation, pinned: false, hidden });
  }

  private invalidateDetails({ conversation, membership, group, recalled }: proto.Record): void {
    const isPin = group?.what.case === "pinned";
    // A recall unpins its message without a record of that, and a user who joins again sees other messages.
    const changesPins = isPin || recalled || membership?.joined.includes(this.session.user.id);
    if (changesPins) this.pinLists.invalidate(toHex(conversation));
    if (isPin || (!membership && !group)) return;
    this.groups.invalidate(toHex(conversation));
    this.memberLists.invalidate(toHex(conversation));
  }

  private putRows(changed: proto.Conversation[]): void {
    const systemLog = changed.findLast((row) => isSystemLog(row.conversation));
    if (systemLog) this.putSystemLog(systemLog).catch(ignore);
    const rows = changed.filter((row) => !isSystemLog(row.conversation));
    this.rows.value = new Map([...this.rows.value, ...rows.map((row) => [toHex(row.conversation), row] as const)]);
  }

  /** Lists the system log as a read-only chat of its system messages, without friend requests and other signals. */
  private async putSystemLog(log: proto.Conversation): Promise<void> {
    this.newestSystemLog = log;
    const { records } = await this.session.history(log.conversation, { limit: SYSTEM_LOG_RECORDS });
    const messages = records.map(unwrapSystemMessage).filter(isMessage);
    const last = messages.at(-1);
    if (this.newestSystemLog !== log) return;
    if (!last) return this.removeRow(toHex(log.conversation));
    const unread = BigInt(messages.filter((message) => message.seqId > log.readSeq).length);
    const row = { ...log, last, lastTimeMs: last.sentAtMs, unread, active: false };
    this.rows.value = new Map(this.rows.value).set(toHex(log.conversation), row);
  }

  private removeRow(id: string): void {
    if (this.rows.value.has(id)) this.rows.value = new Map([...this.rows.value].filter(([other]) => other !== id));
  }

  private async fetchPins(conversation: Uint8Array): Promise<bigint[]> {
    return (await this.session.call("message.pins", { conversation })).pins.map((pin) => pin.seqId);
  }

  private async fetchGroup(conversation: Uint8Array): Promise<Group> {
    const { set, role, pending, announcement } = await this.session.call("group.get", { conversation });
    const requests = pending.filter(({ invitedBy }) => invitedBy === 0n).map(({ user }) => user);
    const { avatar = "", description = "", joining, membersPin, watching, watchersPost } = set ?? {};
    return { avatar, description, role, joining, requests, membersPin, announcement, watching, watchersPost };
  }

  private async fetchMembers(conversation: Uint8Array): Promise<proto.Member[]> {
    const members: proto.Member[] = [];
    let after = 0n;
    do {
      const page = await this.session.call("group.members", { conversation, after });
      members.push(...page.members);
      after = page.nextAfter;
    } while (after !== 0n);
    return members.sort((a, b) => a.role - b.role);
  }
}

export function isMuted(row: proto.Conversation): boolean {
  return (row.marks?.mutedUntilMs ?? 0n) > Date.now();
}

/** Counts the unread messages that belong in a badge for all conversations. */
export function countUnread(row: proto.Conversation): number {
  return Number(isMuted(row) ? row.mentions : row.unread);
}

export function canManage(group: Group | undefined): boolean {
  return group?.role === Role.OWNER || group?.role === Role.ADMIN;
}

function isListed(row: proto.Conversation): boolean {
  return row.headOrdinal >= (row.marks?.hiddenBelow ?? 0n);
}

function compareRows(a: proto.Conversation, b: proto.Conversation): number {
  return Number(b.marks?.pinned ?? false) - Number(a.marks?.pinned ?? false) || Number(b.lastTimeMs - a.lastTimeMs);
}
