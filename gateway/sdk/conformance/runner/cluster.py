"""The nodes of a scenario, as real processes. A node keeps its ports when it is restarted or restored."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

from launcher import NodeProcess, free_port
from waiting import DEADLINE_SECONDS, Failure


class Server:
    """The server's binary, and the keys that all nodes of a run share."""

    def __init__(self, binary: str, directory: Path) -> None:
        self.binary = binary
        self.run_command("config", "init-keys", "--data-dir", directory)
        self.keys = directory / "keys"

    def run_command(self, *arguments: str | Path, stdin: str | None = None) -> None:
        result = subprocess.run([self.binary, *arguments], input=stdin, capture_output=True, text=True, check=False)
        if result.returncode != 0:
            raise Failure(f"skein {arguments[0]} {arguments[1]} failed: {result.stderr}")


class Node:
    def __init__(self, skein: str, directory: Path) -> None:
        self.skein = skein
        self.data = directory
        self.config = directory.with_suffix(".toml")
        self.tcp_port, self.http_port, self.peer_port = free_port(), free_port(), free_port()
        self.arguments: list[str] = []
        self.process: NodeProcess | None = None
        self.is_paused = False

    @property
    def is_serving(self) -> bool:
        return self.process is not None and not self.is_paused

    def spawn(self) -> NodeProcess:
        command = [self.skein, "server", "--config", str(self.config), "--data-dir", str(self.data), *self.arguments]
        # At its usual idle priority, password hashing would starve on a busy machine.
        environment = os.environ | {"TEST_SKEIN_NORMAL_PRIORITY": "1"}
        self.process = NodeProcess(command, self.http_port, self.config.with_suffix(".log"), environment, Failure)
        return self.process

    def start(self) -> None:
        self.spawn().wait_until_ready(DEADLINE_SECONDS)

    def end(self, signal_number: int) -> None:
        if self.process:
            self.process.kill(signal_number)
        self.process, self.is_paused = None, False

    def set_paused(self, paused: bool) -> None:
        if self.process is None:
            raise Failure("the node is not running")
        self.process.set_paused(paused)
        self.is_paused = paused


class Cluster:
    def __init__(self, server: Server, directory: Path) -> None:
        self.server = server
        self.directory = directory
        self.nodes: list[Node] = []
        # The intact contents of the files that have been damaged.
        self.intact: dict[Path, bytes] = {}

    def reserve_nodes(self, count: int) -> None:
        """Chooses the nodes' ports and directories."""
        self.nodes = [Node(self.server.binary, self.directory / f"node-{number}") for number in range(1, count + 1)]

    def bootstrap(self, settings: list[str]) -> None:
        first, count = self.nodes[0], len(self.nodes)
        for node in self.nodes:
            node.data.mkdir(mode=0o700)
            shutil.copytree(self.server.keys, node.data / "keys")
            node.config.write_text(format_config(node, clustered=count > 1))
            node.arguments = [argument for setting in settings for argument in ("--set", setting)]
        for node in self.nodes[1:]:
            node.arguments += ["--join", f"127.0.0.1:{first.peer_port}"]
        if count > 1:
            self.server.run_command("cluster", "init", "--nodes", str(count), "--config", first.config)
        processes = [node.spawn() for node in self.nodes]
        for process in processes:
            process.wait_until_ready(DEADLINE_SECONDS)

    def administer(self, *arguments: str, stdin: str | None = None) -> None:
        """Runs an administrator's command through node 1."""
        target = ("--server", f"127.0.0.1:{self.nodes[0].tcp_port}", "--admin-key", self.server.keys / "admin.pem")
        self.server.run_command(*arguments, *target, stdin=stdin)

    def damage_largest_segment(self) -> None:
        """Seals the records of node 1, and corrupts a block of them once a restart has emptied its caches."""
        node = self.nodes[0]
        self.administer("shard", "seal", "--all")
        node.end(signal.SIGTERM)
        node.start()
        segment = max(node.data.rglob("*.segment"), key=lambda path: path.stat().st_size)
        content = self.intact[segment] = segment.read_bytes()
        middle = len(content) // 2
        overwrite(segment, content[:middle] + bytes([content[middle] ^ 0xFF]) + content[middle + 1 :])

    def repair_segments(self) -> None:
        self.nodes[0].end(signal.SIGTERM)
        for segment, content in self.intact.items():
            overwrite(segment, content)
        self.nodes[0].start()

    def back_up(self) -> None:
        node = self.nodes[0]
        source = ("--data-dir", str(node.data), "--server", f"127.0.0.1:{node.tcp_port}")
        self.server.run_command("backup", "save", self.directory / "backup", *source)

    def restore(self, *options: str) -> None:
        node = self.nodes[0]
        node.end(signal.SIGKILL)
        restored = node.data.with_name(f"{node.data.name}-restored")
        self.server.run_command("backup", "restore", self.directory / "backup", "--data-dir", restored, *options)
        shutil.copytree(node.data / "keys", restored / "keys", dirs_exist_ok=True)
        node.data = restored
        node.start()

    def copy_disk(self) -> None:
        node = self.nodes[0]
        node.end(signal.SIGKILL)
        shutil.copytree(node.data, self.directory / "old-disk")
        node.start()

    def start_from_old_disk(self) -> None:
        node = self.nodes[0]
        node.end(signal.SIGKILL)
        node.data = self.directory / "old-disk"
        node.start()

    def http_url(self) -> str:
        """The HTTP listener of a node that is serving."""
        for node in self.nodes:
            if node.is_serving:
                return f"http://127.0.0.1:{node.http_port}"
        raise Failure("no node is running")

    def close(self) -> None:
        for node in self.nodes:
            node.end(signal.SIGKILL)


def overwrite(path: Path, content: bytes) -> None:
    """Never shortens the file, which a node may have mapped."""
    with path.open("r+b") as file:
        file.write(content)


def format_config(node: Node, clustered: bool) -> str:
    """A node that is cheap to start. It has two shards, so that a cursor has several steps."""
    peers = f'[cluster]\nlisten = "127.0.0.1:{node.peer_port}"\n' if clustered else ""
    return f"""data_dir = "{node.data}"
listen = "127.0.0.1:{node.tcp_port}"
http = "127.0.0.1:{node.http_port}"
shards = 2
[process]
huge_pages = false
[journal]
file_bytes = "4MiB"
{peers}"""
