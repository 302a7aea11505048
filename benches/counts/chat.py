"""One conversation at a steady pace, between clients on the two followers of its shard."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from . import client
from .client import Client
from .cluster import Cluster
from .load import connect_pair, create_groups
from .protobuf import Message
from .workloads import TEXT, Pace


class Chat:
    """The receiver answers each message with both receipts, as an open chat does, or with none."""

    def __init__(self, cluster: Cluster, pace: Pace, sender: Client, receiver: Client) -> None:
        self.pace, self.sender, self.receiver = pace, sender, receiver
        [self.conversation] = create_groups(sender, receiver, {min(cluster.terms_led_by(cluster.nodes[1]))})
        self.unanswered = 0

    @staticmethod
    @contextmanager
    def connect(cluster: Cluster, pace: Pace) -> Iterator["Chat"]:
        with connect_pair(cluster) as (sender, receiver):
            yield Chat(cluster, pace, sender, receiver)

    def keep_alive(self) -> None:
        self.sender.ping()
        self.receiver.ping()

    def send(self, frames: int) -> None:
        due, seq_id = time.monotonic(), 0
        for _ in range(frames):
            time.sleep(max(0.0, due - time.monotonic()))
            # A late message does not bring the next one forward, so none shares its work with another.
            due = time.monotonic() + 1 / self.pace.per_second
            ids = self.sender.send([self.conversation], TEXT)
            seq_id = self.receiver.receive(ids, TEXT, self.take_reply)
            if self.pace.with_receipts:
                kinds = (client.DELIVERED, client.READ)
                self.receiver.write([client.receipt(kind, self.conversation, seq_id) for kind in kinds])
                self.unanswered += len(kinds)
        if self.pace.with_receipts:
            self.wait_for_receipts(seq_id)

    def take_reply(self, reply: Message) -> None:
        client.require_no_refusal(reply.messages(1))
        self.unanswered -= 1

    def wait_for_receipts(self, seq_id: int) -> None:
        """Waits until every receipt is answered, and the sender knows that its last message was read."""
        while self.unanswered:
            self.take_reply(self.receiver.next_reply())
        while all(receipt.numbers[4] < seq_id for receipt in self.sender.next_push(client.PUSH_RECEIPTS).messages(1)):
            pass
