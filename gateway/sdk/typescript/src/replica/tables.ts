// The layout of a store. CONVERSATION is an id in hexadecimal. Numbers have 16 hexadecimal digits, so that they sort.
//
//     account/owner                   the user whose data this is, and the name of this device
//     account/tokens                  proto.Tokens
//     account/sign-ins                how often the tokens were replaced other than by a refresh
//     account/sign-outs               the tokens of the sign-outs that the server has yet to hear of
//     account/gateways                the gateways that the server last listed
//     cursor/session                  proto.Cursor
//     cursor/audit                    proto.CursorMove from which the search for removed text continues
//     row/CONVERSATION                proto.Conversation
//     profile/USER                    proto.Profile of a sender, or of the other user of a 1:1
//     span/CONVERSATION               the range of seq_ids in which no record is missing
//     record/CONVERSATION/SEQ         proto.Record, with later edits, recalls and reactions applied
//     receipt/CONVERSATION/USER       proto.Receipt of another member
//     read/CONVERSATION               proto.CursorMove that the server has not confirmed
//     expiry/TIME/CONVERSATION/SEQ    proto.CursorMove that names a disappearing message
//     quote/CONVERSATION/QUOTED/SEQ   proto.CursorMove that names a reply which has text of the message QUOTED
//     reply/CONVERSATION/ROOT/SEQ     proto.ThreadSummary of one stored reply in the thread of ROOT
//     unverified/CONVERSATION         proto.CursorMove up to which messages may have missed a change
//     encrypted/CONVERSATION          proto.CursorMove from which the conversation takes no plaintext, for good
//     waiting/CONVERSATION/SEQ        proto.CursorMove that names an encrypted message which may wait for its key
//     keys/...                        the rows of the device's keyring, which the crate skein-keys defines
//     pending/ID                      a message in the offline queue
//     file/ID/content/INDEX           the bytes of one of its files
//     file/ID/request/INDEX           the request id of that file's upload
//     counter/pending                 the last ID of the offline queue
//     lost/CONVERSATION/SEQ/ID        proto.Record of the user's from before a restore, which the server may lack
//     app/draft/...                   the app's drafts, which stay for as long as the offline queue does
//     app/...                         the app's other data
//
// A change to this layout must still read what earlier releases stored.

import { type DescMessage, type MessageShape, fromBinary, toBinary } from "@bufbuild/protobuf";
import { SkeinError } from "../error.js";
import * as proto from "../generated/client_pb.js";
import { decodeUtf8, encodeUtf8 } from "../platform/utf8.js";
import type { KeyRange, ScanOptions, Transaction } from "../store/store.js";

type Key = (string | bigint)[];

interface Codec<T> {
  encode(value: T): Uint8Array;
  decode(bytes: Uint8Array): T;
}

/** The entries of one type, under one key prefix. */
export class Table<T> {
  constructor(
    private readonly name: string,
    private readonly codec: Codec<T>,
  ) {}

  async get(transaction: Transaction, key: Key): Promise<T | undefined> {
    const bytes = await transaction.get(this.#encodeKey(key));
    return bytes && this.#decode(bytes);
  }

  async scan(transaction: Transaction, range = this.under([]), options?: ScanOptions): Promise<T[]> {
    return (await transaction.scan(range, options)).map(([, bytes]) => this.#decode(bytes));
  }

  /** Like `scan`, with each value's key in the store. */
  async entries(transaction: Transaction, range: KeyRange, limit: number): Promise<[string, T][]> {
    return (await transaction.scan(range, { limit })).map(([key, bytes]) => [key, this.#decode(bytes)]);
  }

  put(transaction: Transaction, key: Key, value: T): void {
    transaction.put(this.#encodeKey(key), this.codec.encode(value));
  }

  delete(transaction: Transaction, key: Key): void {
    transaction.delete(this.#encodeKey(key));
  }

  /** Deletes the entry of one key, or all entries, as far as they cannot be decoded. */
  async deleteDamaged(transaction: Transaction, key?: Key): Promise<void> {
    const range = key ? { from: this.#encodeKey(key), to: `${this.#encodeKey(key)}\0` } : this.under([]);
    for (const [found, bytes] of await transaction.scan(range)) {
      try {
        this.codec.decode(bytes);
      } catch {
        transaction.delete(found);
      }
    }
  }

  /** The keys that extend `prefix`. */
  under(prefix: Key): KeyRange {
    // "0" is the character after "/".
    return { from: `${this.#encodeKey(prefix)}/`, to: `${this.#encodeKey(prefix)}0` };
  }

  /** The keys that extend `prefix` with a number from `first` to `last`, inclusive. */
  between(prefix: Key, first: bigint, last: bigint): KeyRange {
    return { from: this.#encodeKey([...prefix, first]), to: `${this.#encodeKey([...prefix, last])}0` };
  }

  /** The table's keys that follow all those which extend `prefix`. */
  after(prefix: Key): KeyRange {
    return { from: this.under(prefix).to, to: this.under([]).to };
  }

  #decode(bytes: Uint8Array): T {
    try {
      return this.codec.decode(bytes);
    } catch (cause) {
      throw new SkeinError("store_damaged", `an entry under ${this.name}/ cannot be decoded`, { cause });
    }
  }

  #encodeKey(key: Key): string {
    const parts = key.map((part) => (typeof part === "string" ? part : part.toString(16).padStart(16, "0")));
    return [this.name, ...parts].join("/");
  }
}

function protobuf<D extends DescMessage>(schema: D): Codec<MessageShape<D>> {
  return { encode: (value) => toBinary(schema, value), decode: (bytes) => fromBinary(schema, bytes) };
}

export const raw: Codec<Uint8Array> = { encode: (bytes) => bytes, decode: (bytes) => bytes };

/** Stores values as JSON, in the form `J`. */
export function json<T, J>(toJson: (value: T) => J, fromJson: (stored: J) => T): Codec<T> {
  return {
    encode: (value) => encodeUtf8(JSON.stringify(toJson(value))),
    decode: (bytes) => fromJson(JSON.parse(decodeUtf8(bytes)) as J),
  };
}

export interface Owner {
  user: bigint;
  /** Empty once the sign-in has ended. */
  device: string;
  /** How often the store was rebuilt after damage. */
  generation: number;
  /** The account name, once the tokens that had it are deleted. */
  name?: string | undefined;
}

/** A sign-in that the user has ended here, and that is still open on the server at `urls`. */
export interface SignOut {
  urls: string[];
  user: string;
  device: string;
  accessToken: string;
  refreshToken: string;
}

/** Every record from `first` to `last` that the user can see is stored. Empty if `first > last`. */
export interface Span {
  conversation: string;
  first: bigint;
  last: bigint;
  /** The number of countable records up to `last`, if it is known. */
  ordinal?: bigint | undefined;
  /** The first of the records that are stored after `last`, while the server cannot read those in between. */
  gapBefore?: bigint | undefined;
}

/** The WebSocket URLs that a server listed. */
export interface GatewayList {
  server: string;
  urls: string[];
}

export const SEQ_MAX = 2n ** 64n - 1n;
export const EVERY_KEY: KeyRange = { from: "", to: "\uffff" };

export const owners = new Table(
  "account",
  json(
    ({ user, device, generation, name }: Owner) => ({
      user: String(user),
      device,
      generation: generation || undefined,
      name,
    }),
    ({ user, device, generation, name }): Owner => ({ user: BigInt(user), device, generation: generation ?? 0, name }),
  ),
);
export const spans = new Table<Span>(
  "span",
  json(
    ({ conversation, first, last, ordinal, gapBefore }: Span) => ({
      conversation,
      first: String(first),
      last: String(last),
      ordinal: ordinal?.toString(),
      gapBefore: gapBefore?.toString(),
    }),
    ({ conversation, first, last, ordinal, gapBefore }) => ({
      conversation,
      first: BigInt(first),
      last: BigInt(last),
      ordinal: ordinal === undefined ? undefined : BigInt(ordinal),
      gapBefore: gapBefore === undefined ? undefined : BigInt(gapBefore),
    }),
  ),
);
export const tokens = new Table("account", protobuf(proto.TokensSchema));
export const signOuts = new Table(
  "account",
  json<SignOut[], SignOut[]>(
    (list) => list,
    (list) => list,
  ),
);
export const signInCounts = new Table("account", json<number, number>(Number, Number));
export const gatewayLists = new Table(
  "account",
  json(
    (list: GatewayList) => list,
    (list) => list,
  ),
);
export const cursors = new Table("cursor", protobuf(proto.CursorSchema));
export const auditPositions = new Table("cursor", protobuf(proto.CursorMoveSchema));
export const rows = new Table("row", protobuf(proto.ConversationSchema));
export const profiles = new Table("profile", protobuf(proto.ProfileSchema));
export const records = new Table("record", protobuf(proto.RecordSchema));
export const receipts = new Table("receipt", protobuf(proto.ReceiptSchema));
export const reads = new Table("read", protobuf(proto.CursorMoveSchema));
export const expiries = new Table("expiry", protobuf(proto.CursorMoveSchema));
export const quotes = new Table("quote", protobuf(proto.CursorMoveSchema));
export const replies = new Table("reply", protobuf(proto.ThreadSummarySchema));
export const unverified = new Table("unverified", protobuf(proto.CursorMoveSchema));
export const lostMessages = new Table("lost", protobuf(proto.RecordSchema));
export const encrypted = new Table("encrypted", protobuf(proto.CursorMoveSchema));
export const waiting = new Table("waiting", protobuf(proto.CursorMoveSchema));
export const keyRows = new Table("keys", raw);
