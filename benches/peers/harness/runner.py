"""Measures one contestant. Every run gets fresh servers in a directory of its own."""

import json
import tempfile
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from . import capacity, machine, servers
from .cases import ACKED, CAPACITY, CPU, DELIVERED, P50, P99, Case, Contestant, Load
from .errors import Overloaded, RunFailed
from .processes import Child
from .results import SHARDS_KEY, STOLEN_KEY, Figures, Outcome

BENCH_SEND = ("bench", "send", "--no-baselines", "-o", "json")
WARMUP_SECONDS = 1.0
# Time for a run to start its nodes, create accounts and wait for the last messages.
OVERHEAD_SECONDS_MAX = 180
# An open loop must deliver this share of its rate. The rest allows for a stall at the end of the window.
RATE_SHARE_MIN = 0.9
CHECKER_EXIT_CODE = 5
CHECKER_FAULTS = ("lost", "duplicates", "order_violations", "altered", "unanswered")

Report = Mapping[str, Any]
"""The JSON output of `skein bench send` or of the load generator."""


@dataclass(frozen=True)
class Runner:
    binaries: Mapping[str, Path]
    """By server name, "load" for the peers' load generator, and perhaps "generator" for Skein's."""
    seconds: float
    shards: int | None
    """None leaves the number to Skein."""

    def measure(self, case: Case, contestant: Contestant) -> Outcome:
        try:
            if case.is_search:
                rate = capacity.search(lambda rate: self._probe(contestant, replace(case.load, rate=rate)))
                return Outcome({CAPACITY.key: rate})
            figures = self._run(contestant, case.load, WARMUP_SECONDS, self.seconds)
        except RunFailed as error:
            return Outcome(failure=str(error))
        missing = [each.metric.label for each in case.comparisons if each.metric.key not in figures]
        return Outcome(failure=f"the run did not measure {missing[0]}") if missing else Outcome(figures)

    def _probe(self, contestant: Contestant, load: Load) -> bool:
        seconds = min(self.seconds, capacity.PROBE_SECONDS)
        try:
            return self._run(contestant, load, capacity.PROBE_WARMUP_SECONDS, seconds)[P99.key] < capacity.P99_LIMIT_MS
        except Overloaded:
            return False

    def _run(self, contestant: Contestant, load: Load, warmup: float, seconds: float) -> Figures:
        arguments = load_arguments(load, warmup, seconds)
        run = self._run_skein if contestant.is_skein else self._run_peer
        machine.wait_for_disk()
        with tempfile.TemporaryDirectory(prefix="skein-race-") as directory, ExitStack() as cleanup:
            return figures_of(run(contestant, load.nodes, arguments, Path(directory), cleanup), load)

    def _run_skein(
        self, contestant: Contestant, nodes: int, arguments: list[str], directory: Path, cleanup: ExitStack
    ) -> Report:
        server = self.binaries[contestant.server]
        command = [self.binaries.get("generator", server), *BENCH_SEND, *arguments, *contestant.options]
        if "generator" in self.binaries:
            command += ["--server-binary", server]
        command += ["--nodes", str(nodes)]
        if shards := contestant.shards or self.shards:
            command += ["--shards", str(shards)]
        bench = Child("skein", command, directory, cleanup)
        return checked_report(bench, self.seconds + OVERHEAD_SECONDS_MAX)

    def _run_peer(
        self, contestant: Contestant, nodes: int, arguments: list[str], directory: Path, cleanup: ExitStack
    ) -> Report:
        if contestant.server == "redis":
            cluster = servers.start_redis(self.binaries["redis"], directory, cleanup)
        elif contestant.server == "floor":
            cluster = servers.start_floor(self.binaries["floor"], nodes, directory, cleanup)
        else:
            cluster = servers.start_nats(self.binaries["nats"], nodes, contestant.fsync, directory, cleanup)
        protocol = "nats" if contestant.server == "nats" else "redis"
        command = [self.binaries["load"], protocol, "--ports", ",".join(map(str, cluster.ports)), *arguments]
        generator = Child("load-generator", command, directory, cleanup)
        code = generator.wait(self.seconds + OVERHEAD_SECONDS_MAX)
        cluster.ensure_running()
        if code != 0:
            raise generator.exit_failure()
        return _report_of(generator)


def load_arguments(load: Load, warmup: float, seconds: float) -> list[str]:
    options = {
        "connections": load.connections,
        "conversations": load.conversations,
        "batch": load.batch,
        "rate": load.rate or "max",
        "warmup": warmup,
        "seconds": seconds,
    }
    return [f"{word}" for name, value in options.items() for word in (f"--{name}", value)]


def checked_report(bench: Child, timeout_seconds: float) -> Report:
    """Waits for `skein bench send`. Fails if its checker found a fault."""
    code = bench.wait(timeout_seconds)
    if code == CHECKER_EXIT_CODE:
        report = _report_of(bench)
        faults = ", ".join(f"{name} {report[name]}" for name in CHECKER_FAULTS if report.get(name))
        raise RunFailed(f"the delivery checker found faults: {faults}")
    if code != 0:
        raise bench.exit_failure()
    return _report_of(bench)


def figures_of(report: Report, load: Load) -> Figures:
    """Extracts the figures that are valid for this load. The latency of a closed loop is not, as it hides queueing."""
    figures = {ACKED.key: report["sends_per_s"], DELIVERED.key: report["deliveries_per_s"]}
    if webhook := report.get("webhook"):
        # A server whose webhook falls behind would otherwise look fast.
        figures[DELIVERED.key] = min(figures[DELIVERED.key], webhook["events_per_s"])
    if load.rate is not None:
        _ensure_rate_was_met(report, load.rate)
        figures |= {P50.key: report["send_to_receive_ms"]["p50"], P99.key: report["send_to_receive_ms"]["p99"]}
    if not (figures[ACKED.key] and figures[DELIVERED.key]):
        raise RunFailed("no message was acknowledged and delivered in the measured time")
    if cpu := report.get("cpu", {}).get("server_us_per_msg"):
        figures[CPU.key] = cpu
    if (stolen := report.get("cpu", {}).get("stolen")) is not None:
        figures[STOLEN_KEY] = stolen
    if shards := report.get("shards"):
        figures[SHARDS_KEY] = shards
    return figures


def _ensure_rate_was_met(report: Report, rate: int) -> None:
    """Refused and unsent messages have no latency, so the percentiles of such a run would look too good."""
    delivered = report["deliveries_per_s"]
    if delivered < RATE_SHARE_MIN * rate or report.get("unsent"):
        raise Overloaded(f"overloaded: delivered {delivered:,.0f} of {rate:,} messages/s")
    if report["refused"]:
        raise Overloaded(f"overloaded: refused {report['refused']:,} messages")


def _report_of(child: Child) -> Report:
    try:
        report: Report = json.loads(child.stdout())
    except ValueError:
        raise child.failure("printed no JSON report") from None
    return report
