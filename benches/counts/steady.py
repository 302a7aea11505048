"""Counts of nodes under a steady load from `skein bench send`, which pacing bounds on any machine that keeps up."""

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from time import monotonic
from typing import Any

from . import metrics
from .cluster import Cluster, run
from .errors import Failure

SECONDS = 10
# Several times as long as the caches reach back, so that one which only grows exceeds its limit.
CACHE_SECONDS = 30
# Long enough for the window to be full, and to move on.
DEDUP_SECONDS = 190
# Entries are averaged over this many samples, so that the burst which a quiet node may begin with counts little.
ENTRY_SPAN_SAMPLES = 10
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
    return peak_mib(skein, rate, CACHE_SECONDS, ["tails", "journal_cache"])


def peak_dedup_mib_per_1000(skein: Path, rate: int) -> float:
    return peak_mib(skein, rate, DEDUP_SECONDS, ["dedup"]) / (rate / 1000)


def peak_mib(skein: Path, rate: int, seconds: int, parts: list[str]) -> float:
    def used(page: str) -> int:
        return sum(metrics.total(page, "skein_memory_used_bytes", part=part) for part in parts)

    with Cluster.start(skein, size=1, shards=3, wrapper=lambda _: []) as cluster:
        return max(used(page) for _, page in pages_under_load(cluster, rate, seconds)) / 2**20


def entries_per_second_of_a_node(skein: Path, rate: int) -> float:
    """Every node applies the entries of all three, which have one worker thread each."""
    with Cluster.start(skein, size=3, shards=63, wrapper=lambda _: []) as cluster:
        pages = pages_under_load(cluster, rate, SECONDS)
        samples = [(time, metrics.total(page, "skein_shard_applied_index")) for time, page in pages]
    spans = zip(samples, samples[ENTRY_SPAN_SAMPLES:], strict=False)
    return max((last - first) / (ended - began) for (began, first), (ended, last) in spans) / 3


def pages_under_load(cluster: Cluster, rate: int, seconds: int) -> list[tuple[float, str]]:
    """Returns the first node's /metrics page and its time, twice a second."""
    node, pages = cluster.nodes[0], []
    target = ["--server", f"127.0.0.1:{node.port}", "--data-dir", str(cluster.root)]
    with ThreadPoolExecutor() as pool:
        load = pool.submit(send, cluster.skein, rate, seconds, *target)
        while not wait([load], timeout=0.5).done:
            pages.append((monotonic(), node.process.get("/metrics")))
        load.result()
    return pages


def send(skein: Path, rate: int, seconds: int, *flags: str) -> Any:
    load = ["--connections", "50", "--batch", "1", "--rate", str(rate), "--seconds", str(seconds)]
    report = json.loads(run(skein, "bench", "send", *load, *flags, "--no-baselines", "-o", "json", lasts_s=seconds))
    require_rate("the node", report["sends_per_s"], rate)
    return report


def require_rate(who: str, reached: float, rate: int) -> None:
    if reached < rate * SHARE_OF_RATE_MIN:
        raise Failure(f"{who} took only {reached:,.0f} of {rate:,} messages/s: use a release build and an idle machine")


BOUNDS = [
    Bound("syncs a second", 5000, 1500, syncs_per_second),
    Bound("webhook requests for a message", 10_000, 0.1, webhook_requests_per_message),
    Bound("MiB in the tails and the journal's cache", 20_000, 128, peak_cache_mib),
    Bound("MiB in the dedup window for each 1,000 messages/s", 5000, 3, peak_dedup_mib_per_1000),
    Bound("entries a second that a node proposes with 63 shards", 3000, 550, entries_per_second_of_a_node),
]
