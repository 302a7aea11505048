// The WebSocket of Node. Unlike the standard class, `ws` reveals the parts of a message.

import NodeWebSocket from "ws";
import type { OpenSocket } from "../platform/platform.js";
import { adaptWebSocket } from "./standard.js";

export function findWebSocket(): OpenSocket | undefined {
  return (url, listener) => {
    const socket = new NodeWebSocket(url, { perMessageDeflate: false });
    adaptWebSocket(socket as unknown as WebSocket, listener);
    // A listener that is added before `open` would start the stream before `ws` reads it.
    socket.once("upgrade", (response) => {
      socket.once("open", () => response.socket.on("data", () => listener.progressed()));
    });
    // `terminate` skips the closing handshake, in which a silent server would keep the process alive for 30 s.
    return { send: (bytes) => socket.send(bytes), close: () => socket.terminate() };
  };
}
