"""Forwards a TCP port, as Docker does for a published port and kube-proxy for a Service.

Each connection goes to one of the current targets. If that one refuses it, no other is tried.
"""

import asyncio
import contextlib
import json
import random
import sys
from pathlib import Path

from machines import Machine


class Forwarder:
    def __init__(self, machine: Machine, host: str, port: int) -> None:
        name = f"{machine.name}-{port}"
        self.targets = machine.network.work / f"{name}.json"
        self.send_to([])
        machine.network.start(name, machine.in_network(sys.executable, "-B", __file__, host, str(port), self.targets))

    def send_to(self, targets: list[tuple[str, int]]) -> None:
        draft = self.targets.with_suffix(".draft")
        draft.write_text(json.dumps(targets))
        draft.replace(self.targets)


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()


async def serve(host: str, port: str, targets: str) -> None:
    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            if current := json.loads(Path(targets).read_text()):
                replies, requests = await asyncio.open_connection(*random.choice(current))
                await asyncio.gather(copy(reader, requests), copy(replies, writer))

    await (await asyncio.start_server(forward, host, port)).serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(*sys.argv[1:]))
