"""A device's network: TCP proxies to a node's two ports, which a scenario slows down or breaks.

All connections of a link share its capacity, separately in each direction. The sockets have small buffers and the
segment size of a real network, so that data which the link cannot carry yet waits at its sender.
"""

import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress

SEGMENT_BYTES = 1400
BUFFER_BYTES = 8192
# A pattern of up to this length is also found if it spans two reads.
OVERLAP_BYTES = 64


class Lane:
    """One direction of a link."""

    def __init__(self) -> None:
        self.carried_bytes = 0
        self.bytes_per_second: float | None = None
        self.discards = False
        # Called with the newest bytes. If it returns true, the link is cut and they are lost.
        self.breaks_at: Callable[[bytes], bool] | None = None
        self.lock = threading.Lock()

    @property
    def packet_bytes(self) -> int:
        return SEGMENT_BYTES if self.bytes_per_second else 1 << 16

    def carry(self, packet: bytes, sink: socket.socket) -> None:
        if self.discards:
            return
        if self.bytes_per_second:
            with self.lock:
                time.sleep(len(packet) / self.bytes_per_second)
        with self.lock:
            self.carried_bytes += len(packet)
        sink.sendall(packet)


class Link:
    def __init__(self) -> None:
        self.up, self.down = Lane(), Lane()
        self.connections = 0
        self.first_connected_at: float | None = None
        # Each new connection is dropped when it is this old, or has carried this much in one direction.
        self.drop_after_seconds: float | None = None
        self.drop_after_bytes: int | None = None
        self.lock = threading.Lock()
        self.sockets: set[socket.socket] = set()
        # The node's port for each listener. Empty while the link is cut.
        self.targets: dict[socket.socket, int] = {}
        self.tcp, self.http = self.listen(), self.listen()

    @property
    def tcp_address(self) -> str:
        return f"127.0.0.1:{self.tcp.getsockname()[1]}"

    @property
    def http_url(self) -> str:
        return f"http://127.0.0.1:{self.http.getsockname()[1]}"

    @property
    def carried_bytes(self) -> int:
        return self.up.carried_bytes + self.down.carried_bytes

    @property
    def is_cut(self) -> bool:
        return not self.targets

    def reset_counts(self) -> None:
        self.up.carried_bytes = self.down.carried_bytes = self.connections = 0
        self.first_connected_at = None

    def connect_to(self, tcp_port: int, http_port: int) -> None:
        """Forwards new connections to these ports."""
        with self.lock:
            self.targets = {self.tcp: tcp_port, self.http: http_port}
            self.down.discards = False

    def cut(self) -> None:
        """Ends all connections, and closes new ones at once."""
        with self.lock:
            shut_down(*self.sockets)
            self.up.breaks_at = self.down.breaks_at = None
            self.targets = {}

    def close(self) -> None:
        self.cut()
        for listener in (self.tcp, self.http):
            shut_down(listener)
            listener.close()

    def listen(self) -> socket.socket:
        listener = create_socket()
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        threading.Thread(target=self.accept_connections, args=(listener,), daemon=True).start()
        return listener

    def accept_connections(self, listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                device, _ = listener.accept()
                threading.Thread(target=self.serve, args=(listener, device), daemon=True).start()

    def serve(self, listener: socket.socket, device: socket.socket) -> None:
        with device, create_socket() as node:
            port = self.targets.get(listener)
            if port is None or node.connect_ex(("127.0.0.1", port)) != 0:
                return
            with self.lock:
                if self.is_cut:
                    return
                self.sockets |= {device, node}
                self.connections += 1
                self.first_connected_at = self.first_connected_at or time.monotonic()
            self.relay(device, node)
            with self.lock:
                self.sockets -= {device, node}

    def relay(self, device: socket.socket, node: socket.socket) -> None:
        directions = [(self.up, device, node), (self.down, node, device)]
        up, down = (threading.Thread(target=self.copy, args=direction, daemon=True) for direction in directions)
        up.start()
        down.start()
        down.join(self.drop_after_seconds)
        if down.is_alive():
            shut_down(device, node)
        down.join()
        up.join()

    def copy(self, lane: Lane, source: socket.socket, sink: socket.socket) -> None:
        earlier, copied_bytes = b"", 0
        with suppress(OSError):
            while packet := source.recv(lane.packet_bytes):
                if (breaks_at := lane.breaks_at) and breaks_at(earlier + packet):
                    return self.cut()
                copied_bytes += len(packet)
                if self.drop_after_bytes and copied_bytes > self.drop_after_bytes:
                    return shut_down(source, sink)
                earlier = (earlier + packet)[-OVERLAP_BYTES:]
                lane.carry(packet, sink)
        shut_down(sink)


def create_socket() -> socket.socket:
    """The connections that a listener accepts inherit these options."""
    created = socket.socket()
    created.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # The kernel sizes the peer's send buffer by the segment size, which is 64 KiB on loopback.
    created.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_BYTES)
    created.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
    created.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BUFFER_BYTES)
    return created


def shut_down(*sockets: socket.socket) -> None:
    for open_socket in sockets:
        with suppress(OSError):
            open_socket.shutdown(socket.SHUT_RDWR)
