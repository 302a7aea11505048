import unittest

from ..estimate import Window, per_message


def estimate(*rounds: tuple[float, int, float, int]) -> float:
    """Each round is the seconds and the count of a window with 100 messages, and those of an idle window."""
    windows = [(Window(a, {"work": loaded}), Window(b, {"work": idle})) for a, loaded, b, idle in rounds]
    return per_message(windows, 100)["work"].value


class PerMessage(unittest.TestCase):
    def test_idle_work_is_subtracted_in_proportion_to_time(self) -> None:
        self.assertEqual(estimate((3, 2200, 2, 1000)), 7)

    def test_a_burst_in_one_window_has_no_effect(self) -> None:
        self.assertEqual(estimate((1, 90_000, 1, 500), (1, 1200, 1, 90_000), (1, 1200, 1, 500)), 7)
