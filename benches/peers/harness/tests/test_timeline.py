"""Tests of the figures and the chart of a sustained run."""

import unittest
from itertools import accumulate
from xml.etree import ElementTree

from .. import timeline, timeline_chart
from ..errors import RunFailed
from ..timeline import Interval, Sample


def sample(seconds: float, fast: int, slow: int = 0, stalled: int = 0) -> Sample:
    page = f"""\
skein_messages_sent_total {fast + slow + stalled}
skein_memory_resident_bytes {30 * timeline.MIB}
skein_send_to_durable_seconds_bucket{{le="0.01"}} {fast}
skein_send_to_durable_seconds_bucket{{le="0.02"}} {fast + slow}
skein_send_to_durable_seconds_bucket{{le="+Inf"}} {fast + slow + stalled}
"""
    return Sample.parse(seconds, page)


def run_at(*rates: int) -> list[Sample]:
    """Each rate lasts 30 s."""
    return [sample(30 * step, 30 * total) for step, total in enumerate(accumulate(rates, initial=0))]


class TimelineTest(unittest.TestCase):
    def test_an_interval_covers_only_its_own_sends(self) -> None:
        self.assertEqual(Interval.between(sample(1, 5, 500), sample(3, 103, 502)), Interval(3, 50, 15, 30))

    def test_a_p99_beyond_the_buckets_is_the_highest_bound(self) -> None:
        self.assertEqual(Interval.between(sample(0, 0), sample(1, 1, 1, 1)).p99_ms, 20)

    def test_the_last_minute_is_compared_with_the_first(self) -> None:
        rates, memory = timeline.summarize(run_at(5000, 3000, *[9] * 16, 1000, 3000))
        self.assertIn("Last 60 s: 2,000. Last over first: 0.5 × (at least 0.8 ×: missed)", rates)
        self.assertIn("15 MiB for each 1,000", memory)

    def test_a_missing_metric_is_named(self) -> None:
        with self.assertRaisesRegex(RunFailed, "has no skein_send_to_durable_seconds"):
            Sample.parse(0, "")

    def test_an_interval_without_acks_leaves_a_gap_only_in_the_p99(self) -> None:
        shapes = ElementTree.fromstring(timeline_chart.render(timeline.intervals(run_at(5, 5, 0, 5)), []))
        self.assertEqual([shape.attrib["d"].count("M") for shape in shapes if shape.get("class") == "line"], [1, 2, 1])
