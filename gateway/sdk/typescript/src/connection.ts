// One WebSocket, with pipelined requests.
//
// Invariants: every request settles exactly once. No push is handled after the connection has closed.
//
// A late reply alone does not close the connection, because on a slow link it waits behind other data. The connection
// closes if nothing at all arrives while a request waits, or if the server answers a request that was sent more than a
// timeout after one that still waits. Heartbeats are such requests.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { SkeinError, fromRefusal, toSkeinError } from "./error.js";
import { Flags, type Frame, FrameReader, encodeFrame } from "./frame.js";
import { ErrorSchema } from "./generated/client_pb.js";
import { operations } from "./generated/tables.js";
import { type Operation, type Push, type Reply, type Request, decodePush } from "./operations.js";
import type { OpenSocket, Socket } from "./platform/platform.js";
import { Alarm, monotonicMs } from "./timing.js";

export const DEFAULT_TIMEOUT_MS = 10_000;
const REQUESTS_MAX = 4096;
/** On a slow link, a request of this size may take much of a timeout to leave. */
const LARGE_REQUEST_BYTES = 8 << 10;

interface Waiter {
  resolve(body: Uint8Array): void;
  reject(error: SkeinError): void;
  sentAtMs: number;
  bytes: number;
}

export class Connection {
  /** Resolves with the reason once the connection has closed. */
  readonly closed: Promise<SkeinError>;
  /** The server's frame limit. A larger request is refused here, because the server would close the connection. */
  frameBytesMax = 16 << 10;
  /** The server's limit `text_bytes`. */
  textBytesMax = Infinity;
  /** The capabilities that the server has confirmed in `hello`. */
  capabilities: string[] = [];
  onPush: (push: Push) => void = () => undefined;
  /** How long nothing may arrive on the open socket while a request waits. */
  silenceMsMax: number;
  /** Whether the connection closed in a silence that may have been one large message or request on a slow link. */
  mayHaveBeenSlow = false;

  /** Takes over the calls that concern encrypted conversations. It returns `undefined` for any other. */
  intercept: (operation: Operation, request: unknown) => Promise<unknown> | undefined = () => undefined;

  readonly #socket: Socket | undefined;
  readonly #watchdog = new Alarm(() => this.#checkSilence());
  readonly #reader = new FrameReader();
  readonly #waiters = new Map<number, Waiter>();
  /** The frames that wait for the socket to open; undefined once it has opened. */
  #unsent: Uint8Array<ArrayBuffer>[] | undefined = [];
  /** When bytes last arrived or, if later, when a request began to wait with no other waiting. */
  #silentSinceMs = 0;
  #reportsProgress = false;
  #lastRequestId = 0;
  #closeReason: SkeinError | undefined;
  #resolveClosed!: (reason: SkeinError) => void;

  /** Starts to connect. Requests can be made at once. */
  constructor(
    readonly url: string,
    openSocket: OpenSocket,
    readonly timeoutMs: number,
  ) {
    this.closed = new Promise((resolve) => (this.#resolveClosed = resolve));
    this.silenceMsMax = timeoutMs;
    this.#socket = openSocket(url, {
      opened: () => this.#sendUnsent(),
      received: (bytes) => this.#receive(new Uint8Array(bytes)),
      progressed: () => {
        this.#reportsProgress = true;
        this.#silentSinceMs = monotonicMs();
      },
      closed: (reason) => this.#lose(reason),
    });
  }

  get isClosed(): boolean {
    return this.#closeReason !== undefined;
  }

  /** Sends a request before it returns. `disconnected` means that the outcome is unknown. */
  call<O extends Operation>(operation: O, request: Request<O>): Promise<Reply<O>> {
    return (this.intercept(operation, request) as Promise<Reply<O>> | undefined) ?? this.callAsIs(operation, request);
  }

  /** Like `call`, without encrypting or decrypting anything. */
  async callAsIs<O extends Operation>(operation: O, request: Request<O>): Promise<Reply<O>> {
    const row = operations[operation];
    const body = await this.#exchange(row.number, toBinary(row.request, create(row.request, request as never)));
    return fromBinary(row.reply, body) as Reply<O>;
  }

  /** Like `callAsIs`, with both bodies encoded. */
  async callEncoded(operation: Operation, body: Uint8Array): Promise<Uint8Array> {
    return this.#exchange(operations[operation].number, body);
  }

  close(reason = new SkeinError("closed", "the client closed the connection")): void {
    if (this.#closeReason) return;
    this.#closeReason = reason;
    this.#watchdog.set();
    for (const waiter of this.#waiters.values()) waiter.reject(unknownOutcome(reason));
    this.#waiters.clear();
    this.#resolveClosed(reason);
    try {
      this.#socket?.close();
    } catch {
      // Some runtimes refuse to close a socket that has failed.
    }
  }

  #exchange(operation: number, body: Uint8Array): Promise<Uint8Array> {
    if (this.#closeReason) throw unknownOutcome(this.#closeReason);
    if (this.#waiters.size >= REQUESTS_MAX) {
      throw new SkeinError("queue_full", `${REQUESTS_MAX} requests are already waiting for a reply`);
    }
    const requestId = (this.#lastRequestId = (this.#lastRequestId % 0xffff_ffff) + 1);
    const frame = encodeFrame({ flags: 0, operation, requestId, body });
    if (frame.length > this.frameBytesMax) {
      throw new SkeinError("too_long", `the request is ${frame.length} bytes, and the limit is ${this.frameBytesMax}`);
    }
    return new Promise((resolve, reject) => {
      const sentAtMs = monotonicMs();
      if (this.#waiters.size === 0) {
        this.#silentSinceMs = sentAtMs;
        this.#watchdog.set(this.timeoutMs);
      }
      this.#waiters.set(requestId, { resolve, reject, sentAtMs, bytes: frame.length });
      if (this.#unsent) this.#unsent.push(frame);
      else this.#send(frame);
    });
  }

  #sendUnsent(): void {
    const frames = this.#unsent ?? [];
    this.#unsent = undefined;
    this.#silentSinceMs = monotonicMs();
    for (const frame of frames) this.#send(frame);
  }

  #send(frame: Uint8Array<ArrayBuffer>): void {
    try {
      if (!this.#closeReason) this.#socket?.send(frame.buffer);
    } catch (error) {
      this.#lose(toSkeinError(error, "disconnected").message);
    }
  }

  #checkSilence(): void {
    const limitMs = this.#unsent ? this.timeoutMs : this.silenceMsMax;
    const leftMs = this.#silentSinceMs + limitMs - monotonicMs();
    if (leftMs > 0) return this.#watchdog.set(leftMs);
    // No runtime reveals how much of a request has left the device.
    const hasLargeRequest = [...this.#waiters.values()].some(({ bytes }) => bytes >= LARGE_REQUEST_BYTES);
    this.mayHaveBeenSlow = !this.#unsent && (!this.#reportsProgress || hasLargeRequest);
    this.#lose(`no reply within ${limitMs} ms`);
  }

  #receive(chunk: Uint8Array): void {
    this.#silentSinceMs = monotonicMs();
    try {
      for (const frame of this.#reader.read(chunk)) {
        if (this.#closeReason) return;
        if (frame.flags & Flags.Push) this.#handlePush(frame);
        else this.#handleReply(frame);
      }
    } catch (error) {
      this.#lose(toSkeinError(error, "bad_frame").message);
    }
  }

  #handlePush(frame: Frame): void {
    const push = decodePush(frame.operation, frame.body);
    if (push?.name === "push.closing") this.close(fromRefusal(push.body));
    else if (push) this.onPush(push);
  }

  #handleReply({ flags, requestId, body }: Frame): void {
    const waiter = this.#waiters.get(requestId);
    if (!waiter) return;
    if (flags & Flags.Error) waiter.reject(fromRefusal(fromBinary(ErrorSchema, body)));
    else waiter.resolve(body);
    this.#waiters.delete(requestId);
    const [oldest] = this.#waiters.values();
    if (!oldest) this.#watchdog.set();
    else if (waiter.sentAtMs - oldest.sentAtMs > this.timeoutMs) this.#lose(`no reply within ${this.timeoutMs} ms`);
  }

  #lose(cause?: string): void {
    const event = this.#unsent ? `cannot connect to ${this.url}` : `the connection to ${this.url} ended`;
    this.close(new SkeinError("disconnected", cause ? `${event}: ${cause}` : event));
  }
}

/** The error for a request that a closing connection cut off. The server may have carried out the request. */
function unknownOutcome(reason: SkeinError): SkeinError {
  return reason.code === "disconnected" ? reason : new SkeinError("disconnected", reason.message, { cause: reason });
}
