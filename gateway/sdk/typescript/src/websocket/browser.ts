// The WebSocket of browsers and of every other runtime that has the standard class.

import type { OpenSocket } from "../platform/platform.js";
import { adaptWebSocket } from "./standard.js";

export function findWebSocket(): OpenSocket | undefined {
  return typeof WebSocket === "undefined" ? undefined : (url, listener) => adaptWebSocket(new WebSocket(url), listener);
}
