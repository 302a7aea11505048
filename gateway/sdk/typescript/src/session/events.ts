// What a session tells the app.

import { checkType } from "../arguments.js";
import type { Call } from "../call/call.js";
import type { SkeinError } from "../error.js";
import type { EncryptionState } from "../encryption/encryption.js";
import type * as proto from "../generated/client_pb.js";
import type { RecordRange, RecordsAfterGap } from "../replica/conversation.js";
import type { PendingMessage } from "../replica/pending.js";
import type { TransferProgress } from "../transfer.js";

/** The state of a session's connection. */
export type Status =
  | { state: "connecting" }
  /** Connected, and receiving what the device missed. */
  | { state: "syncing" }
  /** Everything that the server had when the connection began is stored. */
  | { state: "online" }
  | { state: "offline"; error: SkeinError; retryInMs: number }
  /** The session has ended. `error` is absent if the app closed it. */
  | { state: "closed"; error?: SkeinError | undefined };

/** The argument of each event. */
export interface SessionEvents {
  /** A new message, also the user's own. Once each, in `seqId` order within a conversation. */
  message: proto.Record;
  /** Like `message`, for records of every kind. */
  record: proto.Record;
  /** The new state of a stored message that was edited, recalled, erased or reacted to. */
  update: proto.Record;
  /** These records expired, or were hidden, cleared or trimmed. */
  remove: RecordRange;
  /** An erasure or a moderator has removed text. The store follows by itself; read again what the app has fetched. */
  redacted: proto.Redacted;
  /** Records were stored after a gap that the server cannot read. `message` and `record` follow once it is repaired. */
  gap: RecordsAfterGap;
  conversation: proto.Conversation;
  /** The profile of a sender, or of the other user of a 1:1, was read for the first time in this session or has changed. */
  profile: proto.Profile;
  /** The whole offline queue, after a change. */
  pending: PendingMessage[];
  /** The progress of the files of the pending message `id`, in the tab that uploads them. */
  upload: TransferProgress & { id: number };
  receipt: proto.Receipt;
  typing: proto.Typing;
  presence: proto.Presence;
  /** A call of the user, on any device, is new to this session or has changed its `state`. */
  call: Call;
  /** The device's status for encryption, or the notices for the user, have changed. */
  encryption: EncryptionState;
  status: Status;
  /** The store dropped what the server has lost, as in a restore, or everything because it was damaged. */
  reset: undefined;
}

export function createSessionEmitter(): Emitter<SessionEvents> {
  return new Emitter<SessionEvents>({
    message: new Set(),
    record: new Set(),
    update: new Set(),
    remove: new Set(),
    redacted: new Set(),
    gap: new Set(),
    conversation: new Set(),
    profile: new Set(),
    pending: new Set(),
    upload: new Set(),
    receipt: new Set(),
    typing: new Set(),
    presence: new Set(),
    call: new Set(),
    encryption: new Set(),
    status: new Set(),
    reset: new Set(),
  });
}

export class Emitter<Events> {
  readonly #listeners: Record<keyof Events, Set<(value: never) => void>>;

  /** Takes an empty set for each event. */
  constructor(listeners: Record<keyof Events, Set<(value: never) => void>>) {
    this.#listeners = listeners;
  }

  on<E extends keyof Events & string>(event: E, listener: (value: Events[E]) => void): () => void {
    const names = Object.keys(this.#listeners);
    checkType(event, "string", "the event");
    if (!names.includes(event)) {
      // Programs listen for `error` out of habit, or for an event of a later release.
      if (typeof console !== "undefined")
        console.warn(`skein-client has no event "${event}", only ${names.join(", ")}`);
      return () => undefined;
    }
    checkType(listener, "function", "the listener");
    const listeners = this.#listeners[event].add(listener);
    return () => void listeners.delete(listener);
  }

  emit<E extends keyof Events>(event: E, value: Events[E]): void {
    for (const listener of [...this.#listeners[event]]) callListener(listener, value as never);
  }
}

/** As with `EventTarget`, an error is reported as uncaught, and affects neither the session nor other listeners. */
export function callListener<T>(listener: (value: T) => void, value: T): void {
  try {
    listener(value);
  } catch (error) {
    setTimeout(() => {
      throw error;
    });
  }
}
