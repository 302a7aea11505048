// The offline queue as it is stored.
//
// Invariant: a message stops being `editable` in the store before any tab sends it. From then on it does not change
// unless the server refuses it.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { SkeinError } from "../error.js";
import * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import { Kind } from "../records.js";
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
  /** Whether the server certainly lacks the message, so that `editPending` and `cancelPending` are not too late. */
  readonly editable?: boolean | undefined;
  /** Set for an edit that a restore lost: the `seqId` of the message whose content this replaces when it is sent. */
  readonly editOf?: bigint | undefined;
  /** The files to attach. `message.extras.media` does not list them. */
  readonly files?: readonly PendingFile[] | undefined;
}

export interface PendingFile {
  readonly name: string;
  readonly type: string;
  readonly size: number;
  readonly optional: boolean;
  readonly keepLocation?: boolean | undefined;
  /** Set once the file is uploaded; 0 if it is optional and was refused. */
  readonly media?: bigint | undefined;
}

/** The parts of a message to replace. */
export interface PendingEdit {
  fields: Partial<Pick<proto.Outgoing, "kind" | "content" | "extras">>;
  files?: PendingFile[] | undefined;
}

const pendingMessages = new Table<PendingMessage>(
  "pending",
  json(
    ({ id, message, queuedAtMs, error, editable, editOf, files }: PendingMessage) => ({
      id,
      message: base64Encode(toBinary(proto.OutgoingSchema, message)),
      queuedAtMs,
      error: error && { code: error.code, text: error.message, number: error.number, retryAfterMs: error.retryAfterMs },
      editable,
      editOf: editOf?.toString(),
      files: files?.map((file) => ({ ...file, media: file.media?.toString() })),
    }),
    ({ id, message, queuedAtMs, error, editable, editOf, files }) => ({
      id,
      message: fromBinary(proto.OutgoingSchema, base64Decode(message)),
      queuedAtMs,
      error: error && new SkeinError(error.code, error.text, error),
      editable: editable ?? error !== undefined,
      ...(editOf !== undefined && { editOf: BigInt(editOf) }),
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
export function withMedia({ message, files }: Pick<PendingMessage, "message" | "files">): proto.Outgoing {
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
  contents: (Uint8Array | undefined)[],
): Promise<PendingMessage> {
  const id = ((await counters.get(transaction, ["pending"])) ?? 0) + 1;
  counters.put(transaction, ["pending"], id);
  const pending = { id, ...entry };
  pendingMessages.put(transaction, [BigInt(id)], pending);
  putContents(transaction, id, contents);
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
  const contents = await readFiles(transaction, old);
  deletePending(transaction, id);
  const files = old.files?.map((file) => ({ ...file, media: undefined }));
  const message = { ...old.message, clientMsgId };
  return appendPending(transaction, { message, queuedAtMs, editable: true, editOf: old.editOf, files }, contents);
}

/** Ends the time in which a message can be edited, unless another tab has given it files that are not uploaded yet. */
export function sealPending(transaction: Transaction, id: number): Promise<PendingMessage | undefined> {
  const seal = (stored: PendingMessage) =>
    stored.error || awaitsUpload(stored) ? stored : { ...stored, editable: false };
  return updatePending(transaction, id, seal);
}

/** Returns the edited message, or nothing if it is too late. `contents` are those of the edit's files. */
export async function editPending(
  transaction: Transaction,
  id: number,
  { fields, files }: PendingEdit,
  contents: Uint8Array[],
): Promise<PendingMessage | undefined> {
  const old = await getPending(transaction, id);
  if (!old?.editable) return undefined;
  // A reply stays in its thread, as it does when the server edits it.
  const thread = fields.extras?.thread ?? old.message.extras?.thread;
  if (fields.extras && thread) fields.extras.thread = thread;
  let edited = { ...old, message: { ...old.message, ...fields } };
  if (files) {
    const kind = fields.kind ?? (files.length === 0 ? Kind.Text : old.files ? old.message.kind : Kind.File);
    edited = { ...old, message: { ...edited.message, kind }, files: files.length > 0 ? files : undefined };
    transaction.delete(fileParts.under([BigInt(id)]));
    putContents(transaction, id, contents);
  }
  pendingMessages.put(transaction, [BigInt(id)], edited);
  return edited;
}

export function readFile(transaction: Transaction, id: number, index: number): Promise<Uint8Array | undefined> {
  return fileParts.get(transaction, contentKey(id, index));
}

/** A file is missing if damage to the store has taken it. */
export function readFiles(transaction: Transaction, pending: PendingMessage): Promise<(Uint8Array | undefined)[]> {
  return Promise.all((pending.files ?? []).map((_, index) => readFile(transaction, pending.id, index)));
}

/** Returns a file's content and the id of its upload, which is `newId` unless the upload has begun before. */
export async function beginUpload(transaction: Transaction, id: number, index: number, newId: Uint8Array) {
  const bytes = await readFile(transaction, id, index);
  if (!bytes) return undefined;
  const requestId = await fileParts.get(transaction, requestKey(id, index));
  if (!requestId) fileParts.put(transaction, requestKey(id, index), newId);
  return { bytes: bytes as Uint8Array<ArrayBuffer>, requestId: requestId ?? newId, hasBegun: requestId !== undefined };
}

export async function finishUpload(
  transaction: Transaction,
  id: number,
  index: number,
  requestId: Uint8Array,
  media: bigint,
): Promise<void> {
  // An edit may have replaced the file.
  const begun = await fileParts.get(transaction, requestKey(id, index));
  if (!begun || toHex(begun) !== toHex(requestId)) return;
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

/** Deletes the messages that cannot be decoded, and makes sure that no new message gets the id of a stored one. */
export async function repairQueue(transaction: Transaction): Promise<void> {
  await Promise.all([pendingMessages.deleteDamaged(transaction), counters.deleteDamaged(transaction)]);
  const [queue, counted] = await Promise.all([listPending(transaction), counters.get(transaction, ["pending"])]);
  counters.put(transaction, ["pending"], Math.max(counted || 0, queue.at(-1)?.id ?? 0));
}

function putContents(transaction: Transaction, id: number, contents: (Uint8Array | undefined)[]): void {
  contents.forEach((content, index) => content && fileParts.put(transaction, contentKey(id, index), content));
}
