// A socket on the standard WebSocket interface.

import type { Socket, SocketListener } from "../platform/platform.js";

export function adaptWebSocket(socket: WebSocket, listener: SocketListener): Socket {
  socket.binaryType = "arraybuffer";
  socket.onopen = () => listener.opened();
  socket.onmessage = (event: MessageEvent<ArrayBuffer>) => listener.received(event.data);
  // Browsers do not reveal why a WebSocket failed; Node does.
  socket.onerror = (event) => listener.closed("message" in event ? String(event.message) : undefined);
  socket.onclose = () => listener.closed();
  return socket;
}
