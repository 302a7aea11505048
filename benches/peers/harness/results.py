"""The contents of results.json: the outcome of every run, and the conditions of the race."""

import json
import statistics
from dataclasses import asdict, dataclass, field
from pathlib import Path

from .cases import CASES, SKEIN
from .errors import SetupError
from .machine import Machine

Figures = dict[str, float]
"""Values by metric key."""
SHARDS_KEY = "shards"
"""The figure that holds the number of shards that Skein reported."""
STOLEN_KEY = "stolen"
"""The figure that holds the share of the measured time for which the hypervisor stopped the machine."""


@dataclass(frozen=True)
class Outcome:
    """One contestant's figures in one round, or else the cause of its failure."""

    figures: Figures = field(default_factory=dict)
    failure: str | None = None


Round = dict[str, Outcome]
"""Outcomes by contestant key, in running order."""


@dataclass(frozen=True)
class Results:
    started: str
    machine: Machine
    versions: dict[str, str]
    seconds: float
    shards: int | None
    """The value of --shards."""
    cases: dict[str, list[Round]] = field(default_factory=dict)
    """The completed rounds, by case name."""

    def conditions(self) -> list[str]:
        """Sentences that belong beside any figure of this race."""
        versions = ", ".join(f"{name} {version}" for name, version in self.versions.items())
        return [
            f"{versions}. Skein has {self._shards()}. Runs of {self.seconds:g} s on {self.started[:10]}.",
            f"Servers and load share {self.machine}.",
            *self._steal_time(),
        ]

    def _steal_time(self) -> list[str]:
        shares = [100 * each.figures[STOLEN_KEY] for each in self._outcomes() if STOLEN_KEY in each.figures]
        if not shares:
            return []
        median, worst = statistics.median(shares), max(shares)
        return [f"The machine stood still for {median:.1f} % of the median run, and {worst:.1f} % of the worst."]

    def _outcomes(self) -> list[Outcome]:
        return [outcome for rounds in self.cases.values() for each in rounds for outcome in each.values()]

    def _shards(self) -> str:
        if self.shards:
            return f"{self.shards} shards"
        runs = (each[SKEIN.key].figures for rounds in self.cases.values() for each in rounds if SKEIN.key in each)
        counts = " or ".join(map(str, sorted({run[SHARDS_KEY] for run in runs if SHARDS_KEY in run})))
        return f"its default {counts or 'number of'} shards unless noted"

    def has_failures(self) -> bool:
        return any(outcome.failure for outcome in self._outcomes())

    def save(self, path: Path) -> None:
        """Replaces the file atomically, so that an interruption keeps the previous version."""
        temporary = path.with_suffix(".tmp")
        temporary.write_text(json.dumps(asdict(self), indent=2) + "\n")
        temporary.replace(path)

    @staticmethod
    def load(path: Path) -> "Results":
        try:
            stored = json.loads(path.read_text())
            cases = {
                name: [
                    {who.key: Outcome(**each[who.key]) for who in CASES[name].narrowed_to(rounds[0]).contestants}
                    for each in rounds
                ]
                for name, rounds in stored["cases"].items()
            }
            return Results(**stored | {"machine": Machine(**stored["machine"]), "cases": cases})
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise SetupError(f"{path} does not hold the results of a race: {error!r}") from None
