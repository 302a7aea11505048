"""The machine on which a race runs."""

import os
import platform
import re
import resource
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from .errors import SetupError

# Files that a server opens besides its connections.
OTHER_OPEN_FILES = 1024
# The disk is at rest once this many syncs in a row have been quick.
QUICK_SYNCS = 100
QUICK_SYNC_SECONDS = 0.01
DISK_WAIT_SECONDS_MAX = 3


@dataclass(frozen=True)
class Machine:
    cpu: str
    cores: int
    memory_gib: float
    kernel: str
    filesystem: str
    """The type of the filesystem that holds the servers' data."""

    def __str__(self) -> str:
        return f"{self.cores} cores ({self.cpu}), {self.memory_gib:g} GiB, {self.kernel}, {self.filesystem}"


def describe() -> Machine:
    model = re.search(r"^model name\s*: (.+)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return Machine(
        cpu=model[1] if model else platform.machine(),
        cores=len(os.sched_getaffinity(0)),
        memory_gib=round(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30, 1),
        kernel=f"{platform.system()} {platform.release()}",
        filesystem=_filesystem(Path(tempfile.gettempdir()).resolve()),
    )


def raise_open_file_limit(connections: int) -> None:
    """Raises the soft limit, which child processes inherit, to the hard limit."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = connections + OTHER_OPEN_FILES
    if hard < needed:
        raise SetupError(f"{connections} connections need {needed} open files, but the limit (ulimit -Hn) is {hard}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def wait_for_disk() -> None:
    """Waits until deleted files have been discarded, which would otherwise stall the syncs of the next run."""
    deadline, quick = time.monotonic() + DISK_WAIT_SECONDS_MAX, 0
    with tempfile.NamedTemporaryFile(prefix="skein-race-", buffering=0) as file:
        while quick < QUICK_SYNCS and (began := time.monotonic()) < deadline:
            # The file grows, so its sync also commits the filesystem's journal, which holds the deletions.
            file.write(b"\0")
            os.fsync(file.fileno())
            quick = quick + 1 if time.monotonic() - began < QUICK_SYNC_SECONDS else 0


def _filesystem(directory: Path) -> str:
    mounts = (line.split()[1:3] for line in Path("/proc/mounts").read_text().splitlines())
    types = {Path(mount_point): kind for mount_point, kind in mounts}
    return next((types[path] for path in (directory, *directory.parents) if path in types), "unknown filesystem")
