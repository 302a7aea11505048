import tempfile
import unittest
from pathlib import Path
from types import SimpleNamespace

from ..errors import Failure
from ..meters import Callgrind
from .test_parsers import PROFILE

EMPTY = "events: Ir\ntotals: 0\n"


class Dumps(Callgrind):
    """A meter whose node writes the given profiles, one for each dump."""

    def __init__(self, directory, profiles):
        super().__init__(SimpleNamespace(directory=directory), is_clustered=False)
        self.remaining = iter(profiles)

    def command(self, *words):
        (self.node.directory / "profile.1").write_text(next(self.remaining))


class Windows(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_a_window_in_which_the_node_did_not_run_adds_nothing(self):
        meter = Dumps(self.directory, [PROFILE, EMPTY])
        first = meter.read()
        self.assertEqual(first["task_wakeups"], 7)
        self.assertEqual(meter.read(), first)

    def test_the_first_window_must_show_the_counted_functions(self):
        with self.assertRaisesRegex(Failure, "inlined or renamed"):
            Dumps(self.directory, [EMPTY]).read()
