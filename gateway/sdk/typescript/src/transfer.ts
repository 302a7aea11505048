// Uploads and downloads of files over HTTP, with the requests that the server signs.

import { sha256 } from "@noble/hashes/sha2.js";
import { SkeinError, fromRefusal, toSkeinError } from "./error.js";
import type * as proto from "./generated/client_pb.js";
import { uuid7 } from "./ids.js";
import type { Operation, Reply, Request } from "./operations.js";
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
  /** Changes the URL that the server signed, for a client that reaches the media store under another host name. */
  rewriteUrl?: ((url: string) => string) | undefined;
}

export interface UploadOptions extends DownloadOptions {
  /** Default: the name of a `File`, except for an avatar, whose name every user could read. */
  name?: string | undefined;
}

interface Caller {
  now(): number;
  call<O extends Operation>(operation: O, request: Request<O>): Promise<Reply<O>>;
}

interface Put {
  url: string;
  headers: [string, string][];
  body: Blob;
  signal: AbortSignal | undefined;
  onSent(bytes: number): void;
}

const TRANSFER_ATTEMPTS_MAX = 6;
const OFFSET_TIMEOUT_MS = 10_000;
const ERROR_TEXT_CHARS_MAX = 200;

/** Uploads a file. An interrupted upload resumes where the media store can tell its offset, and restarts otherwise. */
export async function upload(caller: Caller, file: Blob, options: UploadOptions): Promise<bigint> {
  const { conversation, signal } = options;
  const name = options.name ?? (conversation && "name" in file ? String(file.name) : "");
  const hash = sha256.create();
  await readChunks(file.stream(), signal, (chunk) => hash.update(chunk));
  const declared = { conversation, name, type: file.type, size: BigInt(file.size), sha256: hash.digest() };
  const requestId = uuid7(caller.now());
  return retrying(signal, async (attempt) => {
    const { media, request } = await caller.call("media.create", { ...declared, requestId });
    const signed = toReachable(request, options);
    await putFrom(signed, file, attempt === 0 ? 0 : await queryOffset(signed), options);
    return media;
  });
}

async function retrying<T>(signal: AbortSignal | undefined, transfer: (attempt: number) => Promise<T>): Promise<T> {
  for (let attempt = 0; ; attempt++) {
    try {
      return await transfer(attempt);
    } catch (cause) {
      signal?.throwIfAborted();
      const error = toSkeinError(cause, "disconnected");
      if (!error.temporary || attempt + 1 === TRANSFER_ATTEMPTS_MAX) throw error;
      await sleep(Math.max(error.retryAfterMs, backoffMs(attempt + 1, Math.random())), signal);
      signal?.throwIfAborted();
    }
  }
}

/** Downloads a file. It starts again after a temporary failure, as when a balancer picks a node that is restarting. */
export async function download(caller: Caller, media: bigint, options: DownloadOptions): Promise<Blob> {
  const { conversation, signal, onProgress } = options;
  const { request, type, size } = await caller.call("media.get", { media, conversation });
  const signed = toReachable(request, options);
  return retrying(signal, async () => {
    const response = await fetch(signed.url, { headers: headersOf(signed), signal });
    if (!response.ok) throw toTransferError(response.status, await response.text());
    const chunks: Uint8Array<ArrayBuffer>[] = [];
    let loaded = 0;
    await readChunks(response.body ?? new Blob().stream(), signal, (chunk) => {
      chunks.push(chunk);
      loaded += chunk.length;
      onProgress?.({ loaded, total: Number(size) });
    });
    return new Blob(chunks, { type });
  });
}

async function putFrom(signed: proto.SignedRequest, file: Blob, offset: number, options: UploadOptions): Promise<void> {
  const total = file.size;
  const onSent = (bytes: number) => options.onProgress?.({ loaded: offset + bytes, total });
  if (offset === 0 || offset < total) {
    const headers = headersOf(signed);
    if (offset > 0) headers.push(["content-range", `bytes ${offset}-${total - 1}/${total}`]);
    const put = { url: signed.url, headers, body: file.slice(offset), signal: options.signal, onSent };
    const { status, text } = await ("XMLHttpRequest" in globalThis ? putWithXhr(put) : putWithFetch(put));
    if (status < 200 || status > 299) throw toTransferError(status, text);
  }
  onSent(total - offset);
}

/** In browsers, only `XMLHttpRequest` reports the progress of an upload. */
function putWithXhr(put: Put): Promise<{ status: number; text: string }> {
  return new Promise((resolve, reject) => {
    put.signal?.throwIfAborted();
    const request = new XMLHttpRequest();
    const abort = () => request.abort();
    put.signal?.addEventListener("abort", abort);
    request.open("PUT", put.url);
    for (const [name, value] of put.headers) request.setRequestHeader(name, value);
    request.upload.onprogress = (event) => put.onSent(event.loaded);
    request.onloadend = () => {
      put.signal?.removeEventListener("abort", abort);
      if (request.status === 0) reject(new SkeinError("disconnected", `cannot upload to ${new URL(put.url).origin}`));
      else resolve({ status: request.status, text: request.responseText });
    };
    request.send(put.body);
  });
}

async function putWithFetch(put: Put): Promise<{ status: number; text: string }> {
  let sent = 0;
  const counter = new TransformStream<Uint8Array, Uint8Array>({
    transform(chunk, controller) {
      controller.enqueue(chunk);
      put.onSent((sent += chunk.length));
    },
  });
  const headers: Put["headers"] = [...put.headers, ["content-length", String(put.body.size)]];
  const body = put.body.stream().pipeThrough(counter);
  const init = { method: "PUT", headers, body, signal: put.signal, duplex: "half" };
  const response = await fetch(put.url, init);
  return { status: response.status, text: await response.text() };
}

/** How many bytes of an upload the media store has; 0 if it does not say. */
async function queryOffset({ url }: proto.SignedRequest): Promise<number> {
  const response = await fetch(url, { method: "HEAD", signal: AbortSignal.timeout(OFFSET_TIMEOUT_MS) }).catch(() => {
    return undefined;
  });
  return Number(response?.headers.get("upload-offset")) || 0;
}

/** The headers of a signed request, without `content-length`, which depends on the body and which browsers set. */
function headersOf({ headers }: proto.SignedRequest): [string, string][] {
  return headers.filter(({ name }) => name !== "content-length").map(({ name, value }) => [name, value]);
}

function toReachable(request: proto.SignedRequest | undefined, options: DownloadOptions): proto.SignedRequest {
  if (!request) throw new SkeinError("transfer_failed", "the server's reply has no signed request");
  return { ...request, url: options.rewriteUrl?.(request.url) ?? request.url };
}

async function readChunks<T>(stream: ReadableStream<T>, signal: AbortSignal | undefined, use: (chunk: T) => void) {
  const reader = stream.getReader();
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    signal?.throwIfAborted();
    use(next.value);
  }
}

/** Converts an error response: a refusal in JSON from a node, or any text from another media store. */
function toTransferError(status: number, text: string): SkeinError {
  try {
    const { error } = JSON.parse(text) as { error: { code: number; message: string; retry_after_ms: number } };
    return fromRefusal({ code: error.code, message: error.message, retryAfterMs: BigInt(error.retry_after_ms) });
  } catch {
    const message = `the media store answered ${status}: ${text.slice(0, ERROR_TEXT_CHARS_MAX)}`;
    return new SkeinError(status >= 500 ? "disconnected" : "transfer_failed", message);
  }
}
