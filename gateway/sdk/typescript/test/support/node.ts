// A real development node, for the tests of one file.

import { execFile } from "node:child_process";
import { once } from "node:events";
import type { AddressInfo, Server } from "node:net";
import { setTimeout as delay } from "node:timers/promises";
import { promisify } from "node:util";
import {
  MemoryStore,
  Session,
  type SessionEvents,
  type SessionOptions,
  type Store,
  type proto,
  register,
} from "skein-client";
import { NodeProcess } from "./launcher.js";

export const PASSWORD = "a test password";
const BINARY = process.env.SKEIN ?? "skein";

export class TestNode extends NodeProcess {
  readonly #sessions: Session[] = [];
  #users = 0;

  static async create(...settings: string[]): Promise<TestNode> {
    const node = new TestNode(BINARY, ["log.level=error", ...settings]);
    await node.start();
    return node;
  }

  async close(): Promise<void> {
    await Promise.all(this.#sessions.map((session) => session.close()));
    await this.remove();
  }

  register(): Promise<proto.Tokens> {
    return register(this.url, { name: `user-${++this.#users}`, password: PASSWORD });
  }

  /** Creates the key of a backend. Each scope can have one. */
  async createServiceKey(scope: string): Promise<string> {
    const command = ["service-key", "create", scope, "--scope", scope, "--data-dir", this.directory];
    return (await promisify(execFile)(BINARY, command)).stdout.trim();
  }

  /** Runs an operation over HTTP. */
  async post<T>(operation: string, body: object, token: string): Promise<T> {
    const init = { method: "POST", headers: { authorization: `Bearer ${token}` }, body: JSON.stringify(body) };
    const response = await fetch(`${this.url}/v1/${operation}`, init);
    if (!response.ok) throw new Error(`${operation}: ${await response.text()}`);
    return (await response.json()) as T;
  }

  /** Opens a session that `close` closes. */
  async open(options: Partial<SessionOptions>): Promise<Session> {
    const session = await Session.open({ url: this.url, store: new MemoryStore(), ...options });
    this.#sessions.push(session);
    return session;
  }

  /** Opens a session, by default of a new user, and waits until it has caught up. */
  async connect(options: Partial<SessionOptions> = {}): Promise<Session> {
    const session = await this.open({ ...options, tokens: options.tokens ?? (await this.register()) });
    await next(session, "status", ({ state }) => state === "online");
    return session;
  }

  /** Connects two new users, and opens their conversation. */
  async connectPair(aliceOptions: Partial<SessionOptions> = {}) {
    const [alice, bob] = await Promise.all([this.connect(aliceOptions), this.connect()]);
    const { conversation } = await alice.call("conversation.open", { user: bob.user.id });
    return { alice, bob, conversation };
  }
}

/** Makes two users friends, who see each other's receipts and typing before they have written. */
export async function befriend(one: Session, other: Session): Promise<void> {
  await one.call("friend.request", { user: other.user.id });
  await other.call("friend.accept", { user: one.user.id });
}

/** Resolves with the next event that matches. */
export function next<E extends keyof SessionEvents>(
  session: Session,
  event: E,
  matches: (value: SessionEvents[E]) => boolean = () => true,
): Promise<SessionEvents[E]> {
  return new Promise((resolve) => {
    const stopListening = session.on(event, (value) => {
      if (!matches(value)) return;
      stopListening();
      resolve(value);
    });
  });
}

export const hasState = (wanted: string) => (status: { state: string }) => status.state === wanted;

/** All values of a store, joined. */
export async function storedBytes(store: Store): Promise<Buffer> {
  const entries = await store.transaction("readonly", (reader) => reader.scan({ from: "", to: "\uffff" }));
  return Buffer.concat(entries.map(([, value]) => value));
}

export async function holdsText(store: Store, text: string): Promise<boolean> {
  return (await storedBytes(store)).includes(text);
}

/** Polls a condition that no event announces. */
export async function eventually(holds: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = performance.now() + 30_000;
  while (!(await holds())) {
    if (performance.now() > deadline) throw new Error(`timed out waiting for ${holds.toString()}`);
    await delay(25);
  }
}

/** Listens on a free loopback port, and returns the port. */
export async function listen(server: Server): Promise<number> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return (server.address() as AddressInfo).port;
}
