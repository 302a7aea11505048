"""Measures every count, and formats the results."""

import json
from dataclasses import asdict

from .check import Measure
from .errors import Disturbed, Unsupported
from .estimate import Estimate
from .meters import METERS, TITLES, Meter
from .workloads import Workload

# For each count, its estimate or the reason why there is none. One node has no entry for peer messages.
Column = dict[str, Estimate | str]


def measure_all(workload: Workload, measure: Measure, meters: list[type[Meter]] = METERS) -> Column:
    column: Column = {}
    for meter in meters:
        try:
            column |= measure(workload, meter)
        except (Disturbed, Unsupported) as why:
            column |= dict.fromkeys(meter.counts, str(why))
    return column


def to_markdown(columns: dict[Workload, Column]) -> str:
    lines = [row("Per message", [workload.title for workload in columns]), "|---|" + "---:|" * len(columns)]
    names = [name for name in TITLES if any(name in column for column in columns.values())]
    lines += [row(TITLES[name], [cell(column.get(name)) for column in columns.values()]) for name in names]
    reasons = [line for workload, column in columns.items() for line in reason_lines(workload, column)]
    return "\n".join([*lines, "", "Not measured:", "", *reasons] if reasons else lines)


def to_json(columns: dict[Workload, Column]) -> str:
    def entry(result: Estimate | str) -> dict[str, object]:
        return {"not_measured": result} if isinstance(result, str) else asdict(result)

    entries = {load.name: {name: entry(result) for name, result in column.items()} for load, column in columns.items()}
    return json.dumps(entries, indent=2)


def reason_lines(workload: Workload, column: Column) -> list[str]:
    titles: dict[str, list[str]] = {}
    for name, result in column.items():
        if isinstance(result, str):
            titles.setdefault(result, []).append(TITLES[name].lower())
    return [f"- {workload.title} ({', '.join(some)}): {reason}" for reason, some in titles.items()]


def row(title: str, cells: list[str]) -> str:
    return f"| {' | '.join([title, *cells])} |"


def cell(result: Estimate | str | None) -> str:
    if result is None:
        return "no peers"
    if isinstance(result, str):
        return "not measured"
    decimals = 0 if result.value >= 100 else 1 if result.value >= 10 else 2
    return f"{result.value:z,.{decimals}f}"
