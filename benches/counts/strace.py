"""Counts the system calls in the output of `strace --follow-forks`."""

import re

# A call that another thread interrupts takes two lines. The second, `<... NAME resumed>`, does not match.
CALL = re.compile(rb"^\d+ +\w+\(", re.MULTILINE)


def count_calls(trace: bytes) -> int:
    return len(CALL.findall(trace))
