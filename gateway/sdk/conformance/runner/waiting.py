"""Failures, and waiting for conditions."""

import time
from collections.abc import Callable

# Generous, because it only limits how long a failing scenario takes.
DEADLINE_SECONDS = 60
# The pause between two attempts grows with the time waited, so that a long wait costs little CPU time.
POLL_SECONDS_MIN = 0.02
POLL_SECONDS_MAX = 0.5


class Failure(Exception):
    """A step did not have the expected result."""


class NotYet(Failure):
    """A check failed, but may pass later."""


def eventually(check: Callable[[], None]) -> None:
    """Repeats `check` until it no longer raises `NotYet`. At the deadline, that error is the failure."""
    started = time.monotonic()
    while True:
        try:
            return check()
        except NotYet:
            if (waited := time.monotonic() - started) > DEADLINE_SECONDS:
                raise
            time.sleep(min(POLL_SECONDS_MIN + waited / 5, POLL_SECONDS_MAX))
