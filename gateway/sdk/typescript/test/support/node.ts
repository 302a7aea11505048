// A real development node, for the tests of one file.

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { type AddressInfo, type Server, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import {
  MemoryStore,
  Session,
  type SessionEvents,
  type SessionOptions,
  type Store,
  type proto,
  register,
} from "skein-client";

export class TestNode {
  readonly url: string;
  readonly #sessions: Session[] = [];
  #process: ChildProcess | undefined;
  #users = 0;

  private constructor(
    private readonly directory: string,
    readonly port: number,
    private readonly settings: string[],
  ) {
    this.url = `http://127.0.0.1:${port}`;
  }

  static async create(...settings: string[]): Promise<TestNode> {
    const node = new TestNode(await mkdtemp(join(tmpdir(), "skein-sdk-")), await freePort(), settings);
    await node.start();
    return node;
  }

  async start(): Promise<void> {
    const addresses = ["--listen", "127.0.0.1:0", "--http", `127.0.0.1:${this.port}`];
    const settings = ["log.level=error", ...this.settings].flatMap((setting) => ["--set", setting]);
    const command = ["server", "--dev", "--data-dir", this.directory, ...addresses, ...settings];
    // At its usual idle priority, password hashing would starve beside a browser.
    const env = { ...process.env, TEST_SKEIN_NORMAL_PRIORITY: "1" };
    const child = (this.#process = spawn(process.env.SKEIN ?? "skein", command, { stdio: "ignore", env }));
    await once(child, "spawn");
    await eventually(async () => {
      if (child.exitCode !== null) throw new Error(`\`skein ${command.join(" ")}\` exited with ${child.exitCode}`);
      return fetch(`${this.url}/readyz`).then(
        (response) => response.ok,
        () => false,
      );
    });
  }

  async kill(): Promise<void> {
    if (this.#process?.kill("SIGKILL")) await once(this.#process, "exit");
  }

  async close(): Promise<void> {
    await Promise.all(this.#sessions.map((session) => session.close()));
    await this.kill();
    await rm(this.directory, { recursive: true });
  }

  register(): Promise<proto.Tokens> {
    return register(this.url, { name: `user-${++this.#users}`, password: "a test password" });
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

async function freePort(): Promise<number> {
  const server = createServer();
  const port = await listen(server);
  await once(server.close(), "close");
  return port;
}
