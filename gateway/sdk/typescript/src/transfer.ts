// Uploads and downloads of files over HTTP, with the requests that the server signs.

import { sha256 } from "@noble/hashes/sha2.js";
import { checkBytes, checkOptional, checkType, isSet, toUint64, wrongArgument } from "./arguments.js";
import { type Content, readBytes, sizeOf } from "./content.js";
import { SkeinError, fromRefusal, toSkeinError } from "./error.js";
import type * as proto from "./generated/client_pb.js";
import { removeLocation } from "./location.js";
import type { Operation, Reply, Request } from "./operations.js";
import { type CancelSignal, throwIfAborted } from "./platform/cancel.js";
import { isSuccess, request } from "./platform/http.js";
import type { Http, HttpResponse } from "./platform/platform.js";
import { decodeUtf8 } from "./platform/utf8.js";
import { backoffMs, sleep } from "./timing.js";

export interface TransferProgress {
  /** The number of bytes transferred so far. */
  loaded: number;
  total: number;
}

export interface DownloadOptions {
  /** The conversation that the file is for. Omit it for an avatar. */
  conversation?: Uint8Array | undefined;
  onProgress?: ((progress: TransferProgress) => void) | undefined;
  /** Cancels the transfer, which then fails with the signal's reason. */
  signal?: AbortSignal | undefined;
  /** Replaces the session's `rewriteUrl` for this transfer. */
  rewriteUrl?: ((url: string) => string) | undefined;
}

export interface UploadOptions extends DownloadOptions {
  /** Default: the name of a `File`, except for an avatar, whose name every user could read. */
  name?: string | undefined;
  /** The MIME type. Default: that of a `Blob`. */
  type?: string | undefined;
  /** Whether a photo or video keeps the metadata that says where it was taken. Default: false. */
  keepLocation?: boolean | undefined;
}

type Options = Omit<UploadOptions, "signal"> & { signal?: CancelSignal | undefined };

/** Identifies an upload, so that a later run of the app can continue it. */
export interface UploadId {
  requestId: Uint8Array;
  hasBegun: boolean;
}

interface Caller {
  newId(): Uint8Array;
  call<O extends Operation>(operation: O, request: Request<O>): Promise<Reply<O>>;
}

/** A signed request, as this client can make it. */
interface Target {
  url: string;
  headers: Record<string, string>;
}

const TRANSFER_ATTEMPTS_MAX = 6;
const OFFSET_TIMEOUT_MS = 10_000;
/** An HTTP client need not report progress, so a transfer may be silent for a minute plus its time at 32 kbit/s. */
const silenceMsMax = (bytes: number) => 60_000 + bytes / 4;
const ERROR_TEXT_CHARS_MAX = 200;
/** Other tasks get a turn after this many bytes have been hashed. */
const HASH_STEP_BYTES = 4 << 20;

/** Encrypts the files of encrypted conversations. */
export interface FileCipher {
  encrypts(conversation: Uint8Array): Promise<boolean>;
  /** Returns the file's key and its ciphertext, which are the same at every attempt. */
  encrypt(requestId: Uint8Array, file: Uint8Array): Promise<[Uint8Array, Uint8Array<ArrayBuffer>]>;
  uploaded(file: Pick<proto.EncryptedFile, "media" | "secret" | "name" | "type" | "size">): Promise<void>;
  find(media: bigint): Promise<proto.EncryptedFile | undefined>;
  decrypt(secret: Uint8Array, sealed: Uint8Array): Promise<Uint8Array<ArrayBuffer>>;
}

export class Transfers {
  constructor(
    private readonly caller: Caller,
    private readonly http: Http,
    private readonly rewriteUrl: DownloadOptions["rewriteUrl"],
    private readonly cipher: FileCipher,
  ) {}

  /** Uploads a file. An interrupted upload resumes where the media store can tell its offset, and restarts otherwise. */
  async upload(original: Content, options: Options, id?: UploadId): Promise<bigint> {
    checkOptions(options);
    const { conversation, signal } = options;
    const name = options.name ?? (conversation ? nameOf(original) : "");
    const about = { name, type: options.type ?? typeOf(original), size: BigInt(sizeOf(original)) };
    const file = options.keepLocation ? original : await removeLocation(original);
    const upload = id ?? { requestId: this.caller.newId(), hasBegun: false };
    if (!conversation || !(await retrying(signal, () => this.cipher.encrypts(conversation)))) {
      return this.#transfer(file, about, options, upload);
    }
    const plain = await readBytes(file);
    const [secret, sealed] = await this.cipher.encrypt(upload.requestId, plain);
    // The ciphertext is a little longer.
    const onProgress = ({ loaded }: TransferProgress) =>
      options.onProgress?.({ loaded: Math.min(loaded, plain.length), total: plain.length });
    const media = await this.#transfer(sealed, { name: "", type: "" }, { ...options, onProgress }, upload);
    await this.cipher.uploaded({ ...about, media, secret });
    return media;
  }

  async #transfer(file: Content, { name, type }: { name: string; type: string }, options: Options, id: UploadId) {
    const { conversation, signal } = options;
    const declared = { conversation, name, type, size: BigInt(sizeOf(file)) };
    const [digest, { requestId }] = [await hash(file, signal), id];
    return retrying(signal, async (attempt) => {
      const { media, request } = await this.caller.call("media.create", { ...declared, sha256: digest, requestId });
      const target = this.#toTarget(request, options);
      const offset = attempt > 0 || id.hasBegun ? await this.#queryOffset(target, signal) : 0;
      await this.#putFrom(target, file, offset, options);
      return media;
    });
  }

  /** Downloads a file. It starts again after a temporary failure, as when a balancer picks a node that is restarting. */
  async download(id: bigint, options: Options): Promise<{ bytes: Uint8Array<ArrayBuffer>; type: string }> {
    const media = toUint64(id, "`media`");
    checkOptions(options);
    const { conversation, signal, onProgress } = options;
    const { request: signed, type, size } = await this.caller.call("media.get", { media, conversation });
    const file = await retrying(signal, () => this.cipher.find(media));
    const target = this.#toTarget(signed, options);
    const total = Number(size);
    const onReceived = (bytes: number) => onProgress?.({ loaded: Math.min(bytes, total), total });
    return retrying(signal, async () => {
      const response = await request(this.http, { method: "GET", ...target, signal, onReceived }, silenceMsMax(total));
      if (!isSuccess(response)) throw toTransferError(response);
      if (response.body.length !== total) {
        throw new SkeinError("disconnected", `the download has ${response.body.length} of ${total} bytes`);
      }
      onReceived(total);
      if (!file) return { bytes: response.body, type };
      return { bytes: await this.cipher.decrypt(file.secret, response.body), type: file.type };
    });
  }

  async #putFrom({ url, headers }: Target, file: Content, offset: number, options: Options): Promise<void> {
    const total = sizeOf(file);
    const onSent = (bytes: number) => options.onProgress?.({ loaded: offset + bytes, total });
    if (offset === 0 || offset < total) {
      if (offset > 0) headers = { ...headers, "content-range": `bytes ${offset}-${total - 1}/${total}` };
      // A copy fills its buffer, so an HTTP client that takes only an `ArrayBuffer` can send that.
      const body = file instanceof Uint8Array ? new Uint8Array(file.subarray(offset)) : file.slice(offset);
      const put = { method: "PUT", url, headers, body, signal: options.signal, onSent } as const;
      const response = await request(this.http, put, silenceMsMax(total - offset));
      if (!isSuccess(response)) throw toTransferError(response);
    }
    onSent(total - offset);
  }

  /** How many bytes of an upload the media store has; 0 if it does not say. */
  async #queryOffset({ url }: Target, signal: CancelSignal | undefined): Promise<number> {
    const response = await request(this.http, { method: "HEAD", url, signal }, OFFSET_TIMEOUT_MS).catch(
      () => undefined,
    );
    const header = Object.entries(response?.headers ?? {}).find(([name]) => name.toLowerCase() === "upload-offset");
    return Number(header?.[1]) || 0;
  }

  /** Leaves out `content-length`, which depends on the body and which browsers set. */
  #toTarget(signed: proto.SignedRequest | undefined, options: Options): Target {
    if (!signed) throw new SkeinError("transfer_failed", "the server's reply has no signed request");
    const headers = signed.headers.filter(({ name }) => name !== "content-length");
    return {
      url: (options.rewriteUrl ?? this.rewriteUrl)?.(signed.url) ?? signed.url,
      headers: Object.fromEntries(headers.map(({ name, value }) => [name, value])),
    };
  }
}

/** React Native's `Blob` does not count, because it cannot be read. */
export function isBlob(value: unknown): value is Blob {
  return typeof (value as Partial<Blob> | undefined)?.arrayBuffer === "function" && "size" in (value as Blob);
}

export const nameOf = (file: Content): string => ("name" in file ? String(file.name) : "");
export const typeOf = (file: Content): string => (file instanceof Uint8Array ? "" : file.type);

function checkOptions(options: Options): void {
  checkType(options, "object", "`options`");
  checkOptional(options, { onProgress: "function", rewriteUrl: "function", name: "string", type: "string" });
  checkOptional(options, { keepLocation: "boolean" });
  if (isSet(options.conversation)) checkBytes(options.conversation, "`conversation`");
  if (isSet(options.signal) && typeof options.signal.addEventListener !== "function") {
    throw wrongArgument("`signal`", "an AbortSignal", options.signal);
  }
}

async function hash(file: Content, signal: CancelSignal | undefined): Promise<Uint8Array> {
  const state = sha256.create();
  for (let offset = 0; offset < sizeOf(file); offset += HASH_STEP_BYTES) {
    if (offset > 0 && file instanceof Uint8Array) await sleep(0);
    throwIfAborted(signal);
    state.update(await readBytes(file, offset, offset + HASH_STEP_BYTES));
  }
  return state.digest();
}

async function retrying<T>(signal: CancelSignal | undefined, transfer: (attempt: number) => Promise<T>): Promise<T> {
  for (let attempt = 0; ; attempt++) {
    throwIfAborted(signal);
    try {
      return await transfer(attempt);
    } catch (cause) {
      throwIfAborted(signal);
      const error = toSkeinError(cause, "disconnected");
      if (!error.temporary || attempt + 1 === TRANSFER_ATTEMPTS_MAX) throw error;
      await sleep(Math.max(error.retryAfterMs, backoffMs(attempt + 1, Math.random())), signal);
    }
  }
}

/** Converts an error response: a refusal in JSON from a node, or any text from another media store. */
function toTransferError({ status, body }: HttpResponse): SkeinError {
  const text = decodeUtf8(body);
  try {
    const { error } = JSON.parse(text) as { error: { code: number; message: string; retry_after_ms: number } };
    return fromRefusal({ code: error.code, message: error.message, retryAfterMs: BigInt(error.retry_after_ms) });
  } catch {
    const message = `the media store answered ${status}: ${text.slice(0, ERROR_TEXT_CHARS_MAX)}`;
    return new SkeinError(status >= 500 ? "disconnected" : "transfer_failed", message);
  }
}
