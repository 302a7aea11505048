"""Matches the lines of a scenario to steps. A step is a pattern, whose groups are the arguments of its function."""

import re
from collections.abc import Callable
from typing import TypeVar

from waiting import Failure
from world import World

Step = TypeVar("Step", bound=Callable[..., None])
STEPS: list[tuple[re.Pattern[str], Callable[..., None]]] = []
UNDER_ROOT = r"(?: under (\w+))?"
IN_CONVERSATION = r"(?: in (\w+))?"


def run_step(world: World, line: str) -> None:
    for pattern, function in STEPS:
        if match := pattern.fullmatch(line):
            return function(world, *match.groups())
    raise Failure("unknown step")


def step(pattern: str) -> Callable[[Step], Step]:
    def register(function: Step) -> Step:
        STEPS.append((re.compile(pattern), function))
        return function

    return register


def expand(texts: str) -> list[str]:
    """Splits a list of texts into words, and expands ranges such as `m1..m50`."""
    words: list[str] = []
    for word in texts.split():
        if match := re.fullmatch(r"(\D+)(\d+)\.\.\1(\d+)", word):
            words += [f"{match[1]}{number}" for number in range(int(match[2]), int(match[3]) + 1)]
        elif word != "nothing":
            words.append(word)
    return words
