"""Reads instructions and call counts from a callgrind profile written with `OPTIONS`."""

import re
from collections import Counter
from dataclasses import dataclass
from functools import cache

from .errors import Failure

# The functions through which Rust's global allocator calls mimalloc. None of them calls another.
ALLOCATE_SMALL, ALLOCATE = "mi_wmalloc_small", "mi_malloc"
ALLOCATORS = (
    *(ALLOCATE_SMALL, ALLOCATE, "mi_malloc_aligned"),
    *("mi_wzalloc_small", "mi_zalloc", "mi_zalloc_aligned"),
    *("mi_realloc", "mi_realloc_aligned"),
)
# tokio calls this through a task's vtable each time that it runs the task, so it is never inlined.
POLL_TASK = "tokio::runtime::task::raw::poll"
# tokio calls this for each task that is spawned, except in the blocking pool.
SPAWN_TASK = "<tokio::runtime::task::list::OwnedTasks>::bind_inner"
# Makes tens of thousands of allocations every ten seconds. On a slow machine, most windows would hold such a burst.
HEAP_CLEAN_UP = "skein::allocator::collect_if_due"
# With debug assertions, openraft validates its state at every access. That would be two thirds of the instructions.
RAFT_VALIDATION = "<validit::valid::Valid<*> as core::ops::deref::Deref>::deref"
# Where that function is inlined, callgrind counts its callees. Their instructions are subtracted afterwards.
RAFT_VALIDATORS = " as validit::validate::Validate>::validate"
# The costliest work that only a timer starts. A loaded node skips ticks, so the idle rate would subtract too much.
TIMERS = (
    "<gateway::backend::combined::CombinedCore>::find_sources::{closure#0}",
    "<sequencer::node::maintenance::monitor::DiskHealthMonitor>::run::{closure#0}",
    "sequencer::node::maintenance::repair::task::run::{closure#0}",
    "<sequencer::node::memory::governor::MemoryGovernor>::run::{closure#0}",
    "<sequencer::raft::ticker::Schedule>::tick",
)
# The innermost type arguments in a name.
TYPE_ARGUMENTS = re.compile(r"(?<=\w)(::)?<[^<>]*>")

OPTIONS = [
    "--compress-strings=no",
    "--dump-line=no",
    # In this order, these count the instructions of everything except the clean-up and the validation.
    f"--toggle-collect={HEAP_CLEAN_UP}",
    f"--toggle-collect={RAFT_VALIDATION}",
    "--collect-atstart=yes",
    # Its calls are counted all the same, so the names of the callers have to tell its allocations apart.
    f"--separate-callers8={ALLOCATE}",
]


@dataclass(frozen=True)
class Profile:
    instructions: int
    calls: Counter[str]

    @staticmethod
    def parse(text: str) -> "Profile":
        instructions, callee = None, ""
        calls: Counter[str] = Counter()
        for key, value in re.findall(r"^(cfn=|calls=|totals: )(.*)$", text, re.MULTILINE):
            if key == "cfn=":
                callee = HEAP_CLEAN_UP if HEAP_CLEAN_UP in value else bare_name(value)
            elif key == "calls=":
                calls[callee] += int(value.split()[0])
            else:
                instructions = int(value.split()[0])
        if instructions is None:
            raise Failure("the callgrind profile is incomplete: it has no totals")
        costs = read_costs(text)
        timers = sum(cost for (caller, _), cost in costs.items() if "'" not in caller and bare_name(caller) in TIMERS)
        return Profile(instructions - timers - instructions_within(costs, RAFT_VALIDATORS), calls)

    def allocations(self) -> int:
        return sum(self.calls[name] for name in ALLOCATORS)

    def task_polls(self) -> int:
        return self.calls[POLL_TASK]

    def tasks(self) -> int:
        return self.calls[SPAWN_TASK]

    def require_calls(self) -> None:
        """Fails unless the profile has the calls that serving a new connection makes."""
        for name in (ALLOCATE_SMALL, POLL_TASK, SPAWN_TASK):
            if not self.calls[name]:
                raise Failure(f"callgrind saw no call of {name}: the function has been inlined or renamed")


@cache
def bare_name(name: str) -> str:
    """Returns a function's name without type arguments, and without the depth or callers that callgrind appends."""
    name, removed = name.replace("->", ""), 1
    while removed:
        name, removed = TYPE_ARGUMENTS.subn("", name)
    return name.partition("'")[0]


def read_costs(text: str) -> Counter[tuple[str, str]]:
    """Returns the instructions by caller and callee. A function's own instructions have no callee."""
    costs: Counter[tuple[str, str]] = Counter()
    caller = callee = ""
    for key, value in re.findall(r"^(fn=|cfn=|[-+*\d]* (?=\d+$))(.*)$", text, re.MULTILINE):
        if key == "fn=":
            caller, callee = value, ""
        elif key == "cfn=":
            callee = value
        else:
            costs[caller, callee] += int(value)
            callee = ""
    return costs


def instructions_within(costs: Counter[tuple[str, str]], name: str) -> int:
    """Returns the instructions of the functions whose names contain `name`, and of their callees. A callee that leads
    back to such a function is left out, so that nothing counts twice."""
    leading_back = {caller for caller, _ in costs if name in caller}
    while more := {caller for caller, callee in costs if callee in leading_back} - leading_back:
        leading_back |= more
    return sum(cost for (caller, callee), cost in costs.items() if name in caller and callee not in leading_back)


def require_symbols(binary: bytes) -> None:
    """Fails unless the binary has the symbols of the functions that a profile need not contain."""
    symbols = {name: name + "\0" for name in ALLOCATORS}
    # A mangled path has each name's length before it.
    symbols[HEAP_CLEAN_UP] = "".join(f"{len(name)}{name}" for name in HEAP_CLEAN_UP.split("::"))
    for name, symbol in symbols.items():
        if symbol.encode() not in binary:
            raise Failure(f"the binary has no symbol {name}: it is stripped, or the function has been renamed")
