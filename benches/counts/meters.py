"""The counts, and the meters that observe them. Each meter has its own nodes, so that none counts another."""

import shutil
import sys
from abc import ABC, abstractmethod
from collections import Counter
from pathlib import Path
from typing import ClassVar

from . import callgrind, metrics, strace
from .cluster import Node, run
from .errors import Failure, Unsupported
from .workloads import Workload

TITLES = {
    "instructions": "Instructions",
    "system_calls": "System calls",
    "allocations": "Allocations",
    "bytes_copied": "Bytes copied",
    "task_wakeups": "Task wake-ups",
    "tasks": "Tasks spawned",
    "peer_messages": "Peer messages",
    "syncs": "Journal syncs",
    "disk_bytes": "Bytes written to disk",
}


class Meter(ABC):
    """Observes one node."""

    counts: ClassVar[tuple[str, ...]]
    # The programs that the meter runs, and their Debian packages.
    programs: ClassVar[dict[str, str]] = {}
    # Frames in one window, for the workloads that send one at a time. They take about a second, or less.
    frames: ClassVar[dict[str, int]]

    def __init__(self, node: Node, is_clustered: bool) -> None:
        self.node, self.is_clustered = node, is_clustered
        self.totals: Counter[str] = Counter()
        # The profile behind each reading, if the meter writes any.
        self.profiles: list[Path] = []

    @classmethod
    def require_programs(cls) -> None:
        for program, package in cls.programs.items():
            if not shutil.which(program):
                raise Failure(f"{program} is not on the path: install the package {package}")

    @classmethod  # noqa: B027
    def require_support(cls, workload: Workload) -> None:
        """Fails if the meter cannot observe the workload."""

    @abstractmethod
    def wrapper(self) -> list[str]:
        """Prepares the meter, and returns the words to put before the node's command."""

    def begin(self) -> None:  # noqa: B027
        """Called after the set-up. A meter that slows the node down a lot starts only now."""

    @abstractmethod
    def read(self) -> dict[str, int]:
        """Returns the counts so far."""


class Callgrind(Meter):
    counts = ("instructions", "allocations", "task_wakeups", "tasks")
    programs = {"valgrind": "valgrind", "vgdb": "valgrind"}
    frames = {"lone": 128, "frames": 8}

    @classmethod
    def require_support(cls, workload: Workload) -> None:
        if workload.nodes > 1:
            raise Unsupported("a node under callgrind is too slow to keep its Raft leases, whose length is fixed")

    def wrapper(self) -> list[str]:
        callgrind.require_symbols(self.node.skein.read_bytes())
        control = ["--instr-atstart=no", "--vgdb-poll=500", self.vgdb_prefix()]
        output = f"--callgrind-out-file={self.node.directory}/profile"
        return ["valgrind", "--tool=callgrind", "--quiet", *control, *callgrind.OPTIONS, output]

    def begin(self) -> None:
        self.command("instrumentation", "on")
        # An HTTP connection gets a task. The first profile must show it, or a count of zero would prove nothing.
        self.node.process.get("/healthz")

    def read(self) -> dict[str, int]:
        self.command("dump")
        dumps = list(self.node.directory.glob("profile.*"))
        if len(dumps) != 1:
            raise Failure(f"callgrind wrote {len(dumps)} profiles instead of one:\n{self.node.log.read_text()}")
        profile = callgrind.Profile.parse(dumps[0].read_text(errors="replace"))
        # A later window may be empty: if parsing a profile outlasts an idle window, the next dump follows at once.
        if not self.profiles:
            profile.require_calls()
        self.profiles.append(dumps[0].rename(self.node.directory / f"window-{len(self.profiles)}"))
        self.totals["instructions"] += profile.instructions
        self.totals["allocations"] += profile.allocations()
        self.totals["task_wakeups"] += profile.task_polls()
        self.totals["tasks"] += profile.tasks()
        return dict(self.totals)

    def command(self, *words: str) -> None:
        # Without ptrace, which needs a permission, the node sees the command when its next timer wakes it.
        run("vgdb", self.vgdb_prefix(), f"--pid={self.node.process.pid}", "--max-invoke-ms=0", *words)

    def vgdb_prefix(self) -> str:
        return f"--vgdb-prefix={self.node.directory}/vgdb"


class Strace(Meter):
    counts = ("system_calls",)
    programs = {"strace": "strace"}
    frames = {"lone": 128, "frames": 16, "replicated": 44, "forwarded": 90, "chat": 90}

    def wrapper(self) -> list[str]:
        return ["strace", "--daemonize", "--follow-forks", "--raw=all", f"--output={self.node.directory}/trace"]

    def read(self) -> dict[str, int]:
        return {"system_calls": strace.count_calls((self.node.directory / "trace").read_bytes())}


class Copies(Meter):
    counts = ("bytes_copied",)
    programs = {"cc": "gcc"}
    frames = {"lone": 256, "frames": 32, "replicated": 88, "forwarded": 90, "chat": 90}

    def wrapper(self) -> list[str]:
        library, counter = self.node.directory / "copies.so", self.node.directory / "copied"
        run("cc", "-O2", "-shared", "-fPIC", "-fno-builtin", "-o", library, Path(__file__).with_name("copies.c"))
        counter.write_bytes(bytes(8))
        return ["env", f"LD_PRELOAD={library}", f"COPIED_BYTES_FILE={counter}"]

    def read(self) -> dict[str, int]:
        copied = int.from_bytes((self.node.directory / "copied").read_bytes(), sys.byteorder)
        if not copied:
            raise Failure("no call of memcpy was seen: the binary must be linked dynamically with glibc")
        return {"bytes_copied": copied}


class Metrics(Meter):
    counts = ("peer_messages", "syncs", "disk_bytes")
    frames = {"lone": 256, "frames": 32, "replicated": 88, "forwarded": 90, "chat": 90}

    def wrapper(self) -> list[str]:
        return []

    def read(self) -> dict[str, int]:
        page = self.node.process.get("/metrics")
        counts = {"disk_bytes": metrics.total(page, "skein_written_bytes_total")}
        counts["syncs"] = metrics.total(page, "skein_journal_syncs_total")
        if self.is_clustered:
            counts["peer_messages"] = metrics.total(page, "skein_peer_messages_total", link="node", direction="sent")
        return counts


METERS: list[type[Meter]] = [Callgrind, Strace, Copies, Metrics]
