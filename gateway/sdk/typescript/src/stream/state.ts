// The states of a streamed message.

import type * as proto from "../generated/client_pb.js";

/** `removed` means that the message was recalled, hidden or cleared, or has expired. */
export type StreamState = "open" | "finished" | "interrupted" | "removed";

export interface StreamSnapshot {
  state: StreamState;
  /** The whole text so far. */
  text: string;
}

/** Returns the state that a streamed message, or the edit that ends it, has stored. Undefined for any other record. */
export function streamStateOf({ extras }: proto.Record): StreamState | undefined {
  return extras?.stream ? toStreamState(extras.stream) : undefined;
}

/** Converts the protocol's number. A state that is newer than this client counts as finished. */
export function toStreamState(number: number): StreamState {
  if (number === 1) return "open";
  return number === 3 ? "interrupted" : "finished";
}

export function endsStream(record: proto.Record): boolean {
  return record.edited !== undefined && streamStateOf(record) !== undefined;
}
