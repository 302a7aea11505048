"""Runs a workload under a meter, in windows that are alternately loaded and idle."""

import math
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from .cluster import Cluster, Node
from .errors import Disturbed
from .estimate import Estimate, Window, per_message
from .load import Load, Workload
from .meters import Meter

ROUNDS = 5


def measure(skein: Path, workload: Workload, kind: type[Meter]) -> dict[str, Estimate]:
    """Returns the meter's counts per message, summed over the nodes."""
    meters: list[Meter] = []

    def attach_meter(node: Node) -> list[str]:
        meters.append(kind(node, is_clustered=workload.nodes > 1))
        return meters[-1].wrapper()

    frames = kind.frames_for(workload)
    with Cluster.start(skein, workload.nodes, attach_meter) as cluster, Load.connect(cluster, workload) as load:
        terms = [cluster.terms_led_by(node) for node in cluster.nodes]
        for meter in meters:
            meter.begin()
        # The first frames fill caches and grow buffers, and valgrind translates the code that they run.
        load.send(frames)
        recorder = Recorder(meters, load.keep_alive)
        rounds = [recorder.round(lambda: load.send(frames)) for _ in range(ROUNDS)]
        if terms != [cluster.terms_led_by(node) for node in cluster.nodes]:
            raise Disturbed("a shard changed its leader during the measurement")
    return per_message(rounds, frames * workload.messages_per_frame)


class Recorder:
    """Divides time into windows. Each starts where the previous one ended."""

    def __init__(self, meters: list[Meter], keep_alive: Callable[[], None]) -> None:
        self.meters, self.keep_alive = meters, keep_alive
        self.totals, self.since = self.read(), time.monotonic()

    def round(self, send: Callable[[], None]) -> tuple[Window, Window]:
        """Returns a loaded and an idle window of the same length. That is a whole number of seconds, and so a multiple
        of the periods of a node's frequent timers."""
        send()
        seconds = math.ceil(time.monotonic() - self.since)
        return self.close_window_after(seconds), self.close_window_after(seconds)

    def close_window_after(self, seconds: int) -> Window:
        self.keep_alive()
        time.sleep(max(0.0, self.since + seconds - time.monotonic()))
        now, totals = time.monotonic(), self.read()
        window = Window(now - self.since, {name: total - self.totals[name] for name, total in totals.items()})
        self.totals, self.since = totals, now
        return window

    def read(self) -> Counter[str]:
        totals: Counter[str] = Counter()
        for meter in self.meters:
            totals.update(meter.read())
        return totals
