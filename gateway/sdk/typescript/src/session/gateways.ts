// Chooses the gateway for each of a session's connections, through IPConf.
//
// Invariants: the store has the last list that a server gave. If a configured URL has TLS, a gateway without it is
// never used.

import { Connection } from "../connection.js";
import { SkeinError } from "../error.js";
import { firstSuccess, fetchGateways } from "../ipconf.js";
import type { CancelSignal } from "../platform/cancel.js";
import type { Platform } from "../platform/platform.js";
import type { Replica } from "../replica/replica.js";
import { gatewayLists } from "../replica/tables.js";
import { socketUrl } from "../url.js";

const KEY = ["gateways"];

export class GatewayChooser {
  constructor(
    /** The configured WebSocket URLs. */
    private readonly configured: string[],
    private readonly zone: string | undefined,
    private readonly timeoutMs: number,
    private readonly platform: Platform,
    private readonly replica: Replica,
  ) {}

  /** Connects to the first gateway that answers. The configured URLs come last, because they may be load balancers. */
  async connect(stop: CancelSignal): Promise<Connection> {
    const { configured } = this;
    const stored = await this.replica.read((transaction) => gatewayLists.get(transaction, KEY));
    // An app may be pointed at another server, which must not be bypassed for the gateways of the earlier one.
    const remembered = stored?.server === configured.join() ? stored.urls : [];
    const sources = distinct([...configured, ...remembered]);
    const current = await firstSuccess(sources, (url, signal) => this.#ask(url, signal), stop).catch(() => undefined);
    if (current && [...current].sort().join() !== [...remembered].sort().join()) {
      const list = { server: configured.join(), urls: current };
      await this.replica.write((transaction) => gatewayLists.put(transaction, KEY, list));
    }
    const urls = distinct([...(current ?? remembered), ...configured]);
    return firstSuccess(urls, (url, signal) => this.#connectAndPing(url, signal), stop);
  }

  async #ask(server: string, signal: CancelSignal): Promise<string[]> {
    const gateways = await fetchGateways(
      server,
      { zone: this.zone, timeoutMs: this.timeoutMs, http: this.platform.http },
      signal,
    );
    const scheme = this.configured.some((url) => url.startsWith("wss:")) ? /^wss:\/\// : /^wss?:\/\//;
    const urls = gateways
      .filter(({ websocket }) => scheme.test(websocket))
      .map(({ websocket }) => socketUrl(websocket));
    if (urls.length === 0) throw new SkeinError("disconnected", `${server} lists no usable gateway`);
    return urls;
  }

  async #connectAndPing(url: string, signal: CancelSignal): Promise<Connection> {
    const connection = new Connection(url, this.platform.openSocket, this.timeoutMs);
    signal.addEventListener("abort", () => connection.close());
    try {
      await connection.call("ping", {});
      return connection;
    } catch (error) {
      connection.close();
      throw error;
    }
  }
}

function distinct(urls: string[]): string[] {
  return [...new Set(urls)];
}
