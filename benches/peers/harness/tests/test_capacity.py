"""Tests of the capacity search."""

import unittest

from .. import capacity


def search_with_limit(limit: int) -> tuple[int, list[int]]:
    """Returns the result for a server that sustains up to `limit`, and the rates that were probed."""
    probed = []

    def is_sustained(rate: int) -> bool:
        probed.append(rate)
        return rate <= limit

    return capacity.search(is_sustained), probed


class SearchTest(unittest.TestCase):
    def test_the_result_was_probed_and_is_close_below_the_limit(self) -> None:
        for limit in range(1200, 256_000, 997):
            with self.subTest(limit=limit):
                found, probed = search_with_limit(limit)
                self.assertIn(found, probed)
                self.assertTrue(found <= limit < 1.2 * found, found)

    def test_the_result_is_zero_if_no_probe_passes(self) -> None:
        self.assertEqual(search_with_limit(500)[0], 0)

    def test_the_search_is_bounded_if_every_probe_passes(self) -> None:
        found, probed = search_with_limit(10**9)
        self.assertEqual(len(probed), capacity.PROBES)
        self.assertEqual(found, max(probed))
        self.assertLess(found, capacity.RATE_RANGE[1])
