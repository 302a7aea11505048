// Follows one call until it is over, as "Ringing" and "Signals" in docs/protocol/calls.md describe.
//
// Invariants: the status only rises. At most one background request is under way. A device that has left sends no
// keep-alive, so the server ends the call even if it never hears the hang-up.

import { checkOptional, checkType } from "../arguments.js";
import { SkeinError, toSkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import type { Operation, Reply, Request } from "../operations.js";
import { Emitter } from "../session/events.js";
import { Alarm, backoffMs, monotonicMs } from "../timing.js";
import { type Call, type CallEvents, type CallState, type CallStatus, STATUSES, isOpen, toStatus } from "./call.js";
import { Signals } from "./signals.js";

/** The server repeats a ring every two seconds, so this much silence means that a push was lost. */
const RING_SILENCE_MS = 5000;
/** Guards against a reply without `keep_alive_ms`. */
const KEEP_ALIVE_MS_MIN = 100;
/** Short, because two people are waiting. */
const BACKOFF_MS_MAX = 2000;

interface Requester {
  call<O extends Operation>(operation: O, request: Request<O>): Promise<Reply<O>>;
}

/** Its own `call` waits for a connection and repeats a request. That of its connection does neither. */
export interface CallLink extends Requester {
  readonly connection: Requester | undefined;
}

/** The session as a party to calls. */
export interface Device {
  link: CallLink;
  user: bigint;
  endpoint: bigint;
}

export class FollowedCall implements Call {
  readonly conversation: Uint8Array;
  readonly seqId: bigint;
  readonly caller: bigint;
  readonly isIncoming: boolean;
  readonly video: boolean;

  readonly #signalListeners = new Set<(value: never) => void>();
  readonly #events = new Emitter<CallEvents>({ change: new Set(), signal: this.#signalListeners });
  readonly #signals = new Signals();
  readonly #alarm = new Alarm(() => this.#advance());
  #state: CallState | undefined;
  #status: CallStatus = "ringing";
  #lengthMs = 0;
  #role: "none" | "answering" | "here" | "left" = "none";
  #answering: Promise<void> | undefined;
  /** A hang-up that the server has yet to hear. */
  #unsentEnd: { force: boolean } | undefined;
  #ringEndsMs = Infinity;
  #keepAliveMs = RING_SILENCE_MS;
  /** When the server last gave the state. */
  #heardMs = monotonicMs();
  /** When the next keep-alive is due or, on a device that takes no part, the next `call.get`. */
  #checkMs = Infinity;
  #wasRefused = false;
  #failures = 0;
  #retryMs = -Infinity;
  #isRequesting = false;

  /** Follow it with `pushed`, `replied` or `started`, for the same `call`. */
  constructor(
    private readonly device: Device,
    call: proto.Call,
    private readonly changed: () => void,
  ) {
    ({ conversation: this.conversation, seqId: this.seqId, caller: this.caller, video: this.video } = call);
    this.isIncoming = call.caller !== device.user;
  }

  get state(): CallState {
    return this.#state ?? this.#describe();
  }

  on<E extends keyof CallEvents>(event: E, listener: (value: CallEvents[E]) => void): () => void {
    return this.#events.on(event, listener);
  }

  answer(): Promise<void> {
    return (this.#answering ??= this.#answer().finally(() => (this.#answering = undefined)));
  }

  async end(options: { force?: boolean | undefined } = {}): Promise<void> {
    checkType(options, "object", "`options`");
    checkOptional(options, { force: "boolean" });
    if (!isOpen(this.#status)) return;
    const force = options.force ?? false;
    const ending = this.device.link.call("call.end", { ...this.#ref, force });
    this.#role = "left";
    this.#advance();
    try {
      this.replied(await ending);
    } catch (cause) {
      const error = toSkeinError(cause, "disconnected");
      if (error.temporary) this.#unsentEnd = { force };
      this.check();
      // A call whose message was removed is over already.
      if (error.code !== "bad_range") throw error;
    }
  }

  signal(data: string): void {
    checkType(data, "string", "the signal");
    if (!this.state.isHere) throw new SkeinError("not_allowed", "this device takes no part in the call");
    this.#signals.add(data);
    this.#advance();
  }

  access(): Promise<proto.CallAccess> {
    return this.device.link.call("call.access", { conversation: this.conversation });
  }

  /** Takes the reply to this device's `call.start`. */
  started(call: proto.Call): void {
    this.#role = "here";
    this.replied(call);
  }

  pushed(call: proto.Call): void {
    const nowMs = monotonicMs();
    const status = toStatus(call.state);
    if (status === "ringing") this.#ringEndsMs = Math.min(this.#ringEndsMs, nowMs + Number(call.ringMs));
    if (status === this.#status) this.#heardMs = nowMs;
    if (isOpen(status)) this.#keepAliveMs = Math.max(Number(call.keepAliveMs), KEEP_ALIVE_MS_MIN);
    this.#checkMs = Math.min(this.#checkMs, nowMs + this.#keepAliveMs);
    this.#raise(status, Number(call.lengthMs));
    this.#advance();
  }

  /** Unlike a push, a reply says whether the server counts this device as one of the two. */
  replied(call: proto.Call): void {
    // A start or an answer took effect although it failed for the app, or overtook the hang-up.
    if (call.isHere && (this.#role === "none" || this.#role === "left")) this.#leave();
    this.#heardMs = monotonicMs();
    this.pushed(call);
  }

  signalled({ number, received, data }: proto.CallSignal): void {
    if (!this.state.isHere) return;
    // Only an answered call has signals, so the push of the answer was lost or is late.
    if (number > 0) this.#raise("answered");
    this.#publish();
    this.#signals.confirm(received);
    if (this.#signalListeners.size > 0 && this.#signals.take(number)) this.#events.emit("signal", data);
    this.#advance();
  }

  /** Asks for the state at once, as after a reconnect. */
  check(): void {
    this.#checkMs = this.#retryMs = -Infinity;
    this.#advance();
  }

  /** Stops following the call. Returns the hang-up, if one is needed and there is a connection for it. */
  stop(): Promise<unknown> | undefined {
    const mustEnd = this.state.isHere || this.#role === "answering" || this.#unsentEnd !== undefined;
    const ending = mustEnd ? this.device.link.connection?.call("call.end", this.#ref) : undefined;
    this.#giveUp();
    this.#advance();
    return ending?.catch(() => undefined);
  }

  get #ref() {
    return { conversation: this.conversation, seqId: this.seqId, endpoint: this.device.endpoint };
  }

  async #answer(): Promise<void> {
    if (this.isIncoming && this.state.isHere) return;
    if (!this.isIncoming || this.#role !== "none" || this.#status !== "ringing") throw notRinging();
    this.#role = "answering";
    const answering = this.device.link.call("call.answer", this.#ref);
    this.#advance();
    try {
      const call = await answering;
      this.#finishAnswering(call.isHere ? "here" : "none");
      this.replied(call);
    } catch (error) {
      this.#finishAnswering("none");
      this.check();
      throw error;
    }
    if (!this.state.isHere) throw notRinging();
  }

  /** The app may have hung up meanwhile. */
  #finishAnswering(role: "here" | "none"): void {
    if (this.#role === "answering") this.#role = role;
  }

  #leave(): void {
    this.#role = "left";
    this.#unsentEnd ??= { force: false };
  }

  #raise(status: CallStatus, lengthMs = 0): void {
    if (!isOpen(this.#status) || STATUSES.indexOf(status) <= STATUSES.indexOf(this.#status)) return;
    this.#status = status;
    this.#lengthMs = lengthMs;
  }

  /** Ends a call of which the server will say no more. */
  #giveUp(): void {
    this.#raise(this.#status === "ringing" ? "missed" : "ended");
  }

  /** Reports a change, makes the request that is due, and sets the alarm for whatever comes next. */
  #advance(): void {
    this.#publish();
    if (!isOpen(this.#status)) return this.#alarm.set();
    const { connection } = this.device.link;
    const nowMs = monotonicMs();
    if (connection && !this.#isRequesting && this.#requestDueMs <= nowMs) void this.#request(connection);
    const requestMs = connection && !this.#isRequesting ? this.#requestDueMs : Infinity;
    const dueMs = Math.min(requestMs, this.state.isRinging ? this.#ringEndsMs : Infinity);
    this.#alarm.set(dueMs === Infinity ? undefined : dueMs - nowMs);
  }

  get #requestDueMs(): number {
    if (this.#unsentEnd || this.#wasRefused) return this.#retryMs;
    const signalMs = this.#role === "here" ? this.#signals.dueMs : Infinity;
    const urgentMs = this.#status === "ringing" ? this.#heardMs + RING_SILENCE_MS : signalMs;
    return Math.max(Math.min(urgentMs, this.#checkMs), this.#retryMs);
  }

  async #request(connection: Requester): Promise<void> {
    this.#isRequesting = true;
    this.#checkMs = monotonicMs() + this.#keepAliveMs;
    try {
      if (this.#unsentEnd) await this.#sendEnd(connection, this.#unsentEnd.force);
      else if (this.#role === "here" && !this.#wasRefused) await this.#sendSignal(connection);
      else await this.#read(connection);
    } catch (cause) {
      const error = toSkeinError(cause, "disconnected");
      const delayMs = Math.max(error.retryAfterMs, backoffMs(this.#failures++, Math.random(), BACKOFF_MS_MAX));
      this.#checkMs = this.#retryMs = monotonicMs() + delayMs;
      this.#signals.rewind();
      if (!error.temporary) this.#handleRefusal();
    }
    this.#isRequesting = false;
    this.#advance();
  }

  /** After a refusal, `call.get` tells what has become of the call. If that is refused too, the call is gone. */
  #handleRefusal(): void {
    if (this.#wasRefused) this.#giveUp();
    this.#wasRefused = true;
    this.#unsentEnd = undefined;
  }

  async #sendEnd(connection: Requester, force: boolean): Promise<void> {
    const call = await connection.call("call.end", { ...this.#ref, force });
    this.#unsentEnd = undefined;
    this.pushed(call);
  }

  async #sendSignal(connection: Requester): Promise<void> {
    const signal = this.#status === "answered" ? this.#signals.next(monotonicMs()) : {};
    const call = await connection.call("call.signal", { ...this.#ref, ...signal });
    this.#failures = 0;
    this.#handleReply(call, true);
  }

  async #read(connection: Requester): Promise<void> {
    const wasHere = this.#role === "here";
    const call = await connection.call("call.get", this.#ref);
    this.#wasRefused = false;
    if (!wasHere) this.#failures = 0;
    this.#handleReply(call, wasHere);
  }

  #handleReply(call: proto.Call, wasHere: boolean): void {
    // A restored server may have lost the answer.
    if (wasHere && !call.isHere) this.#role = "left";
    this.replied(call);
  }

  #describe(): CallState {
    const status = this.#status;
    const isWaiting = this.#role === "none" || this.#role === "here";
    return {
      status,
      isRinging: status === "ringing" && isWaiting && monotonicMs() < this.#ringEndsMs,
      isHere: isOpen(status) && this.#role === "here",
      lengthMs: this.#lengthMs,
    };
  }

  #publish(): void {
    const [old, state] = [this.#state, this.#describe()];
    if (old?.status === state.status && old.isRinging === state.isRinging && old.isHere === state.isHere) return;
    this.#state = state;
    this.#events.emit("change", state);
    this.changed();
  }
}

function notRinging(): SkeinError {
  return new SkeinError("not_allowed", "the call is not ringing for this device");
}
