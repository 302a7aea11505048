// The offline queue as it is stored.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { SkeinError } from "../error.js";
import * as proto from "../generated/client_pb.js";
import type { Transaction } from "../store/store.js";
import { Table, json, raw } from "./tables.js";

/** A message that the server has not stored yet. */
export interface PendingMessage {
  /** Identifies the message in the queue. Messages are sent in the order of their ids. */
  readonly id: number;
  readonly message: proto.Outgoing;
  readonly queuedAtMs: number;
  /** Why the server refused the message. It is not sent again unless the app retries it. */
  readonly error?: SkeinError | undefined;
  /** The files to attach. `message.extras.media` does not list them. */
  readonly files?: readonly PendingFile[] | undefined;
}

export interface PendingFile {
  readonly name: string;
  readonly type: string;
  readonly size: number;
  readonly optional: boolean;
  /** Set once the file is uploaded; 0 if it is optional and was refused. */
  readonly media?: bigint | undefined;
}

const pendingMessages = new Table<PendingMessage>(
  "pending",
  json(
    ({ id, message, queuedAtMs, error, files }: PendingMessage) => ({
      id,
      message: base64Encode(toBinary(proto.OutgoingSchema, message)),
      queuedAtMs,
      error: error && { code: error.code, text: error.message, number: error.number, retryAfterMs: error.retryAfterMs },
      files: files?.map((file) => ({ ...file, media: file.media?.toString() })),
    }),
    ({ id, message, queuedAtMs, error, files }) => ({
      id,
      message: fromBinary(proto.OutgoingSchema, base64Decode(message)),
      queuedAtMs,
      error: error && new SkeinError(error.code, error.text, error),
      files: files?.map((file) => ({ ...file, media: file.media === undefined ? undefined : BigInt(file.media) })),
    }),
  ),
);

const counters = new Table("counter", json<number, number>(Number, Number));
const fileParts = new Table("file", raw);

const contentKey = (id: number, index: number) => [BigInt(id), "content", BigInt(index)];
const requestKey = (id: number, index: number) => [BigInt(id), "request", BigInt(index)];

export function awaitsUpload({ files, error }: PendingMessage): boolean {
  return !error && files !== undefined && files.some(({ media }) => media === undefined);
}

/** The message as it is sent, with the ids of its uploaded files. */
export function withMedia({ message, files }: PendingMessage): proto.Outgoing {
  if (!files) return message;
  const extras = message.extras ?? create(proto.ExtrasSchema);
  return {
    ...message,
    extras: { ...extras, media: [...extras.media, ...files.flatMap(({ media }) => (media ? [media] : []))] },
  };
}

export function totalSize(files: readonly PendingFile[]): number {
  return files.reduce((sum, { size }) => sum + size, 0);
}

/** Adds a message, and the contents of its files. */
export async function appendPending(
  transaction: Transaction,
  entry: Omit<PendingMessage, "id">,
  contents: Uint8Array[],
): Promise<PendingMessage> {
  const id = ((await counters.get(transaction, ["pending"])) ?? 0) + 1;
  counters.put(transaction, ["pending"], id);
  const pending = { id, ...entry };
  pendingMessages.put(transaction, [BigInt(id)], pending);
  contents.forEach((content, index) => fileParts.put(transaction, contentKey(id, index), content));
  return pending;
}

export function getPending(transaction: Transaction, id: number): Promise<PendingMessage | undefined> {
  return pendingMessages.get(transaction, [BigInt(id)]);
}

/** Changes a message and returns the result, unless another tab has removed the message. */
export async function updatePending(
  transaction: Transaction,
  id: number,
  update: (stored: PendingMessage) => PendingMessage,
): Promise<PendingMessage | undefined> {
  const stored = await getPending(transaction, id);
  const updated = stored && update(stored);
  if (updated) pendingMessages.put(transaction, [BigInt(id)], updated);
  return updated;
}

/** Moves a message to the end. Its files are uploaded again, because the server deletes those that nothing uses. */
export async function requeuePending(
  transaction: Transaction,
  id: number,
  clientMsgId: Uint8Array,
  queuedAtMs: number,
): Promise<PendingMessage | undefined> {
  const old = await getPending(transaction, id);
  if (!old) return undefined;
  const contents = await fileParts.scan(transaction, fileParts.under([BigInt(id), "content"]));
  deletePending(transaction, id);
  const files = old.files?.map((file) => ({ ...file, media: undefined }));
  return appendPending(transaction, { message: { ...old.message, clientMsgId }, queuedAtMs, files }, contents);
}

/** Returns a file's content and the id of its upload, which is `newId` unless the upload has begun before. */
export async function beginUpload(transaction: Transaction, id: number, index: number, newId: Uint8Array) {
  const bytes = await fileParts.get(transaction, contentKey(id, index));
  if (!bytes) return undefined;
  const requestId = await fileParts.get(transaction, requestKey(id, index));
  if (!requestId) fileParts.put(transaction, requestKey(id, index), newId);
  return { bytes: bytes as Uint8Array<ArrayBuffer>, requestId: requestId ?? newId, hasBegun: requestId !== undefined };
}

export async function finishUpload(transaction: Transaction, id: number, index: number, media: bigint): Promise<void> {
  // The first result stands, because another tab may have sent the message with it.
  const finish = (file: PendingFile, at: number) => (at === index ? { ...file, media: file.media ?? media } : file);
  await updatePending(transaction, id, (stored) => ({ ...stored, files: stored.files?.map(finish) }));
}

export function deletePending(transaction: Transaction, id: number): void {
  pendingMessages.delete(transaction, [BigInt(id)]);
  transaction.delete(fileParts.under([BigInt(id)]));
}

export function listPending(transaction: Transaction): Promise<PendingMessage[]> {
  return pendingMessages.scan(transaction);
}
