"""Builds results for the tests."""

from ..cases import CASES
from ..machine import Machine
from ..results import Outcome, Results

MACHINE = Machine("Example CPU", 2, 8.0, "Linux 6.1", "ext4")


def results_of(name: str, *rounds: tuple[float | str, ...]) -> Results:
    """Each round has a value per contestant: its figure for every metric of the case, or the cause of its failure."""
    case = CASES[name]

    def outcome(value: float | str) -> Outcome:
        if isinstance(value, str):
            return Outcome(failure=value)
        return Outcome({comparison.metric.key: value for comparison in case.comparisons})

    keys = [contestant.key for contestant in case.contestants[: len(rounds[0])]]
    outcomes = [dict(zip(keys, map(outcome, values), strict=True)) for values in rounds]
    return Results("2030-01-02T03:04:05+00:00", MACHINE, {"Skein": "1.2.3"}, 5.0, 64, {name: outcomes})
