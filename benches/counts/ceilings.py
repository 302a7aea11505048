"""The ceilings on counts per message: those recorded in a file, and those that the design fixes."""

import json
import math
from dataclasses import dataclass, replace
from pathlib import Path

from .errors import Failure
from .meters import TITLES
from .workloads import WORKLOADS

FILE = Path(__file__).with_name("ceilings.json")
RELEASE_FILE = FILE.with_name("ceilings-release.json")
# Room above a measured value. Only counts that repeat within 2 % have a ceiling.
MARGIN = 0.05
SIGNIFICANT_DIGITS = 3
# The limit that stands for no task per request. It leaves room for the few that timers start.
NO_TASKS = 0.02


@dataclass(frozen=True)
class Ceiling:
    workload: str
    count: str
    limit: float
    # The true count is a whole number, so a fraction is only what the subtraction of the heartbeats has left.
    is_whole: bool = False

    def allows(self, value: float) -> bool:
        return (round(value) if self.is_whole else value) <= self.limit

    def above(self, value: float) -> "Ceiling":
        """Returns this ceiling with the limit for a newly measured value."""
        limit = max(value * (1 + MARGIN), NO_TASKS if self.count == "tasks" else 0)
        decimals = SIGNIFICANT_DIGITS - 1 - math.floor(math.log10(limit))
        limit = round(math.ceil(round(limit * 10**decimals, 6)) / 10**decimals, decimals)
        return replace(self, limit=int(limit) if limit.is_integer() else limit)


# An append, its response and a commit notice, for each of two followers.
FIXED = [Ceiling("replicated", "peer_messages", 6, is_whole=True)]
# These hold for the release build, whatever an update writes to its file.
RELEASE_LIMITS = [
    Ceiling("forwarded", "system_calls", 48),
    Ceiling("forwarded", "peer_messages", 7, is_whole=True),
    Ceiling("chat", "system_calls", 70),
    Ceiling("chat", "syncs", 4),
    Ceiling("chat", "peer_messages", 10),
    Ceiling("saturated", "instructions", 9000),
    Ceiling("saturated", "allocations", 4),
    Ceiling("receipts", "instructions", 10_000),
    Ceiling("receipts", "tasks", NO_TASKS),
    Ceiling("batched", "instructions", 8500),
]


def fixed_for(file: Path) -> list[Ceiling]:
    """Returns the ceilings that apply in addition to those in the file."""
    return FIXED + (RELEASE_LIMITS if file.name == RELEASE_FILE.name else [])


def parse(text: str, file: Path = FILE) -> list[Ceiling]:
    try:
        entries = [(workload, *limit) for workload, limits in json.loads(text).items() for limit in limits.items()]
    except (ValueError, AttributeError) as error:
        raise Failure(f"{file.name} must hold an object of limits for each workload: {error}") from None
    for workload, count, limit in entries:
        if workload not in [known.name for known in WORKLOADS] or count not in TITLES:
            raise Failure(f"{file.name}: {workload}.{count} is not a workload and a count")
        if type(limit) not in (int, float) or not math.isfinite(limit):
            raise Failure(f"{file.name}: {workload}.{count} is not a number")
    return [Ceiling(*entry) for entry in entries]


def to_json(ceilings: list[Ceiling]) -> str:
    limits: dict[str, dict[str, float]] = {}
    for ceiling in ceilings:
        limits.setdefault(ceiling.workload, {})[ceiling.count] = ceiling.limit
    return json.dumps(limits, indent=2) + "\n"
