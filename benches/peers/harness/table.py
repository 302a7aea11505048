"""Renders results as a Markdown table."""

from . import text
from .results import Results
from .summary import Row, summarize

COLUMNS = ("Case", "Measurement", "Rounds", "Skein", "Compared with", "Ratio (range)", "Target", "Also measured")
METHOD = "Figures are medians. A ratio is the median of the ratios within each round."


def render(results: Results) -> str:
    lines = [_line(COLUMNS), "|---" * len(COLUMNS) + "|", *(_line(_cells(row)) for row in summarize(results))]
    lines += ["", METHOD, *results.conditions()]
    if failures := _failures(results):
        lines += ["", "Failures:", "", *failures]
    return "\n".join(lines) + "\n"


def _cells(row: Row) -> tuple[str, ...]:
    ours = text.figure(row.figures[row.case.contestants[0]])
    theirs, *others = (f"{text.figure(row.figures[each])} ({each.label})" for each in row.case.contestants[1:])
    target = f"**{text.target(row)}**" if row.is_target_met() is False else text.target(row)
    label = row.comparison.metric.label
    return f"`{row.case.name}`", label, str(row.rounds), ours, theirs, text.ratio(row), target, "; ".join(others)


def _line(cells: tuple[str, ...]) -> str:
    return f"| {' | '.join(cells)} |"


def _failures(results: Results) -> list[str]:
    return [
        f"- `{name}`, round {number}, `{contestant}`: {outcome.failure}"
        for name, rounds in results.cases.items()
        for number, outcomes in enumerate(rounds, start=1)
        for contestant, outcome in sorted(outcomes.items())
        if outcome.failure
    ]
