// Keeps the profiles of the other users of 1:1 conversations in the store, so that the list has names, even offline.
//
// The server pushes no profiles. A session reads those that the store lacks, and reads a stored one again the first
// time that its conversation's row changes.

import type { Connection } from "../connection.js";
import { unlessTemporary } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import type { Replica } from "../replica/replica.js";
import { profiles } from "../replica/tables.js";
import type { Transaction } from "../store/store.js";

const PROFILES_PER_REQUEST = 50;

/** The peers of these rows whose profiles are not stored. */
export async function findUnknownPeers(transaction: Transaction, rows: proto.Conversation[]): Promise<bigint[]> {
  const known = new Set((await profiles.scan(transaction)).map(({ user }) => user));
  return rows.map(({ peer }) => peer).filter((peer) => peer !== 0n && !known.has(peer));
}

export class Peers {
  readonly #due: Set<bigint>;
  readonly #answered = new Set<bigint>();

  constructor(
    private readonly replica: Replica,
    unknown: bigint[],
  ) {
    this.#due = new Set(unknown);
  }

  get hasWork(): boolean {
    return this.#due.size > 0;
  }

  rowChanged({ peer }: proto.Conversation): void {
    if (peer !== 0n && !this.#answered.has(peer)) this.#due.add(peer);
  }

  /** Reads some of the profiles that are due. Throws if it should be tried again later. */
  async fetch(connection: Connection): Promise<void> {
    const users = [...this.#due].slice(0, PROFILES_PER_REQUEST);
    if (users.length === 0) return;
    const reply = await connection.call("profile.get", { ids: users }).catch(unlessTemporary);
    for (const user of users) {
      this.#due.delete(user);
      this.#answered.add(user);
    }
    if (reply) await this.replica.submit([{ type: "profiles", users, found: reply.profiles }]);
  }
}
