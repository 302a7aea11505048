"""Runs a workload under a meter, in loaded and idle windows."""

import math
import shutil
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from .bursts import Crowd, Messages, Receipts
from .chat import Chat
from .cluster import Cluster, Node
from .errors import Disturbed
from .estimate import Estimate, Window, per_message
from .load import Load
from .meters import Meter
from .workloads import Bursts, Workload

ROUNDS = 5
# With few shards, timers are about 2 % of the work, so a rough idle rate is enough.
SHORT_IDLE_S = 0.3

# A loaded and an idle window for each round, and the number of messages in a loaded one.
Recording = tuple[list[tuple[Window, Window]], int]


def measure(skein: Path, workload: Workload, kind: type[Meter], profiles: Path | None) -> dict[str, Estimate]:
    """Returns the meter's counts per message, summed over the nodes. Keeps a profile in the directory `profiles`."""
    meters: list[Meter] = []

    def attach_meter(node: Node) -> list[str]:
        meters.append(kind(node, is_clustered=workload.nodes > 1))
        return meters[-1].wrapper()

    kind.require_support(workload)
    with Cluster.start(skein, workload.nodes, workload.shards, attach_meter) as cluster:
        if workload.bursts:
            rounds, messages = record_bursts(cluster, workload, workload.bursts, meters[0])
        else:
            rounds, messages = record_frames(cluster, workload, meters)
        estimates = per_message(rounds, messages)
        if profiles and meters[0].profiles:
            loaded, _ = rounds[estimates["instructions"].median_round()]
            profiles.mkdir(parents=True, exist_ok=True)
            kept = shutil.copy(meters[0].profiles[loaded.reading], profiles / f"{workload.name}.callgrind")
            print(f"counts: {kept} is the profile of {messages:,} messages", file=sys.stderr)
    return estimates


def record_frames(cluster: Cluster, workload: Workload, meters: list[Meter]) -> Recording:
    frames = meters[0].frames[workload.name]
    with Chat.connect(cluster, workload.pace) if workload.pace else Load.connect(cluster, workload) as load:
        terms = [cluster.terms_led_by(node) for node in cluster.nodes]
        for meter in meters:
            meter.begin()
        # The first frames fill caches and grow buffers, and valgrind translates the code that they run.
        load.send(frames)
        recorder = Recorder(meters)
        rounds = [recorder.round(lambda: load.send(frames), load.keep_alive) for _ in range(ROUNDS)]
        if terms != [cluster.terms_led_by(node) for node in cluster.nodes]:
            raise Disturbed("a shard changed its leader during the measurement")
    return rounds, frames * workload.messages_per_frame


def record_bursts(cluster: Cluster, workload: Workload, shape: Bursts, meter: Meter) -> Recording:
    with Crowd.connect(cluster, shape) as crowd:
        receipts = Receipts(crowd, (1 + ROUNDS) * shape.per_window) if shape.of_receipts else None
        load = receipts or Messages(crowd, workload.messages_per_frame)
        meter.begin()
        messages = sum(load.burst() for _ in range(shape.per_window))
        crowd.keep_alive()
        recorder, rounds = Recorder([meter]), []
        for _ in range(ROUNDS):
            for _ in range(shape.per_window):
                load.burst()
            rounds.append((recorder.close_window_after(0), recorder.close_window_after(SHORT_IDLE_S)))
        if receipts:
            receipts.require_stored()
    return rounds, messages


class Recorder:
    """Divides time into windows. Each starts where the previous one ended."""

    def __init__(self, meters: list[Meter]) -> None:
        self.meters, self.windows = meters, 0
        self.totals, self.since = self.read(), time.monotonic()

    def round(self, send: Callable[[], None], keep_alive: Callable[[], None]) -> tuple[Window, Window]:
        """Returns a loaded and an idle window of the same length. That is a whole number of seconds, and so a multiple
        of the periods of a node's frequent timers."""
        send()
        seconds = math.ceil(time.monotonic() - self.since)
        keep_alive()
        loaded = self.close_window_after(seconds)
        keep_alive()
        return loaded, self.close_window_after(seconds)

    def close_window_after(self, seconds: float) -> Window:
        time.sleep(max(0.0, self.since + seconds - time.monotonic()))
        now, totals = time.monotonic(), self.read()
        self.windows += 1
        counts = {name: total - self.totals[name] for name, total in totals.items()}
        window = Window(now - self.since, counts, reading=self.windows)
        self.totals, self.since = totals, now
        return window

    def read(self) -> Counter[str]:
        totals: Counter[str] = Counter()
        for meter in self.meters:
            totals.update(meter.read())
        return totals
