"""A random run of native and WebAssembly devices in one encrypted group. See ../README.md."""

import argparse
import itertools
import random
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from api import Json
from cluster import Server
from device import Device
from driver import Driver
from plaintext import PlaintextSearch
from waiting import Failure, NotYet, eventually
from world import World

OWNER, SLEEPER = "alice", "dora"
USERS = [OWNER, "bob", "carol"]
STEPS = 60
DEVICES_MAX = 6
ENCRYPTED = 11
# A restore loses uploads and enrolments. The messages that needed them are handed back.
REFUSALS_AFTER_RESTORE = {"no_such_media", "unbound_device"}
# Every text, file and file name has this word.
SECRET = "anchovy"


@dataclass
class Member:
    """A user's device, and the command line of its SDK."""

    user: str
    device: Device
    command: list[str]

    @property
    def driver(self) -> Driver:
        if self.device.driver is None:
            self.device.start(self.command)
        assert self.device.driver
        # A message that opens late is not reported in order.
        self.device.driver.ignores_messages = True
        return self.device.driver


class Run:
    """An odd seed has three nodes and a split. An even one has one node, and a restore or a start from an old disk."""

    def __init__(self, world: World, sdks: list[list[str]], seed: int) -> None:
        self.world, self.api, self.cluster = world, world.api, world.cluster
        self.chance, self.sdks = random.Random(seed), itertools.cycle(sdks)
        self.is_cluster = seed % 2 == 1
        self.has_old_disk = seed % 4 == 0
        self.keys: dict[str, str] = {}
        self.members: list[Member] = []
        self.saved: list[Member] = []
        self.texts = (f"{SECRET}{number}" for number in itertools.count(1))
        self.group = ""

    def run(self, search: PlaintextSearch) -> str:
        self.cluster.reserve_nodes(3 if self.is_cluster else 1)
        self.cluster.bootstrap(["abuse.user_messages=off", *search.settings])
        for user in [*USERS, SLEEPER]:
            self.sign_in(user)
        sleeper = self.members.pop()
        sleeper.device.kill()
        search.listen(OWNER, SLEEPER)
        others = [self.api.user_id(user) for user in [*USERS[1:], SLEEPER]]
        self.group = self.call(OWNER, "group.create", {"name": "team", "members": others})["conversation"]
        self.call(OWNER, "conversation.encrypt", {"conversation": self.group})
        self.take_steps()
        if not self.is_cluster:
            # The restore has ended the registration.
            search.register_phone(SLEEPER)
        for user in USERS[1:]:
            self.change("group.add", user)
        self.send(self.members[0])
        search.await_notification("New message")
        # The session of a device that was offline for a year has expired.
        sleeper.device.tokens, sleeper.device.has_new_sign_in = self.api.login(SLEEPER), True
        self.members.append(sleeper)
        for member in self.members:
            self.send(member)
        count = self.check()
        search.check(SECRET)
        return f"{count} messages on {len(self.members)} devices"

    def take_steps(self) -> None:
        steps: list[Callable[[], None]] = [self.send_together] * 6 + [self.kick_or_add] * 2 + [self.kill_device] * 2
        steps += [self.add_device, self.sign_out, self.kill_node]
        planned = {20: self.split} if self.is_cluster else {15: self.back_up, 35: self.restore}
        for number in range(STEPS):
            step = planned.get(number) or self.chance.choice(steps)
            self.world.notes.append(step.__name__)
            step()

    def call(self, user: str, operation: str, body: Json) -> Json:
        replies: list[Json] = []
        eventually(lambda: replies.append(self.api.call(user, operation, body)))
        return replies[0]

    def change(self, operation: str, user: str) -> None:
        self.call(OWNER, operation, {"conversation": self.group, "users": [self.api.user_id(user)]})

    def sign_in(self, user: str) -> None:
        self.api.user_id(user)
        name = f"{user}-{next(self.world.device_numbers)}"
        device = self.world.devices[name] = Device(self.world.directory / name, self.chance.choice(self.cluster.nodes))
        self.members.append(Member(user, device, next(self.sdks)))
        self.enroll(self.members[-1])

    def enroll(self, member: Member) -> None:
        def attempt() -> None:
            known = {"recovery_key": self.keys[member.user]} if member.user in self.keys else {}
            answer = member.driver.ask({"command": "enroll"} | known, "enrolled")
            self.keys[member.user] = answer["recovery_key"]
            if answer.get("error"):
                raise NotYet(f"{member.device.store.name} cannot enroll: {answer['error']}")

        member.device.kill()
        eventually(lambda: member.device.tokens.update(self.api.login(member.user)))
        member.device.has_new_sign_in = True
        eventually(attempt)

    def send(self, member: Member) -> None:
        message = {"command": "send", "conversation": self.group, "text": (text := next(self.texts))}
        if self.chance.random() < 0.1:
            (path := self.world.directory / f"{text}.txt").write_text(text)
            message |= {"command": "send_file", "path": str(path), "content_type": "text/plain"}
        member.driver.ask(message, "queued")

    def send_together(self) -> None:
        """After a change, their commits race."""
        for member in self.chance.sample(self.members, 2):
            self.send(member)

    def kick_or_add(self) -> None:
        self.change(self.chance.choice(["group.kick", "group.add", "group.add"]), self.chance.choice(USERS[1:]))

    def kill_device(self) -> None:
        self.chance.choice(self.members).device.kill()

    def add_device(self) -> None:
        if len(self.members) < DEVICES_MAX:
            self.sign_in(self.chance.choice(USERS))

    def sign_out(self) -> None:
        """The owner's first device stays, to compare the others with."""
        if len(self.members) > len(USERS):
            member = self.members.pop(self.chance.randrange(1, len(self.members)))
            member.driver.ask({"command": "sign_out"}, "signed_out")
            member.device.kill()

    def kill_node(self) -> None:
        node = self.chance.choice(self.cluster.nodes)
        node.end(signal.SIGKILL)
        self.send_together()
        node.start()

    def split(self) -> None:
        self.cluster.administer("cluster", "set-replicas", "3", "--wait")
        self.send_together()
        self.cluster.administer("cluster", "split", "--all", "--wait")

    def back_up(self) -> None:
        self.cluster.back_up()
        if self.has_old_disk:
            self.cluster.copy_disk()
        self.saved = list(self.members)

    def restore(self) -> None:
        """A device that the backup knows keeps its keys, so it signs in again without the recovery key."""
        for member in self.members:
            member.device.kill()
        if self.has_old_disk:
            self.cluster.start_from_old_disk()
        else:
            self.cluster.restore()
        self.api.sign_in_again()
        for member in self.members:
            if member in self.saved:
                member.device.tokens, member.device.has_new_sign_in = self.api.login(member.user), True
            else:
                self.enroll(member)

    def check(self) -> int:
        """Each device must read exactly the messages that the server shows its user."""
        for member in self.members:
            eventually(lambda: self.check_queue(member))  # noqa: B023
        positions = self.list_positions(OWNER)
        eventually(lambda: self.check_texts(self.members[0], len(positions)))
        texts = dict(zip(positions, self.members[0].driver.list_stored(self.group), strict=True))
        if len(set(texts.values())) < len(texts):
            raise Failure(f"a text was stored twice: {texts}")
        for member in self.members[1:]:
            expected = [texts[position] for position in self.list_positions(member.user)]
            eventually(lambda: self.check_texts(member, expected))  # noqa: B023
        return len(texts)

    def check_queue(self, member: Member) -> None:
        if waiting := member.driver.ask({"command": "list_queue", "conversation": self.group}, "queue")["waiting"]:
            raise NotYet(f"{member.device.store.name} has not sent {waiting}")
        expected = {"not_member"} | (set() if self.is_cluster else REFUSALS_AFTER_RESTORE)
        if codes := {event["code"] for event in member.driver.events["refused"]} - expected:
            raise Failure(f"{member.device.store.name} was refused with {codes}")

    def check_texts(self, member: Member, expected: list[str] | int) -> None:
        stored = member.driver.list_stored(self.group)
        if expected not in (stored, len(stored)):
            raise NotYet(f"{member.device.store.name} ({member.command[-1]}) reads {stored}, and not {expected}")

    def list_positions(self, user: str) -> list[int]:
        messages = self.api.messages(user, self.group)
        if any(message["kind"] != ENCRYPTED for message in messages):
            raise Failure("the server has a message that is not encrypted")
        return [int(message["seq_id"]) for message in messages]


def run_seed(server: Server, sdks: list[list[str]], seed: int) -> bool:
    world = World(Path(tempfile.mkdtemp(prefix=f"skein-encrypted-{seed}-")), server, [])
    search = PlaintextSearch(world)
    try:
        print(f"ok     seed {seed}: {Run(world, sdks, seed).run(search)}", flush=True)
    except Failure as failure:
        print(f"FAILED seed {seed}: {failure}\n  steps: {' '.join(world.notes)}\n{world.describe_drivers()}", end="")
        print(f"  files: {world.directory}", flush=True)
        return False
    finally:
        search.close()
        world.close()
    shutil.rmtree(world.directory)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    for flag in ("--skein", "--rust", "--typescript"):
        parser.add_argument(flag, type=Path, required=True)
    parser.add_argument("seeds", type=int, nargs="+")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    sdks = [[str(arguments.rust)], ["node", str(arguments.typescript), "--encryption"]]
    with tempfile.TemporaryDirectory(prefix="skein-keys-") as keys:
        server = Server(str(arguments.skein.resolve()), Path(keys))
        results = [run_seed(server, sdks, seed) for seed in arguments.seeds]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
