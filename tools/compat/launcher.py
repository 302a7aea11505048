"""Runs `skein server` on loopback, for the scripts that need settings or control that `skein dev cluster` lacks.

Scripts in other directories import this file through a symbolic link, so it imports only the standard library.
"""

import itertools
import os
import signal
import socket
import subprocess
import time
import urllib.request
from collections.abc import Mapping, Sequence
from pathlib import Path

# Below the ephemeral range, so that no outgoing connection takes the port of a node that is down.
PORTS = range(20_000, 32_000)
REQUEST_TIMEOUT_SECONDS = 30
POLL_SECONDS = 0.05
LOG_TAIL_CHARACTERS = 8000

# Scripts that run side by side begin at different ports.
port_numbers = itertools.count(os.getpid() * 211)
loopback_http = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class NodeProcess:
    """A server that appends its output to `log`. If it exits or never gets ready, `failure` is raised with that log."""

    def __init__(
        self,
        command: Sequence[str | Path],
        http_port: int,
        log: Path,
        environment: Mapping[str, str] | None = None,
        failure: type[BaseException] = RuntimeError,
    ) -> None:
        self._http_port, self._log, self._failure = http_port, log, failure
        with log.open("ab") as file:
            self._child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, env=environment)
        self.pid = self._child.pid

    def wait_until_ready(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while not self.is_ready():
            if time.monotonic() > deadline:
                raise self._failure_with_log(f"a node was not ready after {seconds} s")
            time.sleep(POLL_SECONDS)

    def is_ready(self) -> bool:
        self.require_running()
        try:
            self.get("/readyz")
        except OSError:
            return False
        return True

    def require_running(self) -> None:
        if self._child.poll() is not None:
            raise self._failure_with_log(f"a node exited with {self._child.returncode}")

    def get(self, path: str) -> str:
        with loopback_http.open(f"http://127.0.0.1:{self._http_port}{path}", timeout=REQUEST_TIMEOUT_SECONDS) as reply:
            return str(reply.read().decode())

    def set_paused(self, paused: bool) -> None:
        self._child.send_signal(signal.SIGSTOP if paused else signal.SIGCONT)

    def kill(self, signal_number: int = signal.SIGKILL) -> None:
        """Returns when the process has exited."""
        self._child.send_signal(signal_number)
        self._child.wait()

    def _failure_with_log(self, what: str) -> BaseException:
        tail = self._log.read_text(errors="replace")[-LOG_TAIL_CHARACTERS:]
        return self._failure(f"{what}; {self._log} ends with:\n{tail}")


def free_port(ports: range = PORTS) -> int:
    """Takes the ports in turn, so that it does not return the port of a node that has yet to listen on it."""
    for _ in ports:
        port = ports[next(port_numbers) % len(ports)]
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        return port
    raise OSError(f"no port is free from {ports.start} to {ports.stop}")
