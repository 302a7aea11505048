import json
import unittest

from .. import report
from ..errors import Disturbed
from ..estimate import Estimate
from ..meters import Meter, Strace
from ..workloads import WORKLOADS, Workload


def measure(workload: Workload, meter: type[Meter]) -> dict[str, Estimate]:
    if meter is Strace:
        raise Disturbed("an election")
    return {name: Estimate(1234.4, [1234.4]) for name in meter.counts}


class Report(unittest.TestCase):
    def setUp(self) -> None:
        self.columns = {WORKLOADS[0]: report.measure_all(WORKLOADS[0], measure)}

    def test_the_table_says_why_a_count_is_missing(self) -> None:
        lines = report.to_markdown(self.columns).splitlines()
        self.assertEqual(lines[2:4], ["| Instructions | 1,234 |", "| System calls | not measured |"])
        self.assertEqual(lines[-1], "- One node, lone messages (system calls): an election")

    def test_a_missing_count_has_no_value_in_json(self) -> None:
        lone = json.loads(report.to_json(self.columns))["lone"]
        self.assertEqual(
            (lone["instructions"]["value"], lone["system_calls"]), (1234.4, {"not_measured": "an election"})
        )
