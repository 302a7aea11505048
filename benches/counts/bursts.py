"""Loads one node from many connections, in bursts that cause the same work on a fast and on a slow machine.

Invariants:

- The node is paused while a burst is written, so it finds every request of the burst waiting. The next burst follows
  when the node is idle again. The size of its batches therefore does not depend on the speed of this process.
- Every receipt advances a cursor, and no two receipts of a burst are for the same conversation, so none are merged.
"""

import random
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from itertools import cycle, islice

from . import client
from .client import Client, Request
from .cluster import Cluster
from .errors import Failure
from .protobuf import Message
from .workloads import TEXT, Bursts

# As in `skein bench send`.
ZIPF_EXPONENT = 0.9


@dataclass
class Conversation:
    id: bytes
    sender: Client
    receiver: Client
    # Its relative share of the single messages.
    weight: float
    # The position in the receiver's last receipt.
    cursor: int


class Crowd:
    """Senders, receivers, and the conversations between them."""

    def __init__(self, cluster: Cluster, clients: list[Client], shape: Bursts) -> None:
        self.cluster, self.shape = cluster, shape
        self.senders, self.receivers = clients[::2], clients[1::2]
        self.conversations: list[Conversation] = []
        for turn in range(shape.conversations // len(self.senders)):
            self.open_conversations(turn)

    @staticmethod
    @contextmanager
    def connect(cluster: Cluster, shape: Bursts) -> Iterator["Crowd"]:
        tokens = cluster.create_users([f"user-{number}" for number in range(shape.connections)])
        with ExitStack() as stack:
            clients = [stack.enter_context(closing(Client(cluster.nodes[0].port, token))) for token in tokens]
            yield Crowd(cluster, clients, shape)

    def open_conversations(self, turn: int) -> None:
        """Gives each sender another one. Two users have only one 1:1 conversation, so any more are groups."""
        request = client.open_direct if turn < len(self.receivers) else client.create_group
        pairs = dict(zip(self.senders, islice(cycle(self.receivers), turn, None), strict=False))
        replies = self.exchange({sender: [request(receiver.user)] for sender, receiver in pairs.items()})
        for (sender, receiver), reply in zip(pairs.items(), replies, strict=True):
            weight = (len(self.conversations) + 1) ** -ZIPF_EXPONENT
            self.conversations.append(Conversation(reply.bytes_of(1), sender, receiver, weight, reply.numbers[2]))

    def conversations_of(self, member: Client) -> list[Conversation]:
        return [one for one in self.conversations if member in (one.sender, one.receiver)]

    def keep_alive(self) -> None:
        self.exchange({one: [(client.PING, b"")] for one in self.senders + self.receivers})

    def send(self, frames: list[list[Conversation]]) -> None:
        """Sends a message to each conversation of each frame, and checks its ack and its delivery."""
        requests: dict[Client, list[Request]] = defaultdict(list)
        expected: dict[Client, set[bytes]] = defaultdict(set)
        for frame in frames:
            messages = {client.new_id(): to for to in frame}
            requests[frame[0].sender].append(client.send({message: to.id for message, to in messages.items()}, TEXT))
            for message, to in messages.items():
                expected[to.receiver].add(message)
        for reply in self.exchange(requests):
            client.require_no_refusal(reply.messages(4))
        for receiver, ids in expected.items():
            receiver.receive(ids, TEXT)

    def exchange(self, requests: dict[Client, list[Request]]) -> list[Message]:
        """Sends one burst, and returns the replies, one connection after the other."""
        with self.cluster.nodes[0].paused():
            for connection, some in requests.items():
                connection.write(some)
        replies = [connection.next_reply() for connection, some in requests.items() for _ in some]
        self.cluster.wait_until_asleep()
        return replies


class Messages:
    """Bursts of frames from every sender."""

    def __init__(self, crowd: Crowd, messages_per_frame: int) -> None:
        self.crowd, self.messages_per_frame = crowd, messages_per_frame
        self.by_sender = [crowd.conversations_of(sender) for sender in crowd.senders]
        self.random = random.Random(0)

    def burst(self) -> int:
        """Returns the number of messages."""
        frames = [self.draw_frame(some) for some in self.by_sender for _ in range(self.crowd.shape.requests)]
        self.crowd.send(frames)
        return sum(map(len, frames))

    def draw_frame(self, conversations: list[Conversation]) -> list[Conversation]:
        if self.messages_per_frame > 1:
            return self.random.sample(conversations, self.messages_per_frame)
        return self.random.choices(conversations, [one.weight for one in conversations])


class Receipts:
    """Bursts of receipt requests from every receiver, delivered and read in turn. The senders get the pushes."""

    def __init__(self, crowd: Crowd, bursts: int) -> None:
        """Sends enough messages for that many bursts."""
        self.crowd = crowd
        self.turns = {receiver: cycle(crowd.conversations_of(receiver)) for receiver in crowd.receivers}
        self.operations = cycle((client.DELIVERED, client.READ))
        for receiver in crowd.receivers:
            self.take_part(receiver)
        for _ in range(0, bursts * crowd.shape.requests * len(crowd.receivers), len(crowd.conversations)):
            crowd.send([crowd.conversations_of(sender) for sender in crowd.senders])

    def take_part(self, receiver: Client) -> None:
        """Writes and reads once in each conversation. Until then, the sender would get no receipts."""
        conversations = self.crowd.conversations_of(receiver)
        receiver.send([one.id for one in conversations], TEXT)
        for one in conversations:
            one.cursor += 1
        receiver.write([client.receipt(client.READ, one.id, one.cursor) for one in conversations])
        for _ in conversations:
            client.require_no_refusal(receiver.next_reply().messages(1))

    def burst(self) -> int:
        """Returns the number of requests."""
        requests = {
            receiver: [self.advance(one) for one in islice(turns, self.crowd.shape.requests)]
            for receiver, turns in self.turns.items()
        }
        replies = self.crowd.exchange(requests)
        for reply in replies:
            client.require_no_refusal(reply.messages(1))
        return len(replies)

    def advance(self, conversation: Conversation) -> Request:
        conversation.cursor += 1
        return client.receipt(next(self.operations), conversation.id, conversation.cursor)

    def require_stored(self) -> None:
        for receiver in self.crowd.receivers:
            conversations = self.crowd.conversations_of(receiver)
            sent = {one.id: one.cursor for one in conversations}
            if receiver.cursors(len(conversations)) != sent:
                raise Failure("the stored cursors differ from the acknowledged receipts")
