"""The search for the highest rate that a server sustains with low latency."""

import math
from collections.abc import Callable

P99_LIMIT_MS = 10
PROBE_SECONDS = 2.0
PROBE_WARMUP_SECONDS = 0.5
# Five probes narrow these eight doublings to a quarter of a doubling, which is 19 %.
RATE_RANGE = (1000, 256_000)
PROBES = 5


def search(is_sustained: Callable[[int], bool]) -> int:
    """Bisects the range on a logarithmic scale. Returns the highest rate that passed a probe, or 0 if none did."""
    low, high = RATE_RANGE
    best = 0
    for _ in range(PROBES):
        rate = int(round(math.sqrt(low * high), -1))
        if is_sustained(rate):
            low = best = rate
        else:
            high = rate
    return best
