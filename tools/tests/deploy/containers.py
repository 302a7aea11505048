"""Containers without a container engine: each is a simulated machine that runs an image's entry command."""

import json
import re
import subprocess
from collections.abc import Mapping, Sequence
from typing import Any

from machines import REPOSITORY, SKEIN, Machine, Network, run

DOCKER_FILES = REPOSITORY / "tools/deploy/docker"
# A parsed part of a Compose file or a manifest.
Definition = dict[str, Any]


class Container:
    """Skein's image is the Dockerfile's last stage without its downloads. Any other is one program of this machine."""

    def __init__(self, network: Network, name: str, address: str, image: str) -> None:
        self.machine = Machine(network, name, address)
        self.environment: dict[str, str] = {}
        self.image = {"USER": "root", "WORKDIR": "/", "ENTRYPOINT": "[]"}
        if (program := image.split("/")[-1].split(":")[0]) != "skein":
            self.machine.install({"seaweedfs": "weed", "coturn": "turnserver"}.get(program, program))
            return
        stage = (DOCKER_FILES / "Dockerfile").read_text().replace("\\\n", "").split("\nFROM ")[-1]
        for instruction, arguments in re.findall(r"^([A-Z]+) (.*)$", stage, re.MULTILINE):
            self.apply(instruction, arguments)

    def apply(self, instruction: str, arguments: str) -> None:
        if instruction == "RUN" and not arguments.startswith("apt-get"):
            self.machine.shell(arguments)
        elif instruction == "COPY":
            *_, source, target = arguments.split()
            is_binary = source.endswith("/target/dist/skein")
            self.machine.mount(SKEIN if is_binary else REPOSITORY / source, target, read_only=True)
        elif instruction == "ENV":
            name, value = arguments.split("=", 1)
            self.environment[name] = value
        else:
            self.image[instruction] = arguments

    def make_read_only(self) -> None:
        run("mount", "-o", "remount,bind,ro", self.machine.root)

    def start(
        self,
        entrypoint: Sequence[str] | None,
        arguments: Sequence[str],
        environment: Mapping[str, str],
        may_fail: bool = False,
    ) -> subprocess.Popen[bytes]:
        self.environment.update(environment)
        command = self.command(*(entrypoint or json.loads(self.image["ENTRYPOINT"])), *arguments)
        return self.machine.network.start(self.machine.name, command, may_fail)

    def command(self, *arguments: str) -> list[str]:
        user, directory = self.image["USER"], self.image["WORKDIR"]
        return self.machine.command(*arguments, user=user, directory=directory, environment=self.environment)
