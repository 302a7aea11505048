// The nicknames of members in their groups.
//
// Only those that are shown are read, so the cost follows the number of senders on the screen and not a group's size.

import type { ReadonlySignal } from "@preact/signals-core";
import { SkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import { fromHex, toHex } from "../ids.js";
import type { Session } from "../session/session.js";
import type { Store } from "../store/store.js";
import { Batcher } from "./batcher.js";
import { Cache } from "./cache.js";
import { ignore } from "./ignore.js";

/** A member can have a few kilobytes of data, and a reply at most 1 MiB. */
const PAGE_MEMBERS = 200;

export class Nicknames {
  private readonly cache: Cache<string>;
  private readonly requests = new Batcher((keys: string[]) => this.fetchAll(keys));

  constructor(
    private readonly session: Session,
    store: Store,
    connection: ReadonlySignal<number | undefined>,
  ) {
    const fetch = async (key: string) =>
      (await (await this.requests.add(key)).get(parseKey(key).group))?.get(key) ?? "";
    this.cache = new Cache(store, "nickname", { connection, fetch });
    session.on("record", (record) => this.applyRecord(record));
    session.on("redacted", ({ conversation, user }) => this.cache.invalidate(formatKey(toHex(conversation), user)));
  }

  /** Empty if the member has none, and undefined until that is known. */
  get(group: Uint8Array, user: bigint): string | undefined {
    return this.cache.get(formatKey(toHex(group), user));
  }

  private applyRecord({ conversation, membership, group }: proto.Record): void {
    // A member who rejoins has their nickname again.
    for (const user of membership?.joined ?? []) this.cache.invalidate(formatKey(toHex(conversation), user));
    if (group?.what.case !== "nicknamed") return;
    const key = formatKey(toHex(conversation), group.what.value.user);
    this.cache.set(key, group.what.value.nickname).catch(ignore);
    // A read that is under way may bring the previous nickname.
    this.cache.invalidate(key);
  }

  /** Returns a promise for each group, so that one group's failure is its own. */
  private fetchAll(keys: string[]): Map<string, Promise<Map<string, string>>> {
    const users = new Map<string, bigint[]>();
    for (const { group, user } of keys.map(parseKey)) users.set(group, [...(users.get(group) ?? []), user]);
    return new Map([...users].map(([group, wanted]) => [group, this.fetchGroup(group, wanted)]));
  }

  /** Members are listed in the order of their ids, so each page starts at the first user who is still missing. */
  private async fetchGroup(group: string, users: bigint[]): Promise<Map<string, string>> {
    const nicknames = new Map<string, string>();
    let missing = users.sort((a, b) => Number(a - b));
    while (missing[0] !== undefined) {
      const limit = missing.length === 1 ? 1 : PAGE_MEMBERS;
      const request = { conversation: fromHex(group), after: missing[0] - 1n, limit };
      const page = await this.session.call("group.members", request).catch(ignoreIfOutsider);
      for (const { user, nickname } of page?.members ?? []) nicknames.set(formatKey(group, user), nickname);
      missing = page?.nextAfter ? missing.slice(1).filter((user) => user > page.nextAfter) : [];
    }
    return nicknames;
  }
}

/** A group shows its members only to members, so to anyone else they have no nicknames. */
function ignoreIfOutsider(error: unknown): undefined {
  if (error instanceof SkeinError && ["not_member", "no_such_conversation"].includes(error.code)) return undefined;
  throw error;
}

function formatKey(group: string, user: bigint): string {
  return `${group}/${user}`;
}

function parseKey(key: string): { group: string; user: bigint } {
  const [group = "", user = ""] = key.split("/");
  return { group, user: BigInt(user) };
}
