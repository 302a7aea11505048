"""Chromium on a user's machine. tools/web/tests/deployment/chat.ts has what its users do."""

import os
import select
import shutil
import socket
import tomllib
from functools import partial
from pathlib import Path
from typing import Self

from machines import REPOSITORY, Machine, run

WEB = REPOSITORY / "tools/web"


def invite_code(files: Path) -> str:
    """Returns the code that `skein config prepare` has put into the directory `files`."""
    return str(tomllib.loads((files / "node-1/skein.toml").read_text())["auth"]["invite_codes"][0])


class Browser:
    """Has two users at each URL, and verifies the servers' certificates with `authority`."""

    def __init__(self, machine: Machine, authority: Path, urls: list[str]) -> None:
        self.network, self.urls = machine.network, urls
        with socket.create_server("/run/steps", family=socket.AF_UNIX) as listener:
            self.process = self.network.start("browser", machine.in_network(*self.command(authority)))
            self.wait_for_input("Chromium runs", listener)
            self.steps, _ = listener.accept()
        machine.write("/run/ca.pem", authority.read_text())
        for url in urls:
            request = f"curl --fail --cacert /run/ca.pem {url}/readyz"
            self.network.wait_until(f"{url} is ready", partial(machine.succeeds, request))

    def command(self, authority: Path) -> list[str | Path]:
        home = self.network.work / "browser"
        (trusted := home / ".pki/nssdb").mkdir(parents=True)
        run("certutil", "-d", f"sql:{trusted}", "-N", "--empty-password")
        run("certutil", "-d", f"sql:{trusted}", "-A", "-t", "C,,", "-n", "skein", "-i", authority)
        known = [f"MAP {name} {address}" for name, address in list(self.network.addresses.items())]
        rules = ",".join([*known, "MAP localhost 127.0.0.1", "MAP * ~NOTFOUND"])
        variables = [
            f"PATH={os.environ['PATH']}",
            f"HOME={home}",
            # The same engine without the browser's own windows, which would cost more CPU time than the pages.
            f"CHROMIUM={shutil.which('chromium-headless-shell')}",
            "TMPDIR=/run",
            "STEPS=/run/steps",
            f"HOST_RULES={rules}",
            f"INVITE={invite_code(authority.parents[1])}",
        ]
        options = [f"--config={WEB}/tests/deployment", f"--output={home}/results"]
        return ["env", "-i", *variables, WEB / "node_modules/.bin/playwright", "test", *options]

    def exchange(self, when: str) -> None:
        """At each URL, one user sends a message, and the other answers with a picture."""
        for url in self.urls:
            self.steps.sendall(f"{url}\n".encode())
            self.wait_for_input(f"the users at {url} chat {when}", self.steps)
            assert self.steps.recv(64) == b"done\n", f"the browser test exits with {self.process.wait()}"

    def wait_for_input(self, what: str, source: socket.socket) -> None:
        self.network.wait_until(what, lambda: select.select([source], [], [], 1)[0])

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        self.steps.close()
        if not error:
            self.network.wait_until("Chromium ends", lambda: self.process.poll() == 0)
