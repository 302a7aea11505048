// The options of a session.

import type { MessageInitShape } from "@bufbuild/protobuf";
import type * as proto from "../generated/client_pb.js";
import type { Store } from "../store/store.js";

export type TokensInit = MessageInitShape<typeof proto.TokensSchema>;

export interface SessionOptions {
  /** The server's HTTP listener, such as `https://chat.example.org`, or several nodes to try in turn. */
  url: string | string[];
  /** Whether to ask `url` which gateway to connect to (`GET /v1/ipconf`). Default: false. */
  ipconf?: boolean | undefined;
  /** With `ipconf`: the zone whose gateways to prefer. */
  zone?: string | undefined;
  store: Store;
  /** From `login` or `register`. Default: the stored tokens. Another user's tokens empty the store. */
  tokens?: TokensInit | undefined;
  /** Supplies tokens instead of `account.refresh`, for apps whose backend mints them. */
  fetchTokens?: (() => Promise<TokensInit>) | undefined;
  /** Which records to deliver of a conversation that is new to the store. Default: `"newest"`. */
  backlog?: "newest" | "all" | undefined;
  /** Whether to send `receipt.delivered` for received messages. Default: true. */
  deliveryReceipts?: boolean | undefined;
  /** How long to wait for a reply before giving up on a connection. Default: 10,000. */
  requestTimeoutMs?: number | undefined;
  /** The size of the offline queue. Default: 4,096. */
  pendingMax?: number | undefined;
}
