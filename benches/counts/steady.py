"""Counts of one node under a steady load from `skein bench send`, which pacing bounds on any machine that keeps up."""

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from . import metrics
from .cluster import Cluster, run
from .errors import Failure

SECONDS = 10
# Several times as long as the caches reach back, so that one which only grows exceeds its limit.
CACHE_SECONDS = 30
# A node that falls behind does less of everything, and would pass.
SHARE_OF_RATE_MIN = 0.97


@dataclass(frozen=True)
class Bound:
    what: str
    rate: int
    limit: float
    measure: Callable[[Path, int], float]


def check(skein: Path) -> None:
    exceeded = []
    for bound in BOUNDS:
        value = bound.measure(skein, bound.rate)
        line = f"{bound.what} at {bound.rate:,} messages/s: {value:,.4g}, limit {bound.limit:,}"
        print(line, flush=True)
        if not 0 < value <= bound.limit:
            exceeded.append(line)
    if exceeded:
        raise Failure("\n  ".join(["above the limit, or not counted:", *exceeded]))


def syncs_per_second(skein: Path, rate: int) -> float:
    return float(send(skein, rate, SECONDS)["journal"]["syncs_per_s"])


def webhook_requests_per_message(skein: Path, rate: int) -> float:
    webhook = send(skein, rate, SECONDS, "--webhook")["webhook"]
    require_rate("the webhook", webhook["events_per_s"], rate)
    return float(webhook["requests_per_s"] / webhook["events_per_s"])


def peak_cache_mib(skein: Path, rate: int) -> float:
    with ThreadPoolExecutor() as pool, Cluster.start(skein, size=1, shards=3, wrapper=lambda _: []) as cluster:
        node, peak = cluster.nodes[0], 0
        target = ["--server", f"127.0.0.1:{node.port}", "--data-dir", str(cluster.root)]
        load = pool.submit(send, skein, rate, CACHE_SECONDS, *target)
        while not wait([load], timeout=1).done:
            page = node.process.get("/metrics")
            parts = [metrics.total(page, "skein_memory_used_bytes", part=part) for part in ("tails", "journal_cache")]
            peak = max(peak, sum(parts))
        load.result()
    return peak / 2**20


def send(skein: Path, rate: int, seconds: int, *flags: str) -> Any:
    load = ["--connections", "50", "--batch", "1", "--rate", str(rate), "--seconds", str(seconds)]
    report = json.loads(run(skein, "bench", "send", *load, *flags, "--no-baselines", "-o", "json"))
    require_rate("the node", report["sends_per_s"], rate)
    return report


def require_rate(who: str, reached: float, rate: int) -> None:
    if reached < rate * SHARE_OF_RATE_MIN:
        raise Failure(f"{who} took only {reached:,.0f} of {rate:,} messages/s: use a release build and an idle machine")


BOUNDS = [
    Bound("syncs a second", 5000, 1500, syncs_per_second),
    Bound("webhook requests for a message", 10_000, 0.1, webhook_requests_per_message),
    Bound("MiB in the tails and the journal's cache", 20_000, 128, peak_cache_mib),
]
