"""Compares counts with their ceilings, or finds new ceilings."""

import sys
from collections.abc import Callable, Iterator
from statistics import median

from .ceilings import Ceiling
from .errors import Disturbed, Failure
from .estimate import Estimate
from .meters import METERS, Meter
from .workloads import WORKLOADS, Workload

Measure = Callable[[Workload, type[Meter]], dict[str, Estimate]]

# A regression shows in every attempt, and a stall of the machine does not.
ATTEMPTS_MAX = 3
UPDATE_RUNS = 3


def check(ceilings: list[Ceiling], measure: Measure) -> list[str]:
    """Returns a message for each ceiling that was exceeded in every attempt."""
    exceeded = []
    for workload, meter, some in by_measurement(ceilings):
        lowest = lowest_values(workload, meter, some, measure)
        for ceiling, value in lowest.items():
            line = f"{workload.name}.{ceiling.count}: {value:,.2f} per message, ceiling {ceiling.limit:,}"
            print(line, flush=True)
            if not ceiling.allows(value):
                exceeded.append(line)
    return exceeded


def update(ceilings: list[Ceiling], measure: Measure) -> list[Ceiling]:
    """Returns the same ceilings, each with a limit above the median of several runs."""
    updated = {}
    for workload, meter, some in by_measurement(ceilings):
        runs = [measure(workload, meter) for _ in range(UPDATE_RUNS)]
        for ceiling in some:
            values = [value_for(ceiling, run) for run in runs]
            updated[ceiling] = ceiling.above(median(values))
            found = f"{median(values):,.2f} per message, from {min(values):,.2f} to {max(values):,.2f}"
            change = f"ceiling {ceiling.limit:,} -> {updated[ceiling].limit:,}"
            print(f"{workload.name}.{ceiling.count}: {found}, {change}", flush=True)
    return [updated[ceiling] for ceiling in ceilings]


def by_measurement(ceilings: list[Ceiling]) -> Iterator[tuple[Workload, type[Meter], list[Ceiling]]]:
    for workload in WORKLOADS:
        for meter in METERS:
            if some := [one for one in ceilings if one.workload == workload.name and one.count in meter.counts]:
                yield workload, meter, some


def lowest_values(
    workload: Workload, meter: type[Meter], ceilings: list[Ceiling], measure: Measure
) -> dict[Ceiling, float]:
    """Measures until the ceilings hold, or the attempts are used up."""
    runs: list[dict[str, Estimate]] = []
    lowest: dict[Ceiling, float] = {}
    for _ in range(ATTEMPTS_MAX):
        try:
            runs.append(require_steady_idle_work(measure(workload, meter)))
        except Disturbed as why:
            print(f"counts: attempt discarded: {why}", file=sys.stderr)
            continue
        lowest = {ceiling: min(value_for(ceiling, run) for run in runs) for ceiling in ceilings}
        if all(ceiling.allows(value) for ceiling, value in lowest.items()):
            break
    if not runs:
        raise Failure(f"all {ATTEMPTS_MAX} attempts to measure the workload {workload.name} were disturbed")
    return lowest


def require_steady_idle_work(run: dict[str, Estimate]) -> dict[str, Estimate]:
    """A node that lacks CPU time skips timers, so more can be subtracted from a window than it has counted."""
    if "instructions" in run and run["instructions"].value < 0:
        raise Disturbed("the node ran more instructions while idle than under load")
    return run


def value_for(ceiling: Ceiling, run: dict[str, Estimate]) -> float:
    """A count of zero would pass every ceiling, but means that the meter no longer sees the work. Only
    tasks may be absent: their meter proves in the warm-up that it sees them."""
    if ceiling.count not in run or (run[ceiling.count].value <= 0 and ceiling.count != "tasks"):
        raise Failure(f"{ceiling.workload}.{ceiling.count} has a ceiling, but nothing was counted")
    return run[ceiling.count].value
