import unittest

from .. import metrics, protobuf, strace
from ..callgrind import ALLOCATORS, Profile, require_symbols
from ..errors import Failure

PROFILE = """\
events: Ir
summary: 1200

fn=alloc::raw_vec::finish_grow
0 40
cfn=mi_malloc'alloc::raw_vec::finish_grow'run
calls=3 0
0 90
cfn=mi_malloc'alloc::raw_vec::finish_grow'skein::allocator::collect_if_due'run
calls=11000 0
0 0
cfn=mi_realloc
calls=2 0
0 70
cfn=mi_wmalloc_small
calls=20 0
0 0

fn=mi_malloc
0 60
cfn=_mi_malloc_generic
calls=3 0
0 30

fn=tokio::runtime::task::raw::poll
0 10
cfn=mi_zalloc_aligned
calls=1 0
0 20

fn=run
cfn=tokio::runtime::task::raw::poll
calls=4 0
0 500
cfn=tokio::runtime::task::raw::poll'2
calls=1 0
0 100
cfn=tokio::runtime::task::raw::poll::<Task, Arc<Handle>>
calls=2 0
0 100
cfn=tokio::runtime::task::raw::poll_future
calls=9 0
0 100
cfn=<tokio::runtime::task::list::OwnedTasks<alloc::sync::Arc<Handle>>>::bind_inner
calls=5 0
0 50

totals: 1200
"""

TRACE = b"""\
71    recvfrom(0xb, 0x7f00, 0x2000, 0, 0, 0) = 0x106
71    epoll_wait(0x3, 0x7f10, 0x400, 0x31 <unfinished ...>
12345 fdatasync(0x9)                    = 0
71    <... epoll_wait resumed>)         = 0x1
72    --- SIGCHLD {si_signo=SIGCHLD} ---
73    +++ exited with 0 +++
"""

PAGE = """\
# TYPE skein_peer_messages_total counter
skein_peer_messages_total{link="node",direction="sent"} 30
skein_peer_messages_total{link="node",direction="received"} 500
skein_peer_messages_total{link="gateway",direction="sent"} 7
skein_journal_bytes_total 1e3
skein_journal_bytes_total_before 9
"""


class Callgrind(unittest.TestCase):
    def test_instructions_are_the_totals(self) -> None:
        self.assertEqual(Profile.parse(PROFILE).instructions, 1200)

    def test_allocations_leave_out_the_clean_up_and_calls_inside_the_allocator(self) -> None:
        self.assertEqual(Profile.parse(PROFILE).allocations(), 26)

    def test_polls_include_every_instance_of_the_function(self) -> None:
        self.assertEqual(Profile.parse(PROFILE).task_polls(), 7)

    def test_a_task_is_counted_when_it_is_spawned(self) -> None:
        self.assertEqual(Profile.parse(PROFILE).tasks(), 5)

    def test_a_function_that_is_never_called_is_an_error(self) -> None:
        Profile.parse(PROFILE).require_calls()
        with self.assertRaisesRegex(Failure, "raw::poll"):
            Profile.parse(PROFILE.replace("raw::poll", "raw::run")).require_calls()

    def test_a_missing_symbol_is_an_error(self) -> None:
        table = "\0".join([*ALLOCATORS, "_ZN5skein9allocator14collect_if_due17h0E", ""]).encode()
        require_symbols(table)
        with self.assertRaisesRegex(Failure, "mi_zalloc_aligned"):
            require_symbols(table.replace(b"mi_zalloc_aligned", b"mi_zalloc_aligned_at"))
        with self.assertRaisesRegex(Failure, "collect_if_due"):
            require_symbols(table.replace(b"9allocator", b"4heap"))

    def test_a_truncated_profile_is_an_error(self) -> None:
        with self.assertRaisesRegex(Failure, "incomplete"):
            Profile.parse(PROFILE.partition("totals")[0])


class Strace(unittest.TestCase):
    def test_each_call_counts_once_and_signals_and_exits_do_not(self) -> None:
        self.assertEqual(strace.count_calls(TRACE), 3)


class Metrics(unittest.TestCase):
    def test_series_are_selected_by_label_and_summed(self) -> None:
        self.assertEqual(metrics.total(PAGE, "skein_peer_messages_total", direction="sent", link="node"), 30)
        self.assertEqual(metrics.total(PAGE, "skein_peer_messages_total", direction="sent"), 37)
        self.assertEqual(metrics.total(PAGE, "skein_journal_bytes_total"), 1000)

    def test_a_missing_series_is_an_error(self) -> None:
        with self.assertRaisesRegex(Failure, 'link="client"'):
            metrics.total(PAGE, "skein_peer_messages_total", link="client")


class Protobuf(unittest.TestCase):
    def test_the_pong_of_the_protocol_page_parses(self) -> None:
        pong = protobuf.Message(bytes.fromhex("08 07 10 80 a0 f1 c2 b1 34"))
        self.assertEqual(pong.numbers, {1: 7, 2: 1_800_000_000_000})

    def test_fields_round_trip(self) -> None:
        inner = protobuf.number(14, 300) + protobuf.fixed64(3, 2**64 - 1) + protobuf.nested(20, b"x" * 200)
        first, second = protobuf.Message(protobuf.nested(1, inner) + protobuf.nested(1, b"")).messages(1)
        self.assertEqual((first.numbers[14], first.numbers[3], first.bytes_of(20)), (300, 2**64 - 1, b"x" * 200))
        self.assertEqual((second.numbers[14], second.bytes_of(20)), (0, b""))

    def test_a_truncated_field_is_an_error(self) -> None:
        for field in (protobuf.number(1, 300), protobuf.fixed64(1, 1), protobuf.nested(1, b"abc")):
            with self.assertRaisesRegex(Failure, "truncated"):
                protobuf.Message(field[:-1])
