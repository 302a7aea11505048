// The conversations that this device has seen encrypted.
//
// Invariant: a conversation stays encrypted whatever the server says later, and its start only moves back.

import { create } from "@bufbuild/protobuf";
import * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { Kind } from "../records.js";
import type { Replica } from "../replica/replica.js";
import { encrypted, spans } from "../replica/tables.js";

export class Marks {
  readonly #from = new Map<string, bigint>();

  constructor(
    private readonly replica: Replica,
    stored: proto.CursorMove[],
  ) {
    for (const { conversation, seqId } of stored) this.#from.set(toHex(conversation), seqId);
  }

  /** The record from which a conversation is encrypted, if it is. */
  from(conversation: Uint8Array | undefined): bigint | undefined {
    return conversation && this.#from.size > 0 ? this.#from.get(toHex(conversation)) : undefined;
  }

  /** Whether a record must pass through the keyring. It also takes note of one that shows encryption. */
  covers(record: proto.Record): boolean {
    const { kind } = record.edited ?? record;
    if (kind === Kind.Encrypted || kind === Kind.Keys) this.add(record.conversation, record.seqId);
    return record.seqId >= (this.from(record.conversation) ?? Infinity);
  }

  /** Takes effect at once. The store has it before any change that is submitted later. A `seqId` of 0 says nothing. */
  add(conversation: Uint8Array, seqId: bigint): void {
    if (seqId === 0n || seqId >= (this.from(conversation) ?? Infinity)) return;
    const [key, isNew] = [toHex(conversation), this.from(conversation) === undefined];
    this.#from.set(key, seqId);
    const store = async () => {
      const hasUnopened = await this.replica.write(async (transaction) => {
        const [known, span] = await Promise.all([encrypted.get(transaction, [key]), spans.get(transaction, [key])]);
        if (!known || seqId < known.seqId)
          encrypted.put(transaction, [key], create(proto.CursorMoveSchema, { conversation, seqId }));
        return isNew && !known && span !== undefined && span.last > seqId;
      });
      // An earlier release has stored these envelopes as they came.
      if (hasUnopened) await this.replica.submit([{ type: "outdated", key }]);
    };
    // Only the store can fail here, and that ends the session.
    store().catch(() => undefined);
  }
}
