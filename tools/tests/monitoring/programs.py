"""Starts and stops the programs of the monitoring check, and waits for conditions."""

import contextlib
import os
import signal
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

REPOSITORY = Path(__file__).resolve().parents[3]
DEPLOY = REPOSITORY / "tools/deploy"
TIMEOUT_SECONDS = 120


@contextlib.contextmanager
def running(command: Sequence[str | Path], output: Path) -> Iterator[None]:
    """Runs a program for the duration of the block, and then stops it and its children."""
    with output.open("w") as file:
        process = subprocess.Popen(command, stdout=file, stderr=file, start_new_session=True)
    try:
        yield
    except Exception:
        print(f"--- the end of {output.name}\n{output.read_text()[-2000:]}")
        raise
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGTERM)
        try:
            process.wait(TIMEOUT_SECONDS)
        finally:
            process.kill()


def wait_for(what: str, find: Callable[[], T | None]) -> T:
    """Returns the first true result of `find`. A server that does not answer yet is no error."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if found := find():
                return found
        time.sleep(0.2)
    raise TimeoutError(f"waited {TIMEOUT_SECONDS} s for {what}")


def free_address() -> str:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{listener.getsockname()[1]}"


def get(address: str, path: str) -> str:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{address}{path}", timeout=30) as response:
        return str(response.read().decode())
