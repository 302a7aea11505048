// Writes one stream.
//
// Invariants:
//
// - At most one request is in flight. Text that is appended meanwhile goes into the next piece.
// - The writer keeps the whole text, up to the server's limit, so it can send it again to a server that has lost it.
// - A piece never ends inside a character.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { checkType } from "../arguments.js";
import { SkeinError, toSkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import type { Operation, Reply, Request } from "../operations.js";
import { type CancelSignal, onAbort } from "../platform/cancel.js";
import { encodeUtf8 } from "../platform/utf8.js";
import { Serial } from "../serial.js";
import { Alarm, sleep } from "../timing.js";

/** The pause after a piece. Each one costs every reader a header, and counts in the writer's rate limit. */
const PIECE_INTERVAL_MS = 40;
const RETRY_MS = 1000;
/** Two keep-alives in a row can be lost before the server interrupts the stream. */
const KEEP_ALIVES_PER_TIMEOUT = 3;
const TRAILING_HIGH_SURROGATE = /[\ud800-\udbff]$/;

export interface StreamOptions {
  extras?: MessageInitShape<typeof proto.ExtrasSchema> | undefined;
}

/** A message that is being written. It stays open until `finish` or `abort` is called, or the session closes. */
export interface StreamWriter {
  readonly conversation: Uint8Array;
  readonly seqId: bigint;
  /**
   * Adds text, which is sent in the background. Throws if the stream is known to have ended. Also throws `too_long`,
   * which adds nothing and leaves the stream open.
   */
  append(text: string): void;
  /** Resolves once the server has the text so far. */
  flush(): Promise<void>;
  /**
   * Stores the appended text, or `replacement`, as the message's content. A message cannot be empty, so an empty text
   * aborts the stream. It can be called again after a failure.
   */
  finish(replacement?: string): Promise<void>;
  /** Ends the stream as interrupted, with the text so far. */
  abort(): Promise<void>;
}

interface Link {
  call<O extends Operation>(operation: O, request: Request<O>): Promise<Reply<O>>;
}

export class Writer implements StreamWriter {
  readonly #requests = new Serial();
  readonly #keepAlive = new Alarm(() => this.#sendInBackground());
  readonly #stopWatchingSession: (() => void) | undefined;
  #text = "";
  #textBytes = 0;
  /** The first half of a surrogate pair, which waits for the next `append`. */
  #halfCharacter = "";
  /** The length of the text that the server has, in UTF-16 and in UTF-8. */
  #sent = { units: 0, bytes: 0 };
  #isSendQueued = false;
  #stopReason: SkeinError | undefined;

  constructor(
    private readonly link: Link,
    readonly conversation: Uint8Array,
    readonly seqId: bigint,
    private readonly limits: { idleMs: number; textBytes: number },
    sessionClosed: CancelSignal,
  ) {
    this.#scheduleKeepAlive();
    this.#stopWatchingSession = onAbort(sessionClosed, () =>
      this.#stop(new SkeinError("closed", "the session is closed")),
    );
  }

  append(text: string): void {
    checkType(text, "string", "the text");
    if (this.#stopReason) throw this.#stopReason;
    const joined = this.#halfCharacter + text;
    const piece = joined.replace(TRAILING_HIGH_SURROGATE, "");
    const bytes = this.#textBytes + encodeUtf8(piece).length;
    this.#checkLength(bytes);
    this.#text += piece;
    this.#textBytes = bytes;
    this.#halfCharacter = joined.slice(piece.length);
    if (piece !== "") this.#sendInBackground();
  }

  async flush(): Promise<void> {
    if (this.#stopReason) throw this.#stopReason;
    await this.#requests.run(() => this.#send());
  }

  async finish(replacement?: string): Promise<void> {
    const text = replacement ?? this.#text;
    checkType(text, "string", "the text");
    this.#checkLength(encodeUtf8(text).length);
    if (text === "") return this.abort();
    this.#stop();
    await this.#requests.run(() => this.link.call("message.stream_finish", { ...this.#position, offset: 0, text }));
  }

  async abort(): Promise<void> {
    this.#stop();
    // The stream must end even if its last piece is refused.
    await this.#requests.run(() => this.#send()).catch(() => undefined);
    await this.#requests.run(() => this.link.call("message.stream_abort", this.#position));
  }

  get #position() {
    return { conversation: this.conversation, seqId: this.seqId };
  }

  #checkLength(bytes: number): void {
    if (bytes <= this.limits.textBytes) return;
    throw new SkeinError("too_long", `the text would be ${bytes} bytes, and the limit is ${this.limits.textBytes}`);
  }

  #sendInBackground(): void {
    if (this.#isSendQueued) return;
    this.#isSendQueued = true;
    const send = async () => {
      this.#isSendQueued = false;
      if (this.#stopReason) return;
      await this.#send();
      await sleep(PIECE_INTERVAL_MS);
    };
    // A temporary failure is retried, and the next `append` throws a permanent one.
    this.#requests.run(send).catch(() => undefined);
  }

  /** Sends the text that the server lacks. An empty piece keeps the stream alive. */
  async #send(): Promise<void> {
    const [from, to] = [this.#sent, { units: this.#text.length, bytes: this.#textBytes }];
    const piece = { ...this.#position, offset: from.bytes, text: this.#text.slice(from.units) };
    try {
      await this.link.call("message.stream_append", piece);
      this.#sent = to;
      this.#scheduleKeepAlive();
    } catch (cause) {
      const error = toSkeinError(cause, "disconnected");
      if (error.code === "bad_range" && from.bytes > 0) return this.#sendFromStart();
      if (error.temporary) this.#scheduleKeepAlive(Math.max(RETRY_MS, error.retryAfterMs));
      else this.#stop(error);
      throw error;
    }
  }

  #sendFromStart(): Promise<void> {
    this.#sent = { units: 0, bytes: 0 };
    return this.#send();
  }

  #scheduleKeepAlive(delayMs = this.limits.idleMs / KEEP_ALIVES_PER_TIMEOUT): void {
    if (!this.#stopReason) this.#keepAlive.set(delayMs);
  }

  #stop(reason = new SkeinError("closed", "the stream was finished or aborted")): void {
    this.#stopReason ??= reason;
    this.#keepAlive.set();
    this.#stopWatchingSession?.();
  }
}
