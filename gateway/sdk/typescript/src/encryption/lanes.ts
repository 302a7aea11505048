// Sends the messages of conversations that are or may be encrypted, in the place of one `message.send`.
//
// Invariant: a conversation has one request in flight. After `stale_key`, the refused messages are sent again before any
// later one. After a temporary failure, the rest of its epoch fails too, as it would at the server.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import type { Connection } from "../connection.js";
import { SkeinError, fromRefusal, toSkeinError } from "../error.js";
import * as proto from "../generated/client_pb.js";
import { errorNumbers } from "../generated/tables.js";
import { toHex } from "../ids.js";
import { Serial } from "../serial.js";
import { toRecord } from "../session/sender.js";
import { type Keys, toWireError } from "./keys.js";
import type { Opener } from "./opener.js";

/** After this many stale keys in a row, the messages fail for the moment. */
const STALE_ROUNDS_MAX = 8;
const FRAME_OVERHEAD_BYTES = 64;
const PREDECESSOR_FAILED = /* @__PURE__ */ temporaryError(
  errorNumbers.predecessor_failed,
  "an earlier message has failed for now",
);
const KEYS_KEEP_CHANGING = /* @__PURE__ */ temporaryError(
  errorNumbers.busy,
  "the conversation's members or devices keep changing",
);

/** The answer to one message. */
type Outcome = { error: proto.Error } | { error?: undefined; record: proto.Record; isDuplicate: boolean };

interface Lane {
  serial: Serial;
  requests: number;
  failedEpoch?: number;
}

/** The lanes of one connection. */
export class Lanes {
  readonly #lanes = new Map<string, Lane>();

  constructor(
    private readonly connection: Connection,
    private readonly user: bigint,
    private readonly keys: Keys,
    private readonly opener: Opener,
    private readonly isEncrypted: (conversation: Uint8Array) => Promise<boolean>,
  ) {}

  async send({ epoch, messages }: proto.Send): Promise<proto.SendReply> {
    const [groups, outcomes] = [new Map<string, proto.Outgoing[]>(), new Map<proto.Outgoing, Outcome>()];
    for (const message of messages) {
      const key = toHex(message.conversation);
      groups.set(key, groups.get(key)?.concat(message) ?? [message]);
    }
    await Promise.all([...groups].map(([key, group]) => this.#enqueue(key, epoch, group, outcomes)));
    return toReply(messages.map((message) => outcomes.get(message) as Outcome));
  }

  async #enqueue(key: string, epoch: number, messages: proto.Outgoing[], outcomes: Map<proto.Outgoing, Outcome>) {
    const lane = this.#lanes.get(key) ?? { serial: new Serial(), requests: 0 };
    this.#lanes.set(key, lane);
    lane.requests++;
    try {
      await lane.serial.run(() => this.#sendInOrder(lane, epoch, messages, outcomes));
    } finally {
      if (--lane.requests === 0 && lane.failedEpoch === undefined) this.#lanes.delete(key);
    }
  }

  async #sendInOrder(lane: Lane, epoch: number, messages: proto.Outgoing[], outcomes: Map<proto.Outgoing, Outcome>) {
    let failure = epoch <= (lane.failedEpoch ?? -1) ? PREDECESSOR_FAILED : undefined;
    for (let left = messages, staleRounds = 0; left.length > 0; left = left.filter((one) => !outcomes.has(one))) {
      if (staleRounds === STALE_ROUNDS_MAX) failure = KEYS_KEEP_CHANGING;
      const answers = failure ? left.map(() => ({ error: failure }) as Outcome) : await this.#attempt(epoch, left);
      staleRounds = answers.every(isStale) ? staleRounds + 1 : 0;
      answers.forEach((outcome, index) => isStale(outcome) || outcomes.set(left[index] as proto.Outgoing, outcome));
      if (answers.some(({ error }) => error && fromRefusal(error).temporary)) failure = PREDECESSOR_FAILED;
    }
    lane.failedEpoch = failure && Math.max(epoch, lane.failedEpoch ?? 0);
  }

  /** Returns the answers to the first of these messages. */
  async #attempt(epoch: number, messages: proto.Outgoing[]): Promise<Outcome[]> {
    const { conversation, content } = messages[0] as proto.Outgoing;
    try {
      if (!(await this.isEncrypted(conversation))) return await this.#exchange(epoch, messages);
      // The keyring sends no quoted text, so the sender's own copy has none either.
      for (const { extras } of messages) if (extras?.replyTo) extras.replyTo.preview = "";
      checkLength(this.connection, content);
      const firstTooLong = messages.findIndex((message) => message.content.length > this.connection.textBytesMax);
      const batch = encode(firstTooLong < 0 ? messages : messages.slice(0, firstTooLong));
      const sealed = await this.keys.use((keyring) => keyring.seal(this.keys.history, conversation, batch));
      const envelopes = this.#fitting(fromBinary(proto.SendSchema, sealed).messages);
      const outcomes = await this.#exchange(epoch, envelopes);
      const stale = envelopes.filter((_, index) => isStale(outcomes[index]));
      if (stale.length > 0) await this.keys.use((keyring) => keyring.refused(conversation, encode(stale)));
      // The server does not push these, and the keyring must know them for their edits and files.
      await this.opener.open(
        outcomes.flatMap((outcome) => (outcome.error ? [] : [outcome.record])),
        "delivered",
      );
      return outcomes;
    } catch (cause) {
      const error = toSkeinError(cause, "disconnected");
      if (this.connection.isClosed) throw new SkeinError("disconnected", error.message, { cause });
      // The connection refuses an oversized frame without a number.
      return [{ error: toWireError(error.code === "too_long" ? tooLong(error.message) : error) }];
    }
  }

  /** Envelopes are longer than their messages, so not all may fit in one frame. */
  #fitting(envelopes: proto.Outgoing[]): proto.Outgoing[] {
    const fits =
      envelopes.length === 1 || encode(envelopes).length + FRAME_OVERHEAD_BYTES <= this.connection.frameBytesMax;
    return fits ? envelopes : this.#fitting(envelopes.slice(0, envelopes.length >> 1));
  }

  async #exchange(epoch: number, messages: proto.Outgoing[]): Promise<Outcome[]> {
    const reply = await this.connection.callAsIs("message.send", { epoch, messages });
    return messages.map((message, position) => {
      const error = reply.refusals.find((refusal) => refusal.position === position)?.error;
      const isDuplicate = reply.duplicates.includes(position);
      return error ? { error } : { record: toRecord(message, this.user, reply, position), isDuplicate };
    });
  }
}

/** Applies the limit `text_bytes`, because the server cannot see an encrypted text's length. */
export function checkLength({ textBytesMax }: Connection, content: Uint8Array): void {
  if (content.length > textBytesMax) throw tooLong(`the message is too long: at most ${textBytesMax} bytes`);
}

function temporaryError(code: number, message: string): proto.Error {
  return create(proto.ErrorSchema, { code, message, retryAfterMs: 100n });
}

function tooLong(message: string): SkeinError {
  return new SkeinError("too_long", message, { number: errorNumbers.too_long });
}

function isStale(outcome: Outcome | undefined): boolean {
  return outcome?.error?.code === errorNumbers.stale_key;
}

function encode(messages: proto.Outgoing[]): Uint8Array {
  return toBinary(proto.SendSchema, create(proto.SendSchema, { messages }));
}

function toReply(outcomes: Outcome[]): proto.SendReply {
  const records = outcomes.map((outcome) => (outcome.error ? undefined : outcome.record));
  return create(proto.SendReplySchema, {
    seqIds: records.map((record) => record?.seqId ?? 0n),
    serverMsgIds: records.map((record) => record?.serverMsgId ?? 0n),
    serverTimesMs: records.map((record) => record?.sentAtMs ?? 0n),
    refusals: outcomes.flatMap(({ error }, position) => (error ? [{ position, error }] : [])),
    duplicates: outcomes.flatMap((outcome, position) => (!outcome.error && outcome.isDuplicate ? [position] : [])),
  });
}
