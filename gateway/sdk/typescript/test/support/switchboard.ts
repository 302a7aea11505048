// A model of the server's side of one call, as docs/protocol/calls.md describes it, with a seeded network and a
// simulated clock.

import assert from "node:assert/strict";
import type { TestContext } from "node:test";
import { setImmediate } from "node:timers/promises";
import { SessionCalls } from "#internal/call/calls.js";
import type { CallLink } from "#internal/call/followed.js";
import { type CallStatus, SkeinError, create, proto } from "skein-client";

export const [ALICE, BOB] = [1n, 2n];
export const CHAT = new Uint8Array(16).fill(7);
export const RING_MS = 60_000;
export const KEEP_ALIVE_MS = 20_000;

const [RINGING, ANSWERED, MISSED, DECLINED, ENDED] = [1, 2, 3, 4, 5];
const STEP_MS = 20;
const WAIT_MS_MAX = 600_000;
const REQUEST_TIMEOUT_MS = 10_000;

/** The fields of all requests. */
type Fields = Partial<Pick<proto.CallSignal, "seqId" | "number" | "received" | "data"> & { force: boolean }>;

/** One session, and what it has done. */
export interface Terminal {
  calls: SessionCalls;
  user: bigint;
  isOnline: boolean;
  requests: string[];
  statuses: CallStatus[];
  hasRung: boolean;
}

export class Switchboard {
  readonly #terminals: Terminal[] = [];
  #call: { state: number; caller: Terminal; callee?: Terminal; startMs: number } | undefined;
  #nowMs = 0;

  /** `loss` is the chance that a push is lost, that it is repeated, that it is late, and that a reply is lost. */
  constructor(
    private readonly context: TestContext,
    private seed: number,
    private readonly loss: number,
  ) {
    context.mock.timers.enable({ apis: ["setTimeout"] });
    // A mocked method would record each of its many calls.
    const [now, random] = [performance.now.bind(performance), Math.random.bind(Math)];
    performance.now = () => this.#nowMs;
    Math.random = () => this.#random();
    context.after(() => {
      performance.now = now;
      Math.random = random;
    });
  }

  connect(user: bigint): Terminal {
    const once = (operation: string, fields: Fields) => this.#request(terminal, operation, fields);
    const link = {
      call: (operation: string, fields: Fields) => this.#repeat(() => once(operation, fields)),
      get connection() {
        return terminal.isOnline ? { call: once } : undefined;
      },
    };
    const device = { link: link as CallLink, user, endpoint: BigInt(this.#terminals.length + 1) };
    const calls = new SessionCalls(device, {
      checkSupport: () => Promise.resolve(),
      changed: ({ state, isIncoming }) => {
        terminal.statuses.push(state.status);
        terminal.hasRung ||= isIncoming && state.isRinging;
      },
    });
    const terminal: Terminal = { calls, user, isOnline: true, requests: [], statuses: [], hasRung: false };
    this.#terminals.push(terminal);
    return terminal;
  }

  setOnline(terminal: Terminal, isOnline: boolean): void {
    terminal.isOnline = isOnline;
    if (isOnline) terminal.calls.connected(new Uint8Array());
  }

  /** Forgets the call without a push. */
  remove(): void {
    this.#call = undefined;
  }

  async until(isDone: () => boolean): Promise<void> {
    for (const startMs = this.#nowMs; !isDone(); await setImmediate()) {
      assert.ok(this.#nowMs - startMs < WAIT_MS_MAX, `this never became true: ${isDone.toString()}`);
      this.#nowMs += STEP_MS;
      this.context.mock.timers.tick(STEP_MS);
      if (this.#call?.state !== RINGING || this.#nowMs % 2000 !== 0) continue;
      this.#announce(this.#nowMs < this.#call.startMs + RING_MS ? RINGING : MISSED);
    }
  }

  pass(delayMs: number): Promise<void> {
    const endMs = this.#nowMs + delayMs;
    return this.until(() => this.#nowMs >= endMs);
  }

  async settle<T>(result: Promise<T>): Promise<T> {
    let isSettled = false;
    void Promise.allSettled([result]).then(() => (isSettled = true));
    await this.until(() => isSettled);
    return result;
  }

  async #repeat(request: () => Promise<object>): Promise<object> {
    for (const deadlineMs = this.#nowMs + REQUEST_TIMEOUT_MS; ; await this.#travel()) {
      try {
        return await request();
      } catch (error) {
        if (!(error as SkeinError).temporary || this.#nowMs >= deadlineMs) throw error;
      }
    }
  }

  async #request(from: Terminal, operation: string, fields: Fields): Promise<object> {
    if (!from.isOnline) throw new SkeinError("disconnected", "there is no connection");
    from.requests.push(operation);
    await this.#travel();
    this.#handle(from, operation, fields);
    const reply = operation === "call.access" ? this.#grantAccess() : this.#describe(from);
    await this.#travel();
    if (this.#isLost(from)) throw new SkeinError("disconnected", "the reply was lost");
    return reply;
  }

  #handle(from: Terminal, operation: string, fields: Fields): void {
    if (operation === "call.start" && !this.#call) {
      this.#call = { state: RINGING, caller: from, startMs: this.#nowMs };
      return this.#announce(RINGING);
    }
    const call = this.#call;
    if (!call || (operation === "call.get" && !fields.seqId && call.state > ANSWERED)) throw refusal("bad_range");
    const isParty = from === call.caller || from === call.callee;
    if (operation === "call.answer" && !isParty) {
      if (call.state !== RINGING) throw refusal("not_allowed");
      call.callee = from;
      this.#announce(ANSWERED);
    } else if (operation === "call.signal") {
      if (!isParty || (fields.data && call.state === RINGING)) throw refusal("not_allowed");
      const signal = create(proto.CallSignalSchema, { ...fields, conversation: CHAT, endpoint: 0n });
      const to = from === call.caller ? call.callee : call.caller;
      if (to) this.#push(to, () => to.calls.signalled(signal));
    } else if (operation === "call.end" && call.state === RINGING) {
      this.#announce(from.user === call.caller.user ? MISSED : DECLINED);
    } else if (operation === "call.end" && call.state === ANSWERED) {
      if (!isParty && !fields.force) throw refusal("not_allowed");
      this.#announce(ENDED);
    }
  }

  #describe(asker?: Terminal): proto.Call {
    assert.ok(this.#call);
    const { state, caller, callee, startMs } = this.#call;
    return create(proto.CallSchema, {
      conversation: CHAT,
      seqId: 1n,
      caller: caller.user,
      state,
      ringMs: BigInt(Math.max(startMs + RING_MS - this.#nowMs, 0)),
      keepAliveMs: BigInt(KEEP_ALIVE_MS),
      isHere: state <= ANSWERED && asker !== undefined && (asker === caller || asker === callee),
    });
  }

  #grantAccess(): proto.CallAccess {
    return create(proto.CallAccessSchema, { iceServers: [{ credential: `until ${this.#nowMs}` }], relayOnly: true });
  }

  #announce(state: number): void {
    if (this.#call) this.#call.state = state;
    const call = this.#describe();
    for (const terminal of this.#terminals) this.#push(terminal, () => terminal.calls.pushed(call));
  }

  #push(to: Terminal, deliver: () => void): void {
    for (let copies = this.#random() < this.loss ? 2 : 1; copies > 0; copies--) {
      const delayMs = this.#random() < this.loss ? this.#random() * 3000 : STEP_MS;
      setTimeout(() => this.#isLost(to) || deliver(), delayMs);
    }
  }

  #isLost(to: Terminal): boolean {
    return !to.isOnline || this.#random() < this.loss;
  }

  #travel(): Promise<void> {
    return new Promise((resolve) => setTimeout(resolve, this.#random() * 2 * STEP_MS));
  }

  /** The generator of Numerical Recipes. */
  #random(): number {
    this.seed = (Math.imul(this.seed, 1_664_525) + 1_013_904_223) >>> 0;
    return this.seed / 2 ** 32;
  }
}

function refusal(code: "bad_range" | "not_allowed"): SkeinError {
  return new SkeinError(code, code);
}
