import io
import unittest
from collections.abc import Mapping
from contextlib import redirect_stderr, redirect_stdout

from .. import ceilings
from ..ceilings import Ceiling
from ..check import ATTEMPTS_MAX, check, update
from ..errors import Disturbed, Failure
from ..estimate import Estimate
from ..meters import Meter
from ..workloads import Workload

INSTRUCTIONS = Ceiling("lone", "instructions", 1000)
ALLOCATIONS = Ceiling("lone", "allocations", 50)


class Runs:
    """Stands in for the measurements: returns, or raises, one outcome after the other."""

    def __init__(self, *outcomes: Mapping[str, float] | Failure) -> None:
        self.left = list(outcomes)

    def __call__(self, workload: Workload, meter: type[Meter]) -> dict[str, Estimate]:
        outcome = self.left.pop(0)
        if isinstance(outcome, Failure):
            raise outcome
        return {name: Estimate(value, [value]) for name, value in outcome.items()}


class Limits(unittest.TestCase):
    def test_a_new_limit_adds_the_margin_and_rounds_up(self) -> None:
        limits = [INSTRUCTIONS.above(value).limit for value in (123_456, 100, 8192, 2, 0.5)]
        self.assertEqual(limits, [130_000, 105, 8610, 2.1, 0.525])

    def test_a_seventh_peer_message_is_too_many_but_a_remainder_of_heartbeats_is_not(self) -> None:
        [peer_messages] = ceilings.FIXED
        self.assertEqual([peer_messages.allows(value) for value in (5.9, 6.2, 6.8, 8)], [True, True, False, False])

    def test_the_file_is_as_an_update_writes_it(self) -> None:
        text = ceilings.FILE.read_text()
        self.assertEqual(ceilings.to_json(ceilings.parse(text)), text)

    def test_a_mistake_in_the_file_is_an_error(self) -> None:
        mistakes = ['{"lone": {"cycles": 1}}', '{"alone": {"allocations": 1}}', '{"lone": {"allocations": "1"}}']
        for text in [*mistakes, '{"lone": {"allocations": Infinity}}', '{"lone": 1}', "[]", "{"]:
            with self.subTest(text), self.assertRaisesRegex(Failure, "ceilings.json"):
                ceilings.parse(text)


class Check(unittest.TestCase):
    def setUp(self) -> None:
        self.enterContext(redirect_stdout(io.StringIO()))
        self.enterContext(redirect_stderr(io.StringIO()))

    def test_counts_of_one_meter_at_their_ceilings_pass_with_one_measurement(self) -> None:
        self.assertEqual(check([INSTRUCTIONS, ALLOCATIONS], Runs({"instructions": 1000, "allocations": 50})), [])

    def test_a_count_that_stays_too_high_is_named_with_its_lowest_value(self) -> None:
        runs = Runs(*({"instructions": value, "allocations": 40} for value in (1100, 1001, 1200)))
        exceeded = check([INSTRUCTIONS, ALLOCATIONS], runs)
        self.assertEqual(exceeded, ["lone.instructions: 1,001.00 per message, ceiling 1,000"])

    def test_an_outlier_or_a_disturbed_attempt_is_measured_again(self) -> None:
        runs = Runs({"instructions": 1100}, Disturbed("an election"), {"instructions": 950})
        self.assertEqual((check([INSTRUCTIONS], runs), runs.left), ([], []))

    def test_no_undisturbed_attempt_is_an_error(self) -> None:
        with self.assertRaisesRegex(Failure, "were disturbed"):
            check([INSTRUCTIONS], Runs(*[Disturbed("an election")] * ATTEMPTS_MAX))

    def test_a_negative_count_is_measured_again_and_never_passes(self) -> None:
        with self.assertRaisesRegex(Failure, "were disturbed"):
            check([INSTRUCTIONS], Runs(*[{"instructions": -1.0}] * ATTEMPTS_MAX))

    def test_a_count_of_zero_or_no_count_is_an_error(self) -> None:
        for outcome in ({"instructions": 0.0}, {"allocations": 1.0}):
            with self.assertRaisesRegex(Failure, "nothing was counted"):
                check([INSTRUCTIONS], Runs(outcome))

    def test_a_path_without_tasks_passes_and_gets_a_ceiling_that_keeps_it_so(self) -> None:
        tasks = update([Ceiling("receipts", "tasks", 1.05)], Runs(*[{"tasks": 0.0}] * 3))
        self.assertEqual(check(tasks, Runs({"tasks": 0.0})), [])
        self.assertEqual(len(check(tasks, Runs(*[{"tasks": 0.125}] * ATTEMPTS_MAX))), 1)

    def test_the_release_build_has_limits_that_its_file_cannot_raise(self) -> None:
        limits = [Ceiling("batched", "instructions", 20_000), *ceilings.fixed_for(ceilings.RELEASE_FILE)]
        batched = [one for one in limits if one.workload == "batched"]
        exceeded = check(batched, Runs(*[{"instructions": 9000}] * ATTEMPTS_MAX))
        self.assertEqual(exceeded, ["batched.instructions: 9,000.00 per message, ceiling 8,500"])

    def test_an_update_takes_the_median_and_adds_no_ceiling(self) -> None:
        runs = Runs(*({"instructions": value, "allocations": 40} for value in (2100, 1900, 2000)))
        self.assertEqual(update([INSTRUCTIONS], runs), [Ceiling("lone", "instructions", 2100)])
