"""Computes a node's rate, p99 and memory over time from samples of its metrics."""

import math
import re
from dataclasses import dataclass
from itertools import pairwise

from . import text
from .errors import RunFailed

MIB = 2**20
# The first and the last of these parts of a run are compared. In ten minutes, each is a minute.
PARTS = 10
LAST_OVER_FIRST_TARGET = 0.8


@dataclass(frozen=True)
class Sample:
    seconds: float
    acked: float
    resident_bytes: float
    sends_within: dict[float, float]
    """The number of send requests so far that were durable within each bound, in seconds."""

    @staticmethod
    def parse(seconds: float, page: str) -> "Sample":
        buckets = _find('skein_send_to_durable_seconds_bucket{le="([^"]+)"}', page)
        return Sample(
            seconds,
            float(_find("skein_messages_sent_total", page)[0][1]),
            float(_find("skein_memory_resident_bytes", page)[0][1]),
            {float(bucket[1]): float(bucket[2]) for bucket in buckets},
        )


@dataclass(frozen=True)
class Interval:
    end_seconds: float
    acked_per_s: float
    p99_ms: float | None
    """None if no send finished."""
    resident_mib: float

    @staticmethod
    def between(start: Sample, end: Sample) -> "Interval":
        rate = (end.acked - start.acked) / (end.seconds - start.seconds)
        sends = {bound: count - start.sends_within[bound] for bound, count in end.sends_within.items()}
        return Interval(end.seconds, rate, _p99_ms(sends), end.resident_bytes / MIB)


def intervals(samples: list[Sample]) -> list[Interval]:
    return [Interval.between(*pair) for pair in pairwise(samples)]


def summarize(samples: list[Sample]) -> list[str]:
    """Returns sentences that compare the end of a run with its start."""
    steps = (len(samples) - 1) // PARTS
    first, last = Interval.between(samples[0], samples[steps]), Interval.between(samples[-1 - steps], samples[-1])
    if not first.acked_per_s:
        raise RunFailed("no message was acknowledged at the start of the run")
    ratio, span = last.acked_per_s / first.acked_per_s, f"{samples[-1].seconds / PARTS:.0f} s"
    verdict = "met" if ratio >= LAST_OVER_FIRST_TARGET else "missed"
    peak_mib = max(sample.resident_bytes for sample in samples) / MIB
    mib_per_thousand = last.resident_mib * 1000 / last.acked_per_s if last.acked_per_s else math.inf
    return [
        f"First {span}: {text.number(first.acked_per_s)} messages/s. Last {span}: {text.number(last.acked_per_s)}. "
        f"Last over first: {text.number(ratio)} × (at least {LAST_OVER_FIRST_TARGET} ×: {verdict}).",
        f"Resident memory: at most {text.number(peak_mib)} MiB. "
        f"At the end, {text.number(mib_per_thousand)} MiB for each 1,000 messages/s, caches included.",
    ]


def _p99_ms(within: dict[float, float]) -> float | None:
    """Interpolates within a bucket, as Prometheus does. Above the highest finite bound, returns that bound."""
    rank = 0.99 * within[math.inf]
    for (low, below), (high, count) in pairwise([(0.0, 0.0), *sorted(within.items())]):
        if below < rank <= count:
            return 1000 * (low if math.isinf(high) else low + (high - low) * (rank - below) / (count - below))
    return None


def _find(series: str, page: str) -> list[re.Match[str]]:
    """Returns the lines that match the pattern. The last group of each is its value."""
    if lines := list(re.finditer(rf"^{series} (\S+)$", page, re.MULTILINE)):
        return lines
    raise RunFailed(f"/metrics has no {series.partition('{')[0]}")
