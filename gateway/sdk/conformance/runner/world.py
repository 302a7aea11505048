"""Everything that one scenario has set up: the nodes, the users with their devices, and the conversations."""

import itertools
from dataclasses import dataclass
from pathlib import Path

from api import Api
from cluster import Cluster, Node, Server
from device import Device
from driver import Driver
from waiting import Failure


@dataclass
class Conversation:
    id: str
    creator: str


class World:
    def __init__(self, directory: Path, server: Server, driver_command: list[str]) -> None:
        self.directory = directory
        self.driver_command = driver_command
        self.cluster = Cluster(server, directory)
        self.api = Api(self.cluster)
        self.devices: dict[str, Device] = {}
        self.device_numbers = itertools.count(1)
        self.conversations: dict[str, Conversation] = {}
        # The texts of the backlog, by conversation id.
        self.backlog: dict[str, list[str]] = {}
        # The contents of the queued files, by caption.
        self.files: dict[str, bytes] = {}
        # Measurements to print with the result.
        self.notes: list[str] = []

    def node(self, number: str) -> Node:
        if not 1 <= int(number) <= len(self.cluster.nodes):
            raise Failure(f"there is no node {number}")
        return self.cluster.nodes[int(number) - 1]

    def device(self, user: str) -> Device:
        """Returns a user's device, and creates it if needed."""
        if user not in self.devices:
            self.devices[user] = Device(self.directory / f"{user}-{next(self.device_numbers)}", self.node("1"))
        return self.devices[user]

    def driver(self, user: str) -> Driver:
        if (driver := self.device(user).driver) is None:
            raise Failure(f"{user} is not running")
        return driver

    def conversation(self, name: str | None) -> Conversation:
        if (found := self.conversations.get(name or "chat")) is None:
            raise Failure(f"there is no conversation {name or 'chat'}")
        return found

    def check_no_unexpected_messages(self) -> None:
        for user, device in self.devices.items():
            if device.driver is None:
                continue
            if device.driver.process.poll() is None:
                device.driver.handle_waiting_lines()
            if unexpected := [text for texts in device.driver.messages.values() for text in texts]:
                raise Failure(f"{user} also saw {' '.join(unexpected)}")

    def describe_drivers(self) -> str:
        running = [(user, device.driver) for user, device in self.devices.items() if device.driver]
        return "".join(f"  {user}: {line}\n" for user, driver in running for line in driver.last_output())

    def close(self) -> None:
        for device in self.devices.values():
            device.close()
        self.cluster.close()
