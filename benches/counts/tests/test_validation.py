import unittest

from counts.callgrind import Profile

PROFILE = """
fn=main
0 100
fn=<State as validit::validate::Validate>::validate'2
0 20
cfn=compare
calls=1 0
0 7
cfn=accessor
calls=1 0
0 3
fn=accessor
0 1
cfn=<Part as validit::validate::Validate>::validate
calls=1 0
0 2
fn=<Part as validit::validate::Validate>::validate
0 2
fn=compare
0 7
totals: 130
"""


class ValidationTest(unittest.TestCase):
    def test_nested_validation_is_subtracted_once(self):
        self.assertEqual(Profile.parse(PROFILE).instructions, 101)

    def test_a_timer_is_subtracted_with_its_own_share_of_a_common_callee(self):
        timer = "fn=<sequencer::raft::ticker::Schedule>::tick\n0 5\ncfn=copy\ncalls=1 0\n0 30\n"
        others = "fn=send\n0 100\ncfn=copy\ncalls=1 0\n0 10\nfn=copy\n0 40\n"
        self.assertEqual(Profile.parse(f"{timer}{others}totals: 145\n").instructions, 110)
