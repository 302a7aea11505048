"""A sender and a receiver that pass one frame at a time through otherwise idle nodes.

Invariants:

- A frame is sent only after the previous one is acknowledged and delivered, and the nodes are idle again. No batch
  therefore holds messages of two frames, however fast or slow the machine is.
- The sender's node leads every shard that it sends to, so no proposal is forwarded.
"""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import cycle, islice

from .client import Client
from .cluster import Cluster
from .workloads import TEXT, Workload

GROUPS_PER_LISTING = 32


class Load:
    """Sends to one group of two in each shard, in turn."""

    def __init__(self, cluster: Cluster, workload: Workload, sender: Client, receiver: Client) -> None:
        self.cluster, self.workload, self.sender, self.receiver = cluster, workload, sender, receiver
        self.conversations = cycle(create_groups(sender, receiver, set(cluster.terms_led_by(cluster.nodes[0]))))

    @staticmethod
    @contextmanager
    def connect(cluster: Cluster, workload: Workload) -> Iterator["Load"]:
        with connect_pair(cluster) as (sender, receiver):
            yield Load(cluster, workload, sender, receiver)

    def keep_alive(self) -> None:
        self.sender.ping()
        self.receiver.ping()

    def send(self, frames: int) -> None:
        for _ in range(frames):
            ids = self.sender.send(list(islice(self.conversations, self.workload.messages_per_frame)), TEXT)
            self.receiver.receive(ids, TEXT)
            self.cluster.wait_until_asleep()


@contextmanager
def connect_pair(cluster: Cluster) -> Iterator[tuple[Client, Client]]:
    """Connects the sender to the first node and the receiver to the last."""
    sender_token, receiver_token = cluster.create_users(["sender", "receiver"])
    with (
        closing(Client(cluster.nodes[0].port, sender_token)) as sender,
        closing(Client(cluster.nodes[-1].port, receiver_token)) as receiver,
    ):
        yield sender, receiver


def create_groups(sender: Client, receiver: Client, shards: set[int]) -> list[bytes]:
    """The server chooses a group's shard, so this creates groups until each of the shards has one."""
    groups: dict[int, bytes] = {}
    while not shards <= groups.keys():
        for _ in range(GROUPS_PER_LISTING):
            sender.create_group(receiver.user)
        groups = sender.newest_conversations(GROUPS_PER_LISTING) | groups
        receiver.ping()
    return [groups[shard] for shard in sorted(shards)]
