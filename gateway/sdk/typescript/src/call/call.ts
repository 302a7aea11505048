// The public types for the signalling of calls. `skein-client/webrtc` adds the audio and video.

import type * as proto from "../generated/client_pb.js";

/** `Session.calls`. On a server without calls, `start` and `find` fail with `not_allowed`. */
export interface Calls {
  /** Rings the other user of a 1:1. If that user is ringing this one, answers their call instead. */
  start(conversation: Uint8Array, options?: CallOptions): Promise<Call>;
  /** Asks the server for a conversation's open call, which may be on another device. */
  find(conversation: Uint8Array): Promise<Call | undefined>;
  /** The open calls that this session knows of, oldest first. */
  list(): Call[];
}

export interface CallOptions {
  /** Whether to ask for video. Default: false. */
  video?: boolean | undefined;
}

/** A call of the signed-in user, on this device or another. A session has one such object for each call. */
export interface Call {
  readonly conversation: Uint8Array;
  /** The position of the call's message. */
  readonly seqId: bigint;
  readonly caller: bigint;
  /** Whether the other user is the caller. */
  readonly isIncoming: boolean;
  /** Whether the caller asked for video. */
  readonly video: boolean;
  /** Each change replaces this value. */
  readonly state: CallState;
  /** Adds a listener, and returns a function that removes it. */
  on<E extends keyof CallEvents>(event: E, listener: (value: CallEvents[E]) => void): () => void;
  /** Fails with `not_allowed` if another device was first, or the call is over. */
  answer(): Promise<void>;
  /**
   * Cancels, declines or hangs up. This device leaves at once; if the server is unreachable, the promise rejects and the
   * session tells the server later. Only `force` ends an answered call in which this device takes no part.
   */
  end(options?: { force?: boolean | undefined }): Promise<void>;
  /** Queues a text of up to 32 KiB for the other device, which gets each one once and in order, after the answer. */
  signal(data: string): void;
  /** Fetches the ICE servers, with fresh credentials. */
  access(): Promise<proto.CallAccess>;
}

export type CallStatus = "ringing" | "answered" | "missed" | "declined" | "ended";

export interface CallState {
  /** It never goes back, and the last three are final. */
  readonly status: CallStatus;
  /** Whether to ring. It can turn false before the status changes: when the time is up, or this device has acted. */
  readonly isRinging: boolean;
  /** Whether the call is open, and this session is one of its two devices. */
  readonly isHere: boolean;
  /** With `ended`: the time from the answer to the end. */
  readonly lengthMs: number;
}

/** The argument of each event. */
export interface CallEvents {
  change: CallState;
  /** The data that the other device passed to `signal`. It repeats its signals until there is a listener. */
  signal: string;
}

/** In the order of the protocol's numbers, from 1. */
export const STATUSES: readonly CallStatus[] = ["ringing", "answered", "missed", "declined", "ended"];

/** The status of the call that a message stands for, or undefined if the message is no call. */
export function callStatusOf(message: {
  extras?: { call?: { state?: number | undefined } | undefined } | undefined;
}): CallStatus | undefined {
  const call = message.extras?.call;
  return call && toStatus(call.state ?? 0);
}

/** A state of a later release counts as ended. */
export function toStatus(state: number): CallStatus {
  return STATUSES[state - 1] ?? "ended";
}

export function isOpen(status: CallStatus): boolean {
  return status === "ringing" || status === "answered";
}
