// Keeps a session or a guest connected: it signs in, sends heartbeats, renews the token, and reconnects with jitter.
//
// Invariants: there is at most one connection at a time. The listener hears `connected` before any push of a
// connection, and `disconnected` after its last.

import { Connection } from "../connection.js";
import { type ErrorCode, SkeinError, toSkeinError } from "../error.js";
import { VERSION } from "../frame.js";
import type * as proto from "../generated/client_pb.js";
import { operations } from "../generated/tables.js";
import { type Operation, type Push, type Reply, type Request, withRequestId } from "../operations.js";
import { type CancelSignal, Canceller } from "../platform/cancel.js";
import { isPage } from "../platform/page.js";
import type { OpenSocket } from "../platform/platform.js";
import { type ServerClock, backoffMs, monotonicMs, sleep } from "../timing.js";
import type { Credentials } from "./credentials.js";
import type { Status } from "./events.js";
import type { GatewayChooser } from "./gateways.js";

const WEB_DEVICE_CLASS = 4;
/** A token is renewed when this part of its remaining lifetime has passed. */
const RENEWAL_POINT = 2 / 3;
/** The backoff starts over only after a connection that lasted this long, so that a failing node is not hammered. */
const STABLE_CONNECTION_MS = 5000;
/** At the default timeout, this lets the largest frame arrive at 64 kbit/s. */
const PATIENCE_MAX = 16;
/** After these errors, another attempt would fail too, or would displace another of the user's devices. */
const FATAL_CODES: ErrorCode[] = [
  "session_over",
  "account_disabled",
  "no_such_user",
  "bad_credentials",
  "forbidden",
  "bad_version",
  "limit_reached",
  "store_failed",
];

export interface LinkListener {
  /** Resolves with the cursor from which the next connection resumes. */
  cursor(): Promise<proto.Cursor | undefined>;
  connected(connection: Connection, hello: proto.HelloReply): void;
  pushed(push: Push): void;
  disconnected(): void;
  statusChanged(status: Status): void;
  failed(error: SkeinError): void;
}

export interface LinkOptions {
  urls: string[];
  openSocket: OpenSocket;
  /** Chooses each connection's gateway. Without it, `urls` are tried in turn. */
  chooser: GatewayChooser | undefined;
  device: string;
  client: string;
  timeoutMs: number;
}

export class Link {
  /** The newest connection, which may still be signing in. */
  #attempt: Connection | undefined;
  #established: Connection | undefined;
  #stopReason: SkeinError | undefined;
  /** Ends the search for a gateway. */
  readonly #stopped = new Canceller();
  /** Ends the delay before the next attempt. */
  #wake = new Canceller();
  /** Wakes the requests that wait for a connection. */
  readonly #waiting = new Set<Canceller>();
  /** The access token that the server refused last. */
  #refusedToken: string | undefined;
  #drainDelayMs = 0;
  /**
   * How many timeouts of silence a connection is allowed. A browser shows only whole messages, so a large one on a slow
   * link looks like silence, as a large request does everywhere. This doubles when a connection was given up for that,
   * and halves with each heartbeat.
   */
  #patience = 1;

  constructor(
    private readonly options: LinkOptions,
    /** A guest has none. */
    private readonly credentials: Credentials | undefined,
    private readonly clock: ServerClock,
    private readonly listener: LinkListener,
  ) {}

  /** The connection, if it has signed in and is open. */
  get connection(): Connection | undefined {
    return this.#established?.isClosed ? undefined : this.#established;
  }

  /** Runs until `stop` is called or an error is fatal. */
  async run(): Promise<void> {
    for (let attempt = 0, failures = 0; !this.#isStopped(); attempt++, failures++) {
      const { error, isFatal, lastedMs } = await this.#serve(attempt);
      if (this.#isStopped()) return;
      if (isFatal) return this.listener.failed(error);
      if (lastedMs >= STABLE_CONNECTION_MS) failures = 0;
      const retryInMs = Math.max(backoffMs(failures, Math.random()), error.retryAfterMs, this.#drainDelayMs);
      this.#drainDelayMs = 0;
      this.#wake = new Canceller();
      this.listener.statusChanged({ state: "offline", error, retryInMs });
      await sleep(retryInMs, this.#wake);
      if (!this.#isStopped()) this.listener.statusChanged({ state: "connecting" });
    }
  }

  skipDelay(): void {
    this.#wake.abort();
  }

  /** Closes the connection, so that a new one is made. */
  drop(reason: string): void {
    this.#attempt?.close(new SkeinError("disconnected", reason));
  }

  stop(reason: SkeinError): void {
    this.#stopReason = reason;
    this.#stopped.abort();
    this.#attempt?.close(reason);
    this.#wake.abort();
    for (const request of this.#waiting) request.abort();
  }

  /** Runs an operation on whichever connection is open, and repeats it while that is safe and there is time. */
  async call<O extends Operation>(operation: O, request: Request<O>): Promise<Reply<O>> {
    const deadlineMs = monotonicMs() + this.options.timeoutMs;
    let identified: Request<O> | undefined;
    for (let failures = 0; ; failures++) {
      const connection = await this.#awaitConnection(deadlineMs);
      identified ??= withRequestId(operation, request, () => this.clock.newId());
      try {
        return await connection.call(operation, identified);
      } catch (error) {
        if (!(error instanceof SkeinError && error.temporary && operations[operation].idempotent)) throw error;
        const delayMs = Math.max(error.retryAfterMs, backoffMs(failures, Math.random()));
        if (monotonicMs() + delayMs >= deadlineMs) throw error;
        await this.#pause(delayMs);
      }
    }
  }

  #isStopped(): boolean {
    return this.#stopReason !== undefined;
  }

  async #awaitConnection(deadlineMs: number): Promise<Connection> {
    for (;;) {
      if (this.#stopReason) throw this.#stopReason;
      if (this.connection) return this.connection;
      const leftMs = deadlineMs - monotonicMs();
      if (leftMs <= 0) throw new SkeinError("disconnected", `no connection within ${this.options.timeoutMs} ms`);
      await this.#pause(leftMs);
    }
  }

  /** Waits for a delay, a new connection or the end of the session, whichever comes first. */
  async #pause(delayMs: number): Promise<void> {
    if (this.#stopReason) return;
    const wake = new Canceller();
    this.#waiting.add(wake);
    await sleep(delayMs, wake);
    this.#waiting.delete(wake);
  }

  /** Makes one connection, and returns how it ended. */
  async #serve(attempt: number): Promise<{ error: SkeinError; isFatal: boolean; lastedMs: number }> {
    const { urls, chooser, openSocket, timeoutMs } = this.options;
    let connection: Connection | undefined;
    try {
      connection = this.#attempt = chooser
        ? await chooser.connect(this.#stopped)
        : new Connection(urls[attempt % urls.length] as string, openSocket, timeoutMs);
      this.#bePatientWith(connection);
      if (this.#stopReason) throw this.#stopReason;
      await this.#signIn(connection);
    } catch (cause) {
      connection?.close();
      const error = closeReasonOf(toSkeinError(cause, "disconnected"));
      return { error, isFatal: FATAL_CODES.includes(error.code) || error.code === "unauthenticated", lastedMs: 0 };
    }
    const startMs = monotonicMs();
    const error = await connection.closed;
    this.listener.disconnected();
    return { error, isFatal: FATAL_CODES.includes(error.code), lastedMs: monotonicMs() - startMs };
  }

  #bePatientWith(connection: Connection): void {
    connection.silenceMsMax = this.#patience * this.options.timeoutMs;
    void connection.closed.then(() => {
      if (connection.mayHaveBeenSlow) this.#patience = Math.min(this.#patience * 2, PATIENCE_MAX);
    });
  }

  async #signIn(connection: Connection): Promise<void> {
    const { credentials } = this;
    const tokens = await credentials?.get(connection, this.clock.now(), this.#refusedToken);
    // Pushes can be in the same WebSocket message as the reply, and so arrive before `await` returns.
    const early: Push[] = [];
    connection.onPush = (push) => early.push(push);
    const hello = await this.#sayHello(connection, tokens);
    if (this.#stopReason) throw this.#stopReason;
    this.clock.adjust(hello.serverTimeMs);
    connection.frameBytesMax = hello.frameBytesMax;
    connection.textBytesMax = hello.textBytesMax;
    connection.capabilities = hello.capabilities;
    connection.onPush = (push) => this.#handlePush(push);
    this.#established = connection;
    this.listener.connected(connection, hello);
    early.forEach(connection.onPush);
    for (const request of this.#waiting) request.abort();

    const closed = new Canceller();
    void connection.closed.then(() => closed.abort());
    void this.#sendHeartbeats(connection, Number(hello.heartbeatMs), closed);
    if (!credentials || !tokens) return;
    this.#renewTokens(connection, credentials, tokens, closed).catch((error: unknown) => closeFor(connection, error));
  }

  async #sayHello(connection: Connection, tokens: proto.Tokens | undefined): Promise<proto.HelloReply> {
    try {
      const hello = await connection.call("hello", {
        version: VERSION,
        capabilities: ["sparse_cursor", "threads", "rooms", "calls", "encryption"],
        token: tokens?.accessToken,
        device: this.options.device,
        deviceClass: isPage() ? WEB_DEVICE_CLASS : 0,
        client: this.options.client,
        cursor: await this.listener.cursor(),
        attach: tokens !== undefined,
        // The receiver reads the missed records itself, at the pace of the link.
        bodies: false,
      });
      this.#refusedToken = undefined;
      return hello;
    } catch (error) {
      // The token may only have expired, so the next attempt uses a new one. If that is refused too, the session ends.
      const isRefused = error instanceof SkeinError && error.code === "unauthenticated";
      if (!isRefused || !tokens || !this.credentials?.canRefresh(tokens)) throw error;
      if (this.#refusedToken !== undefined && tokens.accessExpiresMs > this.clock.now()) throw error;
      this.#refusedToken = tokens.accessToken;
      throw new SkeinError("disconnected", error.message);
    }
  }

  #handlePush(push: Push): void {
    if (push.name === "push.drain") this.#drainDelayMs = Number(push.body.reconnectAfterMs);
    else this.listener.pushed(push);
  }

  /** Does not wait for the replies, because the server closes a connection on which it hears nothing. */
  async #sendHeartbeats(connection: Connection, intervalMs: number, closed: CancelSignal): Promise<void> {
    const answered = ({ serverTimeMs }: Reply<"ping">) => {
      this.clock.adjust(serverTimeMs);
      this.#patience = Math.max(this.#patience / 2, 1);
      connection.silenceMsMax = this.#patience * this.options.timeoutMs;
    };
    for (;;) {
      await sleep(intervalMs, closed);
      if (closed.aborted) return;
      connection.call("ping", {}).then(answered, (error: unknown) => closeFor(connection, error));
    }
  }

  async #renewTokens(
    connection: Connection,
    credentials: Credentials,
    first: proto.Tokens,
    closed: CancelSignal,
  ): Promise<void> {
    // A connection accepts only tokens of its own sign-in. After a new sign-in in another tab, `hello` decides.
    const reconnect = (cause: unknown): never => {
      const error = toSkeinError(cause, "disconnected");
      if (!error.temporary) this.drop(`the token was not renewed: ${error.message}`);
      throw new SkeinError("disconnected", error.message);
    };
    for (let tokens = first; tokens.accessExpiresMs !== 0n && credentials.canRefresh(tokens);) {
      const leftMs = Number(tokens.accessExpiresMs) - this.clock.now();
      await sleep(Math.max(leftMs * RENEWAL_POINT, backoffMs(1, Math.random())), closed);
      if (closed.aborted) return;
      try {
        const fresh = await credentials.get(connection, this.clock.now(), tokens.accessToken);
        const { expiresAtMs } = await connection.call("token.renew", { token: fresh.accessToken }).catch(reconnect);
        tokens = { ...fresh, accessExpiresMs: expiresAtMs };
      } catch (cause) {
        // The old token is still valid, so the next round tries again in the time that is left.
        const error = toSkeinError(cause, "disconnected");
        if (!error.temporary) throw error;
      }
    }
  }
}

function closeFor(connection: Connection, error: unknown): void {
  connection.close(toSkeinError(error, "disconnected"));
}

/** The server's reason for closing a connection, if that is what cut off a request. */
function closeReasonOf(error: SkeinError): SkeinError {
  return error.cause instanceof SkeinError ? error.cause : error;
}
