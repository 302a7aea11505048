"""Tests of how runs become figures or failures. A shell script stands in for `skein`."""

import json
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from .. import machine
from ..cases import CASES, SKEIN
from ..results import Outcome
from ..runner import Runner

REPORT = {"sends_per_s": 10_000, "deliveries_per_s": 9990, "refused": 0, "send_to_receive_ms": {"p50": 1, "p99": 2}}


def print_report(**changes: object) -> str:
    return f"echo '{json.dumps(REPORT | changes)}'"


def is_running(pid: int) -> bool:
    try:
        return "State:\tZ" not in Path(f"/proc/{pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False


class RunnerTest(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(mock.patch.object(machine, "QUICK_SYNCS", 0))

    def measure(self, case: str, script: str) -> Outcome:
        skein = self.directory / "skein"
        skein.write_text(f"#!/usr/bin/env bash\n{script}\n")
        skein.chmod(0o700)
        return Runner({"skein": skein}, seconds=1, shards=64).measure(CASES[case], SKEIN)

    def test_each_contestant_runs_its_own_binary_with_its_own_shards(self) -> None:
        binaries = {name: self.directory / name for name in ("skein", "baseline")}
        for name, path in binaries.items():
            path.write_text(f'#!/usr/bin/env bash\necho {name} "${{@: -2}}" >&2; exit 1\n')
            path.chmod(0o700)
        runner, case = Runner(binaries, seconds=1, shards=None), CASES["one-single-baseline"]
        endings = [str(runner.measure(case, each).failure).split(": ")[1] for each in (SKEIN, *case.contestants)]
        self.assertEqual(endings, ["skein --nodes 1", "skein --shards 64", "baseline --shards 64"])

    def test_a_generator_drives_another_binary_with_the_options_of_the_contestant(self) -> None:
        self.measure("one-single", 'echo "$@" >&2; exit 1')
        runner = Runner({"skein": Path("/old"), "generator": self.directory / "skein"}, seconds=1, shards=None)
        case = CASES["webhook-cost"]
        self.assertIn("--webhook --server-binary /old", str(runner.measure(case, case.contestants[0]).failure))

    def test_a_message_is_not_delivered_until_the_webhook_has_it(self) -> None:
        outcome = self.measure("one-single", print_report(webhook={"events_per_s": 4000}, cpu={"stolen": 0}))
        self.assertEqual(outcome, Outcome({"acked_per_s": 10_000, "delivered_per_s": 4000, "stolen": 0}))

    def test_only_an_open_loop_has_latencies(self) -> None:
        rates = {"acked_per_s": 10_000.0, "delivered_per_s": 9990.0}
        self.assertEqual(self.measure("one-single", print_report()), Outcome(rates))
        self.assertEqual(self.measure("three-paced", print_report()), Outcome(rates | {"p50_ms": 1, "p99_ms": 2}))

    def test_a_checker_fault_is_a_failure_even_in_a_search(self) -> None:
        for case in ("one-single", "one-capacity"):
            outcome = self.measure(case, f"{print_report(lost=3)}; exit 5")
            self.assertEqual(outcome, Outcome(failure="the delivery checker found faults: lost 3"))

    def test_an_error_is_reported_with_its_message(self) -> None:
        outcome = self.measure("one-single", "echo starting >&2; echo disk full >&2; exit 1")
        self.assertEqual(outcome, Outcome(failure="skein exited with code 1: disk full"))

    def test_an_open_loop_that_falls_behind_or_refuses_has_no_figures(self) -> None:
        behind = self.measure("three-paced", print_report(deliveries_per_s=5000))
        self.assertEqual(behind, Outcome(failure="overloaded: delivered 5,000 of 10,000 messages/s"))
        refusing = self.measure("three-paced", print_report(refused=7))
        self.assertEqual(refusing, Outcome(failure="overloaded: refused 7 messages"))

    def test_a_probe_needs_both_the_rate_and_the_latency(self) -> None:
        self.assertEqual(self.measure("one-capacity", print_report()), Outcome({"capacity_per_s": 9510}))
        slow = print_report(send_to_receive_ms={"p50": 1, "p99": 10})
        self.assertEqual(self.measure("one-capacity", slow), Outcome({"capacity_per_s": 0}))

    def test_a_node_left_behind_in_another_process_group_is_killed(self) -> None:
        self.measure("one-single", f"set -m; sleep 60 & echo $! >'{self.directory}/pid'; exit 1")
        self.assertFalse(is_running(int((self.directory / "pid").read_text())))
