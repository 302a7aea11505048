"""Starts servers on free loopback ports.

Readiness is read from a server's own log, so the load is never sent to another program that has taken the port.
"""

import json
import random
import socket
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from .errors import RunFailed
from .processes import POLL_SECONDS, Child

HOST = "127.0.0.1"
# Below the ports that Linux gives to outgoing connections, which could take one before the server binds it.
PORT_RANGE = range(20_000, 32_768)
START_TIMEOUT_SECONDS = 30
# Relative to the directory of the run.
SKEIN_DATA = "data"


@dataclass(frozen=True)
class Cluster:
    """Running nodes and their ports."""

    nodes: list[Child]
    ports: list[int]

    def ensure_running(self) -> None:
        for node in self.nodes:
            node.ensure_running()

    def wait_for_log(self, text: str, on: Callable[[list[bool]], bool] = all) -> None:
        """Waits until `all` or `any` of the nodes have logged `text`."""
        deadline = time.monotonic() + START_TIMEOUT_SECONDS
        while not on([text in node.log() for node in self.nodes]):
            self.ensure_running()
            if time.monotonic() > deadline:
                raise self.nodes[0].failure(f"was not ready within {START_TIMEOUT_SECONDS} s")
            time.sleep(POLL_SECONDS)


def start_skein(binary: Path, memory: str, directory: Path, cleanup: ExitStack) -> Cluster:
    """Starts a development node. Its ports are the client port and the HTTP port."""
    ports = _free_ports(2)
    command = [binary, "server", "--dev", "--data-dir", SKEIN_DATA, "--set", f"process.memory={memory}"]
    command += ["--listen", f"{HOST}:{ports[0]}", "--http", f"{HOST}:{ports[1]}"]
    cluster = Cluster([Child("skein-server", command, directory, cleanup)], ports)
    cluster.wait_for_log("is ready")
    return cluster


def start_floor(binary: Path, nodes: int, directory: Path, cleanup: ExitStack) -> Cluster:
    """Starts the nodes one by one, because each connects to those before it."""
    cluster = Cluster([], _free_ports(nodes))
    for index, port in enumerate(cluster.ports):
        name, peers = f"floor-{index + 1}", ["--replica", *cluster.ports[:index]] if nodes > 1 else []
        cluster.nodes.append(Child(name, [binary, port, f"{name}.journal", *peers], directory, cleanup))
        cluster.wait_for_log("is ready")
    return cluster


def start_redis(binary: Path, directory: Path, cleanup: ExitStack) -> Cluster:
    [port] = _free_ports(1)
    settings = {
        "bind": HOST,
        "port": port,
        "dir": directory,
        "appendonly": "yes",
        "appendfsync": "always",
        # Snapshots and log rewrites would slow Redis down, and it would disconnect a subscriber that falls behind.
        "save": "",
        "auto-aof-rewrite-percentage": 0,
        "client-output-buffer-limit": "pubsub 0 0 0",
    }
    command = [binary, *(word for name, value in settings.items() for word in (f"--{name}", value))]
    cluster = Cluster([Child("redis-server", command, directory, cleanup)], [port])
    cluster.wait_for_log("Ready to accept connections")
    return cluster


def start_nats(binary: Path, nodes: int, fsync: bool, directory: Path, cleanup: ExitStack) -> Cluster:
    """Starts the nodes one by one, each with a route to the first node only.

    Nodes that dial each other at once close their duplicate routes and reconnect a second later, which loses messages.
    """
    ports = _free_ports(2 * nodes)
    cluster, route_ports = Cluster([], ports[:nodes]), ports[nodes:]
    routes = [f"nats://{HOST}:{route_ports[0]}"]
    for index, (port, route_port) in enumerate(zip(cluster.ports, route_ports, strict=True), start=1):
        name = f"nats-server-{index}"
        config = {
            "server_name": name,
            "host": HOST,
            "port": port,
            "jetstream": {"store_dir": name} | ({"sync_interval": "always"} if fsync else {}),
            "cluster": {"name": "race", "host": HOST, "port": route_port, "routes": routes},
        }
        config_file = directory / f"{name}.conf"
        config_file.write_text(json.dumps(config, indent=2))
        cluster.nodes.append(Child(name, [binary, "--config", config_file], directory, cleanup))
        cluster.wait_for_log("Server is ready")
    cluster.wait_for_log("metadata leader", on=any)
    return cluster


def _free_ports(count: int) -> list[int]:
    ports = []
    for port in random.sample(PORT_RANGE, len(PORT_RANGE)):
        with socket.socket() as listener, suppress(OSError):
            listener.bind((HOST, port))
            ports.append(port)
        if len(ports) == count:
            return ports
    raise RunFailed(f"fewer than {count} ports are free on {HOST}")
