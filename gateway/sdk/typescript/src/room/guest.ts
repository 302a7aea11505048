// A connection without an account, which can only watch rooms.

import { checkAtLeast, checkType, isSet } from "../arguments.js";
import { DEFAULT_TIMEOUT_MS } from "../connection.js";
import { SkeinError } from "../error.js";
import { Canceller } from "../platform/cancel.js";
import { describeRuntime } from "../platform/describe.js";
import { watchNetwork } from "../platform/page.js";
import { type PlatformOptions, resolvePlatform } from "../platform/platform.js";
import { Link } from "../session/link.js";
import { ServerClock } from "../timing.js";
import { socketUrls } from "../url.js";
import type { Room } from "./room.js";
import { Rooms } from "./rooms.js";

export interface GuestOptions extends PlatformOptions {
  /** The server's HTTP listener, such as `https://chat.example.org`, or several nodes to try in turn. */
  url: string | string[];
  /** How long nothing may arrive while a request waits, before the connection is given up. Default: 10,000. */
  requestTimeoutMs?: number | undefined;
}

/** Watches the rooms that are open to anyone. It stays connected until it is closed, and needs no store. */
export class Guest {
  readonly #closed = new Canceller();
  readonly #rooms: Rooms;
  readonly #link: Link;

  constructor(options: GuestOptions) {
    checkType(options, "object", "`options`");
    if (isSet(options.requestTimeoutMs)) checkAtLeast(options.requestTimeoutMs, 1, "`requestTimeoutMs`");
    const { openSocket, randomBytes } = resolvePlatform(options);
    const [urls, timeoutMs] = [socketUrls(options.url), options.requestTimeoutMs ?? DEFAULT_TIMEOUT_MS];
    const clock = new ServerClock(randomBytes);
    const rooms = (this.#rooms = new Rooms(clock));
    const linkOptions = { urls, openSocket, chooser: undefined, device: "", client: describeRuntime(), timeoutMs };
    this.#link = new Link(linkOptions, undefined, clock, {
      cursor: () => Promise.resolve(undefined),
      connected: (connection, hello) => rooms.connected(connection, hello),
      pushed: (push) => push.name === "push.watched" && rooms.pushed(push.body),
      disconnected: () => rooms.disconnected(),
      statusChanged: (status) => status.state === "offline" && rooms.disconnected(status.error),
      failed: (error) => this.#end(explain(error)),
    });
    watchNetwork("online", () => this.reconnect(), this.#closed);
    watchNetwork("offline", () => this.#link.drop("the network is down"), this.#closed);
    void this.#link.run();
  }

  /** If the server admits no guests, the room ends with `forbidden`. */
  openRoom(conversation: Uint8Array): Room {
    return this.#rooms.open(conversation);
  }

  /** Tries to connect now instead of after the current delay. */
  reconnect(): void {
    this.#link.skipDelay();
  }

  /** Disconnects, and ends all rooms. */
  close(): void {
    this.#end();
  }

  #end(error?: SkeinError): void {
    this.#closed.abort();
    this.#link.stop(error ?? new SkeinError("closed", "the guest is closed"));
    this.#rooms.stop(error);
  }
}

/** A server without guests takes their `hello` for one with a wrong token. */
function explain(error: SkeinError): SkeinError {
  if (error.code !== "unauthenticated") return error;
  return new SkeinError("forbidden", "this server does not admit guests: sign in", { cause: error });
}
