"""Computes counts per message from the counts of loaded and idle windows."""

from dataclasses import dataclass
from statistics import median, median_low


@dataclass(frozen=True)
class Window:
    seconds: float
    counts: dict[str, int]
    # The index of the meter's reading that ended the window.
    reading: int = 0


@dataclass(frozen=True)
class Estimate:
    """A count per message: the median of the rounds, and each round's value."""

    value: float
    rounds: list[float]

    def median_round(self) -> int:
        return self.rounds.index(median_low(self.rounds))


def per_message(rounds: list[tuple[Window, Window]], messages: int) -> dict[str, Estimate]:
    """Each round is a window in which `messages` messages were sent, and an idle one. Subtracts the work that a node
    does anyway. Both steps take a median, so that rare work, such as starting a journal file, has no effect."""
    estimates = {}
    for name in rounds[0][0].counts:
        idle_per_second = median(idle.counts[name] / idle.seconds for _, idle in rounds)
        values = [(loaded.counts[name] - idle_per_second * loaded.seconds) / messages for loaded, _ in rounds]
        estimates[name] = Estimate(median(values), values)
    return estimates
