"""The workloads."""

from dataclasses import dataclass, replace

TEXT = bytes(ord("a") + at % 26 for at in range(200))


@dataclass(frozen=True)
class Bursts:
    """Connections that make their requests at the same moment. Half of them send messages, and half receive them."""

    connections: int
    conversations: int
    # For each connection that makes requests.
    requests: int
    per_window: int
    of_receipts: bool = False


@dataclass(frozen=True)
class Pace:
    """Lone messages to one conversation, through a follower."""

    per_second: int = 50
    with_receipts: bool = False


@dataclass(frozen=True)
class Workload:
    name: str
    title: str
    nodes: int = 1
    shards: int = 64
    messages_per_frame: int = 1
    # Without either, one sender writes to each shard in turn.
    bursts: Bursts | None = None
    pace: Pace | None = None


# The closed loop of `skein bench send --connections 50`.
SATURATING = Bursts(connections=50, conversations=1000, requests=8, per_window=5)

WORKLOADS = [
    Workload("lone", "One node, lone messages"),
    Workload("frames", "One node, frames of 64", messages_per_frame=64),
    Workload("replicated", "Three nodes, lone messages", nodes=3),
    Workload("forwarded", "Through a follower", nodes=3, shards=3, pace=Pace()),
    Workload("chat", "Through a follower, with receipts", nodes=3, shards=3, pace=Pace(with_receipts=True)),
    Workload("saturated", "Saturated, single messages", shards=2, bursts=SATURATING),
    Workload("receipts", "Saturated, receipts", shards=2, bursts=replace(SATURATING, of_receipts=True)),
    Workload(
        "batched",
        "Four shards, frames of 64",
        shards=4,
        messages_per_frame=64,
        bursts=Bursts(connections=2, conversations=64, requests=1, per_window=16),
    ),
]
