"""Runs a `skein` binary: its commands, and a node or a cluster on loopback."""

import json
import os
import subprocess
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from launcher import NodeProcess, free_port, loopback_http

Json = dict[str, Any]

# Small files, early merges and pages, and log entries kept for point-in-time restore.
SETTINGS = [
    "shards=2",
    "journal.file_bytes=1MiB",
    "journal.block_bytes_max=256KiB",
    "journal.keep_for_backups=true",
    "journal.held_files_max=32",
    "sequencer.merge_inputs=2",
    "limits.media_messages=2",
]
# Commands of these operations are sent without the admin key.
ANONYMOUS = {"account.register", "account.login", "account.refresh", "bot.login"}
TIMEOUT_SECONDS = 300
# Above the ports on which the nodes of a cluster listen for each other.
PORTS = range(24_000, 32_000)


class Skein:
    """The commands of one binary, addressed to one server."""

    def __init__(self, binary: Path, home: Path, data_dir: Path) -> None:
        self.binary, self.home, self.data_dir = str(binary), home, str(data_dir)
        self.server = self.http = "127.0.0.1:0"

    def run(self, *args: str, token: str | None = None, codes: tuple[int, ...] = (0,)) -> str:
        environment = {"PATH": os.environ["PATH"], "XDG_CONFIG_HOME": str(self.home), "SKEIN_SERVER": self.server}
        if token:
            environment["SKEIN_TOKEN"] = token
        done = subprocess.run([self.binary, *args], env=environment, capture_output=True, text=True, timeout=300)
        if done.returncode not in codes:
            raise RuntimeError(f"skein {' '.join(args)} exited with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    def admin(self, *args: str) -> str:
        return self.run(*args, "--data-dir", self.data_dir)

    def call(self, operation: str, request: Json, token: str | None = None, may_be_refused: bool = False) -> Json:
        """Without a token, as the administrator."""
        key = [] if token or operation in ANONYMOUS else ["--data-dir", self.data_dir]
        codes = (0, 3) if may_be_refused else (0,)
        answer: Json = json.loads(self.run("call", operation, json.dumps(request), *key, token=token, codes=codes))
        return answer

    def post(self, operation: str, request: Json, bearer: str) -> Json:
        """Over HTTP, which also takes a service key."""
        url, headers = f"http://{self.http}/v1/{operation}", {"Authorization": f"Bearer {bearer}"}
        with loopback_http.open(
            urllib.request.Request(url, json.dumps(request).encode(), headers), timeout=60
        ) as reply:
            answer: Json = json.load(reply)
        return answer

    def call_many(self, operation: str, requests: list[Json], token: str) -> None:
        """In any order, and much quicker than a process for each request."""
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda request: self.post(operation, request, token), requests))


class Server:
    """One node in `skein.data_dir`, or several nodes below it in the layout of `skein dev cluster`."""

    def __init__(self, skein: Skein, nodes: int, dev: bool = True, replicas: int | None = None) -> None:
        self.skein, self.nodes, self.replicas = skein, nodes, replicas
        self.mode = ["--dev"] if dev else ["--config", os.devnull]
        self.processes: list[NodeProcess] = []
        if not dev:
            skein.admin("config", "init-keys")
        if nodes > 1:
            self.create_cluster()

    def create_cluster(self) -> None:
        """Keeps only the identities and keys, because `dev cluster` starts its nodes with large journal files."""
        size = ["-n", str(self.nodes), "--shards", "2", *(["--replicas", str(self.replicas)] if self.replicas else [])]
        self.skein.admin("dev", "cluster", *size, "--plain", "--exit", *self.ports())
        for path in sorted(Path(self.skein.data_dir).glob("node-?/**/*"), reverse=True):
            if path.is_dir():
                path.rmdir()
            elif path.name not in ["node.toml", "cluster.toml", "placement.toml"]:
                path.unlink()

    def ports(self) -> list[str]:
        """Clusters of different sizes get different ports, so that they can run side by side."""
        has_base_port = "--base-port" in self.skein.run("dev", "cluster", "--help")
        return ["--base-port", str(22100 + 100 * self.nodes)] if has_base_port else []

    def start(self) -> None:
        ports = [(free_port(PORTS), free_port(PORTS)) for _ in range(self.nodes)]
        for number, (listen, http) in enumerate(ports, 1):
            addresses = ["--listen", f"127.0.0.1:{listen}", "--http", f"127.0.0.1:{http}"]
            command = [self.skein.binary, "server", *self.mode, *addresses, *self.flags(number)]
            self.processes.append(NodeProcess(command, http, self.skein.home / f"node-{number}.log"))
        for process in self.processes:
            process.wait_until_ready(TIMEOUT_SECONDS)
        self.skein.server, self.skein.http = (f"127.0.0.1:{port}" for port in ports[0])

    def flags(self, number: int) -> list[str]:
        root, settings = Path(self.skein.data_dir), list(SETTINGS)
        data_dir = root if self.nodes == 1 else root / f"node-{number}"
        if self.nodes > 1:
            lines = (data_dir / "cluster.toml").read_text().splitlines()
            address = [line.split('"')[1] for line in lines if line.startswith("address")][number - 1]
            settings += [f"auth.{key}_key_file={root}/keys/{key}.pem" for key in ["token", "admin"]]
            settings.append(f"cluster.listen={address}")
        if self.replicas:
            settings.append(f"cluster.zone=zone-{(number - 1) % self.replicas + 1}")
        return ["--data-dir", str(data_dir), *(word for setting in settings for word in ["--set", setting])]

    def kill(self) -> None:
        for process in self.processes:
            # So that no node reacts to the end of another.
            process.set_paused(True)
        while self.processes:
            self.processes.pop().kill()


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"gave up waiting for {what}")
        time.sleep(0.2)
