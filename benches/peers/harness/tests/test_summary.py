"""Tests of pairing, medians and targets."""

import math
import unittest

from ..cases import CASES, FLOOR, NATS_FSYNC, NATS_NO_FSYNC, REDIS, SKEIN
from ..summary import Spread, paired_ratio, summarize
from .examples import results_of


class PairingTest(unittest.TestCase):
    def test_the_compared_pair_is_adjacent_and_alternates(self) -> None:
        case = CASES["three-batched"]
        self.assertEqual(case.running_order(0), (SKEIN, NATS_NO_FSYNC, NATS_FSYNC, FLOOR))
        self.assertEqual(case.running_order(1), (FLOOR, NATS_FSYNC, NATS_NO_FSYNC, SKEIN))
        self.assertEqual(case.running_order(2), case.running_order(0))

    def test_a_search_gets_half_of_the_rounds_and_at_least_one(self) -> None:
        self.assertEqual([CASES["one-capacity"].rounds(requested) for requested in (1, 2, 5)], [1, 1, 3])
        self.assertEqual(CASES["one-single"].rounds(5), 5)

    def test_the_ratio_is_the_median_of_paired_ratios_and_not_the_ratio_of_medians(self) -> None:
        row = summarize(results_of("one-single", (100, 100), (200, 50), (900, 300)))[0]
        self.assertEqual(row.figures, {SKEIN: Spread(200, 100, 900), REDIS: Spread(100, 50, 300)})
        self.assertEqual(row.ratio, Spread(3, 1, 4))

    def test_a_capacity_of_zero_is_not_divided_by(self) -> None:
        self.assertEqual(paired_ratio([0, 10, 10, 0], [10, 10, 0, 0]), Spread(1, 0, math.inf))
        self.assertIsNone(paired_ratio([0], [0]))


class TargetTest(unittest.TestCase):
    def test_a_throughput_target_is_a_minimum(self) -> None:
        self.assertIs(summarize(results_of("one-single", (130, 100)))[0].is_target_met(), True)
        self.assertIs(summarize(results_of("one-single", (129, 100)))[0].is_target_met(), False)

    def test_a_cost_target_is_a_maximum(self) -> None:
        self.assertIs(summarize(results_of("shard-cost", (13, 10)))[0].is_target_met(), True)
        self.assertIs(summarize(results_of("shard-cost", (14, 10)))[0].is_target_met(), False)

    def test_one_failed_round_leaves_no_figure_ratio_or_verdict(self) -> None:
        row = summarize(results_of("one-single", (900, 100), ("lost 1", 100), (900, 100)))[0]
        self.assertEqual(row.figures, {SKEIN: None, REDIS: Spread(100, 100, 100)})
        self.assertIsNone(row.ratio)
        self.assertIsNone(row.is_target_met())

    def test_a_failure_of_a_third_contestant_keeps_the_ratio(self) -> None:
        self.assertEqual(summarize(results_of("three-paced", (1, 2, "overloaded")))[0].ratio, Spread(0.5, 0.5, 0.5))
