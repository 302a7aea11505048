// Follows one open stream. Pushes are best effort, so the reader asks for the text so far when it starts, on each new
// connection, after a gap and after a silence.
//
// Invariants: at most one read is in flight. Nothing is reported after the end, and nothing is stored.

import { type ErrorCode, toSkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import { Alarm } from "../timing.js";
import { Assembler } from "./assembler.js";
import { type StreamSnapshot, toStreamState } from "./state.js";

/** A silence may mean that the last piece was lost, or that the user will not receive the record that ends the stream. */
export const SILENCE_MS = 10_000;
const RETRY_MS = 1000;
const INVISIBLE_CODES: ErrorCode[] = ["bad_range", "no_such_conversation", "not_member"];

export const REMOVED: StreamSnapshot = { state: "removed", text: "" };

export class StreamReader {
  readonly #assembler = new Assembler();
  readonly #alarm = new Alarm(() => void this.refresh());
  #isReading = false;
  #isStopped = false;

  constructor(
    /** Calls `message.stream_get`, unless there is no connection. */
    private readonly read: () => Promise<proto.StreamText> | undefined,
    private readonly report: (snapshot: StreamSnapshot) => void,
  ) {}

  pushed({ offset, text }: proto.StreamPiece): void {
    const hadGap = this.#assembler.hasGap;
    this.#add(offset, text);
    if (!this.#assembler.hasGap) this.#refreshAfter(SILENCE_MS);
    else if (!hadGap) void this.refresh();
  }

  async refresh(): Promise<void> {
    const reply = this.#isReading || this.#isStopped ? undefined : this.read();
    if (!reply) return;
    this.#isReading = true;
    try {
      this.#handleReply(await reply);
    } catch (cause) {
      const { code, temporary, retryAfterMs } = toSkeinError(cause, "disconnected");
      if (INVISIBLE_CODES.includes(code)) this.end(REMOVED);
      else this.#refreshAfter(temporary ? Math.max(RETRY_MS, retryAfterMs) : SILENCE_MS);
    } finally {
      this.#isReading = false;
    }
  }

  end(snapshot: StreamSnapshot): void {
    if (this.#isStopped) return;
    this.stop();
    this.report(snapshot);
  }

  stop(): void {
    this.#isStopped = true;
    this.#alarm.set();
  }

  #handleReply(reply: proto.StreamText): void {
    const state = toStreamState(reply.state);
    if (state !== "open") return this.end({ state, text: reply.text });
    this.#add(0, reply.text);
    this.#refreshAfter(this.#assembler.hasGap ? RETRY_MS : SILENCE_MS);
  }

  #add(offset: number, text: string): void {
    if (!this.#isStopped && this.#assembler.add(offset, text))
      this.report({ state: "open", text: this.#assembler.text });
  }

  #refreshAfter(delayMs: number): void {
    if (!this.#isStopped) this.#alarm.set(delayMs);
  }
}
