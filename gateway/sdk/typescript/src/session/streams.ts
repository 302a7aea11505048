// The streams that the app watches. The listeners of one stream share a reader, and other streams cost nothing.
//
// Invariant: a stream is here only while it is open and has a listener.

import { checkConversation, checkType, toUint64 } from "../arguments.js";
import type { Connection } from "../connection.js";
import type * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { targetOf, textOf } from "../records.js";
import type { Effect } from "../replica/batch.js";
import type { RecordRange } from "../replica/conversation.js";
import { REMOVED, StreamReader } from "../stream/reader.js";
import { type StreamSnapshot, streamStateOf } from "../stream/state.js";
import { callListener } from "./events.js";

type Position = Pick<proto.Record, "conversation" | "seqId">;
type Listener = (snapshot: StreamSnapshot) => void;

interface Watched extends Position {
  reader: StreamReader;
  listeners: Set<Listener>;
  latest?: StreamSnapshot;
}

export class WatchedStreams {
  readonly #streams = new Map<string, Watched>();

  constructor(private readonly connection: () => Connection | undefined) {}

  watch(message: Position, listener: Listener): () => void {
    checkType(message, "object", "the message");
    checkConversation(message.conversation);
    checkType(listener, "function", "the listener");
    const position = { conversation: message.conversation, seqId: toUint64(message.seqId, "`seqId`") };
    const stream = this.#streams.get(keyOf(position)) ?? this.#start(position);
    const own: Listener = (snapshot) => callListener(listener, { ...snapshot });
    stream.listeners.add(own);
    // A later listener gets the text so far, but only once the caller has the function that removes it.
    const { latest } = stream;
    if (latest) void Promise.resolve().then(() => stream.listeners.has(own) && stream.latest === latest && own(latest));
    return () => {
      stream.listeners.delete(own);
      if (stream.listeners.size === 0) this.#forget(stream);
    };
  }

  connected(): void {
    for (const { reader } of this.#streams.values()) void reader.refresh();
  }

  pushed(piece: proto.StreamPiece): void {
    this.#streams.get(keyOf(piece))?.reader.pushed(piece);
  }

  committed(effects: Effect[]): void {
    if (this.#streams.size === 0) return;
    for (const [event, value] of effects) {
      if (event === "remove") this.#handleRemoval(value);
      else if (event === "update" || (event === "record" && (value.edited ?? value.recalled)))
        this.#handleChange(value);
    }
  }

  stop(): void {
    for (const stream of this.#streams.values()) this.#forget(stream);
  }

  #start(position: Position): Watched {
    const reader = new StreamReader(
      () => this.connection()?.call("message.stream_get", position),
      (snapshot) => this.#report(stream, snapshot),
    );
    const stream: Watched = { ...position, reader, listeners: new Set() };
    this.#streams.set(keyOf(position), stream);
    void reader.refresh();
    return stream;
  }

  #report(stream: Watched, snapshot: StreamSnapshot): void {
    stream.latest = snapshot;
    if (snapshot.state !== "open") this.#forget(stream);
    for (const listener of [...stream.listeners]) listener(snapshot);
  }

  #forget(stream: Watched): void {
    stream.reader.stop();
    if (this.#streams.get(keyOf(stream)) === stream) this.#streams.delete(keyOf(stream));
  }

  /** Handles an edit, a recall, or the new state of a stored message. */
  #handleChange(record: proto.Record): void {
    const key = keyOf({ conversation: record.conversation, seqId: targetOf(record) ?? record.seqId });
    const reader = this.#streams.get(key)?.reader;
    const state = streamStateOf(record) ?? "finished";
    if (record.removed || record.recalled) reader?.end(REMOVED);
    else if (state !== "open") reader?.end({ state, text: textOf(record) });
  }

  #handleRemoval(range: RecordRange): void {
    for (const { conversation, seqId, reader } of [...this.#streams.values()]) {
      const isInRange = range.fromSeq <= seqId && seqId <= range.toSeq;
      if (isInRange && toHex(conversation) === toHex(range.conversation)) reader.end(REMOVED);
    }
  }
}

function keyOf({ conversation, seqId }: Position): string {
  return `${toHex(conversation)}/${seqId}`;
}
