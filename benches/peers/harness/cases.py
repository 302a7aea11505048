"""The cases of the race: their loads, contestants and targets."""

from collections.abc import Container
from dataclasses import dataclass, replace
from typing import Literal

from .capacity import P99_LIMIT_MS


@dataclass(frozen=True)
class Metric:
    """A measured quantity. `key` names it in results.json."""

    key: str
    label: str
    higher_is_better: bool


ACKED = Metric("acked_per_s", "acknowledged messages/s", higher_is_better=True)
DELIVERED = Metric("delivered_per_s", "delivered messages/s", higher_is_better=True)
P50 = Metric("p50_ms", "send to receive p50, ms", higher_is_better=False)
P99 = Metric("p99_ms", "send to receive p99, ms", higher_is_better=False)
CAPACITY = Metric("capacity_per_s", f"messages/s with p99 under {P99_LIMIT_MS} ms", higher_is_better=True)
CPU = Metric("server_cpu_us", "server CPU per message, µs", higher_is_better=False)


@dataclass(frozen=True)
class Contestant:
    """A server and its configuration. `key` names it in results.json."""

    key: str
    label: str
    server: Literal["skein", "baseline", "redis", "nats", "floor"]
    fsync: bool = True
    shards: int | None = None
    """Overrides --shards."""
    options: tuple[str, ...] = ()
    """Further options of `skein bench send`."""

    @property
    def is_skein(self) -> bool:
        return self.server in ("skein", "baseline")


SKEIN = Contestant("skein", "Skein, fsync", "skein")
SKEIN_64_SHARDS = Contestant("skein-64-shards", "Skein, 64 shards", "skein", shards=64)
SKEIN_4_SHARDS = Contestant("skein-4-shards", "Skein, 4 shards", "skein", shards=4)
SKEIN_WEBHOOK = Contestant("skein-webhook", "Skein, one webhook", "skein", options=("--webhook",))
SKEIN_SEARCH = Contestant("skein-search", "Skein, search", "skein", options=("--set", "search.enabled=true"))
BASELINE = Contestant("baseline-64-shards", "Baseline, 64 shards", "baseline", shards=64)
REDIS = Contestant("redis-fsync", "Redis, fsync", "redis")
FLOOR = Contestant("floor", "Floor, fsync", "floor")
NATS_FSYNC = Contestant("nats-fsync", "NATS, fsync", "nats")
NATS_NO_FSYNC = Contestant("nats-no-fsync", "NATS, no fsync", "nats", fsync=False)


@dataclass(frozen=True)
class Load:
    """The traffic of a run. Half of the connections send, and half receive."""

    nodes: int
    connections: int
    batch: int = 1
    rate: int | None = None
    """Messages per second in an open loop, or None for a closed loop."""

    @property
    def conversations(self) -> int:
        return max(1000, self.connections // 2)


@dataclass(frozen=True)
class Comparison:
    """The first contestant's figure over the second's. The target is a minimum if higher is better, else a maximum."""

    metric: Metric
    target: float | None = None


@dataclass(frozen=True)
class Case:
    """One load, and the contestants that run it. The first two are compared; any others are shown beside them."""

    name: str
    title: str
    load: Load
    contestants: tuple[Contestant, ...]
    comparisons: tuple[Comparison, ...]

    @property
    def is_search(self) -> bool:
        return self.comparisons[0].metric == CAPACITY

    def narrowed_to(self, keys: Container[str] = ()) -> "Case":
        """Keeps the compared pair, and those other contestants whose keys are given."""
        others = (each for each in self.contestants[2:] if each.key in keys)
        return replace(self, contestants=(*self.contestants[:2], *others))

    def rounds(self, requested: int) -> int:
        """A search takes several runs per round, so it gets half of the rounds."""
        return (requested + 1) // 2 if self.is_search else requested

    def running_order(self, round_index: int) -> tuple[Contestant, ...]:
        """Reverses every other round. The compared pair stays adjacent, and alternates in going first."""
        return self.contestants[::-1] if round_index % 2 else self.contestants


ONE_NODE = (SKEIN, REDIS, FLOOR)
THREE_NODES = (SKEIN, NATS_NO_FSYNC, NATS_FSYNC, FLOOR)

CASES = {
    case.name: case
    for case in (
        Case(
            "one-batched",
            "One node, batches of 64",
            Load(nodes=1, connections=16, batch=64),
            ONE_NODE,
            (Comparison(ACKED, target=3), Comparison(DELIVERED)),
        ),
        Case(
            "one-single",
            "One node, single messages",
            Load(nodes=1, connections=50),
            ONE_NODE,
            (Comparison(ACKED, target=1.3), Comparison(DELIVERED)),
        ),
        Case(
            "one-many",
            "One node, 5,000 connections, 5,000 messages/s",
            Load(nodes=1, connections=5000, rate=5000),
            ONE_NODE,
            (Comparison(P50, target=1.5), Comparison(P99)),
        ),
        Case(
            "one-capacity",
            "One node, highest rate of single messages",
            Load(nodes=1, connections=50),
            ONE_NODE,
            (Comparison(CAPACITY),),
        ),
        Case(
            "three-batched",
            "Three nodes, batches of 64",
            Load(nodes=3, connections=24, batch=64),
            THREE_NODES,
            (Comparison(ACKED, target=2.5), Comparison(DELIVERED)),
        ),
        Case(
            "three-paced",
            "Three nodes, 10,000 single messages/s",
            Load(nodes=3, connections=24, rate=10_000),
            THREE_NODES,
            (Comparison(P50, target=0.5), Comparison(P99, target=0.5)),
        ),
        Case(
            "three-light",
            "Three nodes, 1,000 single messages/s",
            Load(nodes=3, connections=24, rate=1000),
            THREE_NODES,
            (Comparison(P50), Comparison(P99)),
        ),
        Case(
            "three-many",
            "Three nodes, 5,000 connections, 5,000 messages/s",
            Load(nodes=3, connections=5000, rate=5000),
            THREE_NODES,
            (Comparison(P50), Comparison(P99)),
        ),
        Case(
            "three-capacity",
            "Three nodes, highest rate of single messages",
            Load(nodes=3, connections=24),
            THREE_NODES,
            (Comparison(CAPACITY, target=2),),
        ),
        Case(
            "shard-cost",
            "Cost of shards: one node, single messages",
            Load(nodes=1, connections=50),
            (SKEIN_64_SHARDS, SKEIN_4_SHARDS),
            (Comparison(CPU, target=1.3),),
        ),
        Case(
            "webhook-cost",
            "Cost of a webhook: one node, single messages",
            Load(nodes=1, connections=50),
            (SKEIN_WEBHOOK, SKEIN),
            (Comparison(ACKED, target=0.8), Comparison(DELIVERED, target=0.8), Comparison(CPU)),
        ),
        Case(
            "search-cost",
            "Cost of search: one node, single messages",
            Load(nodes=1, connections=50),
            (SKEIN_SEARCH, SKEIN),
            (Comparison(ACKED, target=0.85), Comparison(CPU)),
        ),
        Case(
            "search-paced",
            "Cost of search: one node, 10,000 single messages/s",
            Load(nodes=1, connections=50, rate=10_000),
            (SKEIN_SEARCH, SKEIN),
            (Comparison(P50), Comparison(P99, target=1.5)),
        ),
    )
}


def _with_64_shards(case: Case) -> Case:
    contestants = (SKEIN_64_SHARDS, case.contestants[1])
    return replace(case, name=f"{case.name}-64", title=f"{case.title}, 64 shards", contestants=contestants)


def _against_baseline(case: Case) -> Case:
    metrics = (P50, P99, CPU) if case.load.rate else (ACKED, CPU)
    title, contestants = f"{case.title}, two builds", (SKEIN_64_SHARDS, BASELINE)
    return Case(f"{case.name}-baseline", title, case.load, contestants, tuple(map(Comparison, metrics)))


_MAIN_CASES = [CASES[name] for name in ("one-batched", "one-single", "three-batched", "three-paced")]
CASES |= {case.name: case for variant in (_with_64_shards, _against_baseline) for case in map(variant, _MAIN_CASES)}
