"""Formats the figures that the table and the chart have in common."""

import math

from .summary import Row, Spread


def number(value: float) -> str:
    """Rounds to three significant digits. More would suggest a precision that the runs do not have."""
    if math.isinf(value):
        return "∞"
    rounded = float(f"{value:.3g}")
    return f"{rounded:,.0f}" if rounded >= 1000 else f"{rounded:g}"


def figure(spread: Spread | None) -> str:
    if spread is None:
        return "failed"
    return number(spread.median) if spread.median else "no rate passed"


def ratio(row: Row) -> str:
    if row.ratio is None:
        return "no ratio"
    median = f"{number(row.ratio.median)} ×"
    return f"{median} ({number(row.ratio.low)} to {number(row.ratio.high)})" if row.rounds > 1 else median


def target(row: Row) -> str:
    if row.comparison.target is None:
        return ""
    bound = "at least" if row.comparison.metric.higher_is_better else "at most"
    verdict = {True: "met", False: "missed", None: "not measured"}[row.is_target_met()]
    return f"{bound} {row.comparison.target:g} ×: {verdict}"
