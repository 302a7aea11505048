// One room's watch, which goes on across connections.
//
// Invariants: a push is applied only after the reply that began its watch. Nothing changes after the status `ended`.

import type { Connection } from "../connection.js";
import { type ErrorCode, SkeinError, fromRefusal, toSkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { Alarm, type ServerClock, backoffMs } from "../timing.js";
import type { RoomState, RoomStatus } from "./room.js";
import { Tail } from "./tail.js";

/** These concern the connection or the sign-in. If the session cannot go on, it ends its rooms itself. */
export const NOT_ABOUT_THE_ROOM: ErrorCode[] = ["unauthenticated", "session_over", "queue_full"];

/** The error for a server that would follow no watch, and ignore a group's `watching`. */
export function findRoomRefusal({ capabilities }: { capabilities: string[] }): SkeinError | undefined {
  if (capabilities.includes("rooms")) return undefined;
  return new SkeinError("not_allowed", "this server does not support rooms");
}

export class Watch {
  state: RoomState = { status: { state: "connecting" }, settings: undefined, messages: [], skipped: 0 };
  /** The number of `Room`s that share this watch. */
  rooms = 0;
  /** They are called after each change of `state`, with the new records. */
  readonly listeners = new Set<(records: proto.Record[]) => void>();
  readonly #tail: Tail;
  readonly #retry = new Alarm(() => void this.#begin());
  readonly #expiry = new Alarm(() => this.#publish(this.state.status));
  #connection: Connection | undefined;
  #history = "";
  /** The pushes that have arrived while `group.watch` waits for its reply; undefined while it does not. */
  #early: proto.Watched[] | undefined;
  #failures = 0;

  constructor(
    readonly conversation: Uint8Array,
    user: bigint,
    private readonly clock: ServerClock,
  ) {
    this.#tail = new Tail(user);
  }

  /** The connection, while the room is live on it. */
  get connection(): Connection | undefined {
    return this.state.status.state === "live" ? this.#connection : undefined;
  }

  get hasEnded(): boolean {
    return this.state.status.state === "ended";
  }

  connected(connection: Connection, hello: proto.HelloReply): void {
    // After a restore, the same positions may belong to other records.
    if (toHex(hello.history) !== this.#history) this.#tail.uptoSeq = 0n;
    this.#history = toHex(hello.history);
    this.#connection = connection;
    void this.#begin();
  }

  disconnected(error?: SkeinError): void {
    this.#connection = this.#early = undefined;
    this.#retry.set();
    this.#publish({ state: "connecting", error });
  }

  pushed(push: proto.Watched): void {
    if (this.#early) return void this.#early.push(push);
    if (this.state.status.state !== "live") return;
    this.#publish(this.state.status, this.#tail.apply(push));
    if (push.ended) this.#interrupt(fromRefusal(push.ended));
  }

  posted(record: proto.Record, accountName: string): void {
    this.#tail.addOwn(record, accountName);
    this.#publish(this.state.status);
  }

  /** Ends the watch on the server too. */
  close(): void {
    this.#connection?.call("group.unwatch", { conversation: this.conversation }).catch(() => undefined);
    this.end();
  }

  end(error?: SkeinError): void {
    this.#connection = this.#early = undefined;
    this.#retry.set();
    this.#tail.messages = [];
    this.#publish({ state: "ended", error });
  }

  async #begin(): Promise<void> {
    const connection = this.#connection;
    if (!connection) return;
    const early: proto.Watched[] = (this.#early = []);
    const reply = await this.#request(connection).catch((cause: unknown) => toSkeinError(cause, "disconnected"));
    if (this.#early !== early) return;
    this.#early = undefined;
    if (reply instanceof SkeinError) return this.#interrupt(reply);
    this.#failures = 0;
    this.#publish({ state: "live" }, this.#tail.apply(reply));
    // The pushes of an earlier watch on this connection reach no further than the reply.
    for (const push of early) {
      if (push.ended ? push.uptoSeq >= reply.uptoSeq : push.uptoSeq > reply.uptoSeq) this.pushed(push);
    }
  }

  async #request(connection: Connection): Promise<proto.Watched> {
    const refusal = findRoomRefusal(connection);
    if (refusal) throw refusal;
    return connection.call("group.watch", { conversation: this.conversation, afterSeq: this.#tail.uptoSeq });
  }

  #interrupt(error: SkeinError): void {
    if (this.hasEnded) return;
    if (!error.temporary && !NOT_ABOUT_THE_ROOM.includes(error.code)) return this.end(error);
    this.#retry.set(error.retryAfterMs + backoffMs(this.#failures++, Math.random()));
    this.#publish({ state: "connecting", error });
  }

  #publish(status: RoomStatus, records: proto.Record[] = []): void {
    if (this.hasEnded) return;
    const nowMs = this.clock.now();
    this.#tail.expire(nowMs);
    const { settings, messages, skipped, nextExpiryMs } = this.#tail;
    this.#expiry.set(nextExpiryMs === undefined ? undefined : nextExpiryMs - nowMs);
    this.state = { status, settings, messages, skipped };
    for (const listener of [...this.listeners]) listener(records);
  }
}
