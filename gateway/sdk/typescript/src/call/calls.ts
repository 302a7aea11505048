// The calls of one session. Each tab has its own session, and so is a device of its own to a call.
//
// Invariants: a call has one object while it is open, and a late push does not bring it back. While this session starts
// a call, it reports none in that conversation, so a call that crosses its own never rings here.

import { checkConversation, checkOptional, checkType } from "../arguments.js";
import { SkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import type { RandomBytes } from "../platform/platform.js";
import { type Call, type CallOptions, type Calls, isOpen } from "./call.js";
import { type Device, FollowedCall } from "./followed.js";

/** A push is late by seconds at most, and a user can start 20 calls a minute. */
const FINISHED_MAX = 256;

export interface CallsListener {
  /** Rejects if the server has no calls. */
  checkSupport(): Promise<void>;
  changed(call: Call): void;
}

export class SessionCalls implements Calls {
  readonly #open = new Map<string, FollowedCall>();
  readonly #finished = new Set<string>();
  /** The pushes that wait for the end of a start, by conversation. */
  readonly #starting = new Map<string, proto.Call[]>();
  #history = "";
  #isStopped = false;

  constructor(
    private readonly device: Device,
    private readonly listener: CallsListener,
  ) {}

  async start(conversation: Uint8Array, options: CallOptions = {}): Promise<Call> {
    checkConversation(conversation);
    checkType(options, "object", "`options`");
    checkOptional(options, { video: "boolean" });
    const key = toHex(conversation);
    if (this.#starting.has(key)) throw new SkeinError("not_allowed", "a call is already being started there");
    const held: proto.Call[] = [];
    this.#starting.set(key, held);
    try {
      return await this.#start(conversation, options.video ?? false);
    } finally {
      this.#starting.delete(key);
      for (const call of held) this.pushed(call);
    }
  }

  async find(conversation: Uint8Array): Promise<Call | undefined> {
    checkConversation(conversation);
    await this.listener.checkSupport();
    try {
      const reply = await this.device.link.call("call.get", { conversation, endpoint: this.device.endpoint });
      this.pushed(reply);
      return this.#open.get(identify(reply));
    } catch (error) {
      if (error instanceof SkeinError && error.code === "bad_range") return undefined;
      throw error;
    }
  }

  list(): Call[] {
    return [...this.#open.values()];
  }

  connected(history: Uint8Array): void {
    // A restored server gives new calls the numbers of lost ones.
    if (toHex(history) !== this.#history) this.#finished.clear();
    this.#history = toHex(history);
    for (const call of [...this.#open.values()]) call.check();
  }

  pushed(push: proto.Call): void {
    const key = identify(push);
    const known = this.#open.get(key);
    if (known) return known.pushed(push);
    if (this.#isStopped || this.#finished.has(key)) return;
    const held = this.#starting.get(toHex(push.conversation));
    if (held) return void held.push(push);
    const call = this.#follow(push);
    call.pushed(push);
    // It may come from a start of this session that seemed to fail.
    if (!call.isIncoming) call.check();
  }

  signalled(signal: proto.CallSignal): void {
    this.#open.get(identify(signal))?.signalled(signal);
  }

  /** Ends all calls for the app. Returns the hang-ups that are under way. */
  stop(): Promise<unknown>[] {
    this.#isStopped = true;
    return [...this.#open.values()].flatMap((call) => call.stop() ?? []);
  }

  async #start(conversation: Uint8Array, video: boolean): Promise<Call> {
    await this.listener.checkSupport();
    const { link, endpoint } = this.device;
    const reply = await link.call("call.start", { conversation, endpoint, video });
    if (this.#isStopped) throw new SkeinError("closed", "the session is closed");
    const call = this.#open.get(identify(reply)) ?? this.#follow(reply);
    if (!call.isIncoming) {
      call.started(reply);
      return call;
    }
    const answering = call.answer();
    call.pushed(reply);
    await answering;
    return call;
  }

  #follow(first: proto.Call): FollowedCall {
    const key = identify(first);
    const call = new FollowedCall(this.device, first, () => {
      if (!isOpen(call.state.status)) this.#finish(key);
      this.listener.changed(call);
    });
    this.#open.set(key, call);
    return call;
  }

  #finish(key: string): void {
    this.#open.delete(key);
    const [oldest = key] = this.#finished.add(key);
    if (this.#finished.size > FINISHED_MAX) this.#finished.delete(oldest);
  }
}

/** One serves for all calls of a session. The lowest bit is set, because 0 is no endpoint. */
export function chooseEndpoint(randomBytes: RandomBytes): bigint {
  return BigInt(`0x${toHex(randomBytes(8))}`) | 1n;
}

export function findCallRefusal({ capabilities }: { capabilities: string[] }): SkeinError | undefined {
  if (capabilities.includes("calls")) return undefined;
  return new SkeinError("not_allowed", "this server does not support calls");
}

function identify({ conversation, seqId }: { conversation: Uint8Array; seqId: bigint }): string {
  return `${toHex(conversation)}/${seqId}`;
}
