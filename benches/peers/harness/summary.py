"""Reduces the rounds of a race to medians and paired ratios.

A contestant that failed in any round of a case gets neither a figure nor a ratio there, because the median of its other
rounds would hide the failure.
"""

import math
import statistics
from collections.abc import Sequence
from dataclasses import dataclass

from .cases import CASES, Case, Comparison, Contestant, Metric
from .results import Results, Round


@dataclass(frozen=True)
class Spread:
    median: float
    low: float
    high: float

    @staticmethod
    def of(values: Sequence[float]) -> "Spread":
        return Spread(statistics.median(values), min(values), max(values))


@dataclass(frozen=True)
class Row:
    """One comparison of one case."""

    case: Case
    comparison: Comparison
    rounds: int
    figures: dict[Contestant, Spread | None]
    """None for a contestant that failed."""
    ratio: Spread | None

    def is_target_met(self) -> bool | None:
        target = self.comparison.target
        if target is None or self.ratio is None:
            return None
        return self.ratio.median >= target if self.comparison.metric.higher_is_better else self.ratio.median <= target


def summarize(results: Results) -> list[Row]:
    return [
        _row(CASES[name].narrowed_to(rounds[0]), comparison, rounds)
        for name, rounds in results.cases.items()
        if rounds
        for comparison in CASES[name].comparisons
    ]


def paired_ratio(ours: Sequence[float], theirs: Sequence[float]) -> Spread | None:
    """Divides round by round, which cancels the drift of the machine. A round in which both are 0 has no ratio."""
    ratios = [a / b if b else math.inf for a, b in zip(ours, theirs, strict=True) if a or b]
    return Spread.of(ratios) if ratios else None


def _row(case: Case, comparison: Comparison, rounds: list[Round]) -> Row:
    series = {contestant: _series(contestant, comparison.metric, rounds) for contestant in case.contestants}
    ours, theirs = (series[contestant] for contestant in case.contestants[:2])
    figures = {contestant: Spread.of(values) if values else None for contestant, values in series.items()}
    return Row(case, comparison, len(rounds), figures, paired_ratio(ours, theirs) if ours and theirs else None)


def _series(contestant: Contestant, metric: Metric, rounds: list[Round]) -> list[float] | None:
    outcomes = [each[contestant.key] for each in rounds]
    if any(outcome.failure for outcome in outcomes):
        return None
    return [outcome.figures[metric.key] for outcome in outcomes]
