// The rooms of one session or guest.
//
// Invariant: a connection can watch a room only once, so all `Room`s of one conversation share a watch. It lasts until
// the last of them closes.

import { checkConversation } from "../arguments.js";
import type { Connection } from "../connection.js";
import { SkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { Canceller } from "../platform/cancel.js";
import { Serial } from "../serial.js";
import { Emitter } from "../session/events.js";
import { type NewMessage, toDraft } from "../session/outgoing.js";
import type { ServerClock } from "../timing.js";
import type { Poster } from "./poster.js";
import type { Room, RoomEvents, RoomState } from "./room.js";
import { Watch } from "./watch.js";

const WAITING_POSTS_MAX = 64;

export class Rooms {
  readonly #watches = new Map<string, Watch>();
  #link: { connection: Connection; hello: proto.HelloReply } | undefined;
  #stopped: { error: SkeinError | undefined } | undefined;

  /** A guest has no `poster`. */
  constructor(
    private readonly clock: ServerClock,
    private readonly poster?: Poster,
  ) {}

  open(conversation: Uint8Array): Room {
    checkConversation(conversation);
    const key = toHex(conversation);
    const shared = this.#watches.get(key);
    const watch = shared && !shared.hasEnded ? shared : this.#start(key, new Uint8Array(conversation));
    return new OpenRoom(watch, this.poster, () => {
      if (--watch.rooms > 0) return;
      if (this.#watches.get(key) === watch) this.#watches.delete(key);
      watch.close();
    });
  }

  connected(connection: Connection, hello: proto.HelloReply): void {
    this.#link = { connection, hello };
    for (const watch of this.#list()) watch.connected(connection, hello);
  }

  disconnected(error?: SkeinError): void {
    this.#link = undefined;
    for (const watch of this.#list()) watch.disconnected(error);
  }

  pushed(push: proto.Watched): void {
    this.#watches.get(toHex(push.conversation))?.pushed(push);
  }

  /** Ends all rooms, also those that are opened later. */
  stop(error?: SkeinError): void {
    this.#stopped ??= { error };
    for (const watch of this.#list()) watch.end(error);
  }

  #list(): Watch[] {
    return [...this.#watches.values()].filter((watch) => !watch.hasEnded);
  }

  #start(key: string, conversation: Uint8Array): Watch {
    const watch = new Watch(conversation, this.poster?.user.id ?? 0n, this.clock);
    this.#watches.set(key, watch);
    if (this.#stopped) watch.end(this.#stopped.error);
    else if (this.#link) watch.connected(this.#link.connection, this.#link.hello);
    return watch;
  }
}

class OpenRoom implements Room {
  readonly #events = new Emitter<RoomEvents>({ change: new Set(), record: new Set() });
  readonly #ended = new Canceller();
  readonly #posts = new Serial();
  #waitingPosts = 0;
  #lastState: RoomState | undefined;

  constructor(
    private readonly watch: Watch,
    private readonly poster: Poster | undefined,
    private readonly release: () => void,
  ) {
    watch.rooms++;
    watch.listeners.add(this.#changed);
    if (watch.hasEnded) this.#finish(watch.state);
  }

  get conversation(): Uint8Array {
    return this.watch.conversation;
  }

  get state(): RoomState {
    return this.#lastState ?? this.watch.state;
  }

  on<E extends keyof RoomEvents>(event: E, listener: (value: RoomEvents[E]) => void): () => void {
    return this.#events.on(event, listener);
  }

  async post(message: NewMessage): Promise<proto.Record> {
    const { watch, poster } = this;
    const draft = toDraft(watch.conversation, message);
    if (!poster) throw new SkeinError("unauthenticated", "a guest can only watch: sign in to post");
    if (this.#waitingPosts >= WAITING_POSTS_MAX) {
      throw new SkeinError("queue_full", `${WAITING_POSTS_MAX} posts are already waiting`);
    }
    this.#waitingPosts++;
    const posting = this.#posts.run(() => poster.post(watch, draft, this.#ended));
    const record = await posting.finally(() => this.#waitingPosts--);
    watch.posted(record, poster.user.name);
    return record;
  }

  close(): void {
    this.#finish({ ...this.state, status: { state: "ended" }, messages: [] });
  }

  /** A listener may close the room. */
  readonly #changed = (records: proto.Record[]): void => {
    for (const record of records) if (!this.#lastState) this.#events.emit("record", record);
    if (this.watch.hasEnded) this.#finish(this.watch.state);
    else if (!this.#lastState) this.#events.emit("change", this.state);
  };

  #finish(state: RoomState): void {
    if (this.#lastState) return;
    this.#lastState = state;
    this.watch.listeners.delete(this.#changed);
    this.release();
    const error = state.status.state === "ended" ? state.status.error : undefined;
    this.#ended.abort(error ?? new SkeinError("closed", "the room is closed"));
    this.#events.emit("change", state);
  }
}
