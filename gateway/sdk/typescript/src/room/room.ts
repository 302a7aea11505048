// What an app sees of a room: a group that it reads without joining.

import type { SkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import type { NewMessage } from "../session/outgoing.js";

/** The values of `GroupSet.watching`. */
export const Watching = { NOBODY: 1, USERS: 2, ANYONE: 3 } as const;

/** From `Session.openRoom` or `Guest.openRoom`. It watches the room until it is closed, and stores nothing. */
export interface Room {
  readonly conversation: Uint8Array;
  /** Each change replaces this value. */
  readonly state: RoomState;
  /** Adds a listener, and returns a function that removes it. */
  on<E extends keyof RoomEvents>(event: E, listener: (value: RoomEvents[E]) => void): () => void;
  /**
   * Sends a message, and resolves with its record. It is sent again under the same id until the server stores or
   * refuses it, or the room ends. A guest gets `unauthenticated`.
   */
  post(message: NewMessage): Promise<proto.Record>;
  /** Stops watching, and fails the posts that wait. One that is already on its way may still arrive. */
  close(): void;
}

export interface RoomState {
  readonly status: RoomStatus;
  /** Undefined until the room has been live. */
  readonly settings: RoomSettings | undefined;
  /** The newest 200 at most, oldest first. Empty once the room has ended, because no recall would reach them. */
  readonly messages: readonly RoomMessage[];
  /** The number of records that the server has left out so far, because the room was too fast. */
  readonly skipped: number;
}

export type RoomStatus =
  /** `error` says why the watch was interrupted, or could not begin. It is tried again. */
  | { state: "connecting"; error?: SkeinError | undefined }
  | { state: "live" }
  /** `error` is absent if the app closed the room, its session or its guest. */
  | { state: "ended"; error?: SkeinError | undefined };

export interface RoomSettings {
  name: string;
  description: string;
  /** One of `Watching`. */
  watching: number;
  watchersPost: boolean;
  /** Whether only the owner and admins may send, whatever `watchersPost` says. */
  adminsPost: boolean;
  /** Slow mode: the least time between a user's messages, or 0. */
  slowSeconds: number;
}

export interface RoomMessage {
  /** With its edits and reactions. A recalled message stays, with `removed`. */
  readonly record: proto.Record;
  /** The nickname, or else the account name. Empty for the system, a deleted account, and an unreadable name. */
  readonly senderName: string;
  /** Whether the sender is the group's owner or one of its admins. */
  readonly admin: boolean;
  readonly bot: boolean;
  /** The number of records that were skipped shortly before this message. */
  readonly skippedBefore: number;
}

/** The argument of each event. */
export interface RoomEvents {
  change: RoomState;
  /** A record of any kind that the room has received while it was open. Once each, in `seqId` order. */
  record: proto.Record;
}
