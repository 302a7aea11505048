"""Tests of the table, the chart and results.json."""

import tempfile
import unittest
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

from .. import chart, table, text
from ..errors import SetupError
from ..results import Results
from .examples import results_of


def bar_widths(results: Results) -> list[float]:
    shapes = ElementTree.fromstring(chart.render(results))
    return [float(shape.attrib["width"]) for shape in shapes if shape.get("class") in ("skein", "peer")]


def chart_text(results: Results) -> str:
    return " ".join(ElementTree.fromstring(chart.render(results)).itertext())


class TableTest(unittest.TestCase):
    def test_numbers_have_three_significant_digits(self) -> None:
        numbers = [text.number(value) for value in (0.4567, 12.34, 999.6, 1_234_567)]
        self.assertEqual(numbers, ["0.457", "12.3", "1,000", "1,230,000"])

    def test_a_row_has_the_medians_the_ratio_and_the_target(self) -> None:
        self.assertIn(
            "| `one-single` | acknowledged messages/s | 3 | 2,000 | 1,000 (Redis, fsync) | 2 × (1 to 4) "
            "| at least 1.3 ×: met |",
            table.render(results_of("one-single", (1000, 1000), (2000, 1000), (4000, 1000))),
        )

    def test_the_default_number_of_shards_is_the_one_that_skein_reported(self) -> None:
        results = replace(results_of("one-single", (1, 1)), shards=None)
        results.cases["one-single"][0]["skein"].figures["shards"] = 3
        self.assertIn("Skein has its default 3 shards", table.render(results))

    def test_the_steal_time_is_shown_if_it_was_measured(self) -> None:
        results = results_of("one-single", (1, 1, 1))
        self.assertNotIn("stood still", table.render(results))
        for outcome, share in zip(results.cases["one-single"][0].values(), (0.13, 0, 0.02), strict=True):
            outcome.figures["stolen"] = share
        self.assertIn("2.0 % of the median run, and 13.0 % of the worst", table.render(results))

    def test_a_missed_target_is_bold(self) -> None:
        self.assertIn("**at most 1.3 ×: missed**", table.render(results_of("shard-cost", (20, 10))))

    def test_a_failure_is_listed_with_its_cause(self) -> None:
        markdown = table.render(results_of("one-single", (777, 100), ("lost 3", 100)))
        self.assertIn("| failed | 100 (Redis, fsync) | no ratio | at least 1.3 ×: not measured |", markdown)
        self.assertIn("- `one-single`, round 2, `skein`: lost 3", markdown)
        self.assertNotIn("777", markdown)


class ChartTest(unittest.TestCase):
    def test_bars_are_proportional_to_the_figures(self) -> None:
        full = chart.BAR_WIDTH_MAX
        self.assertEqual(bar_widths(results_of("three-batched", (500, 1000, 100))), [full / 2, full, full / 10])

    def test_a_failed_contestant_has_no_bar(self) -> None:
        results = results_of("one-single", ("lost 3", 100))
        self.assertEqual(bar_widths(results), [chart.BAR_WIDTH_MAX])
        self.assertIn("failed", chart_text(results))

    def test_a_search_without_a_result_has_no_bar(self) -> None:
        results = results_of("one-capacity", (0, 0))
        self.assertEqual(bar_widths(results), [])
        self.assertIn("no rate passed", chart_text(results))

    def test_markup_in_text_is_escaped(self) -> None:
        results = replace(results_of("one-single", (1, 1)), versions={"Skein": '<b>1 & "2"'})
        self.assertIn('Skein <b>1 & "2"', chart_text(results))


class StorageTest(unittest.TestCase):
    def setUp(self) -> None:
        self.path = Path(self.enterContext(tempfile.TemporaryDirectory())) / "results.json"

    def test_saved_results_load_unchanged(self) -> None:
        results = results_of("three-paced", (1.5, 2.5, "overloaded"))
        results.save(self.path)
        self.assertEqual(Results.load(self.path), results)

    def test_the_floor_is_shown_only_if_it_ran(self) -> None:
        for figures in ((1, 2), (1, 2, 3)):
            results_of("one-single", figures).save(self.path)
            self.assertEqual("3 (Floor, fsync)" in table.render(Results.load(self.path)), len(figures) == 3)

    def test_another_file_is_rejected(self) -> None:
        for content in ("", "[]", '{"cases": {"unknown": [{}]}}'):
            self.path.write_text(content)
            with self.subTest(content=content), self.assertRaisesRegex(SetupError, "does not hold the results"):
                Results.load(self.path)
