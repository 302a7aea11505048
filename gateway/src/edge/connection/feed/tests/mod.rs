//! Tests of delivery to one connection. They cover memory limits, and the switch from catch-up to live delivery with
//! events in orders that a naive implementation would get wrong.

use bytes::Bytes;
use fanout::service::ConversationSummary;
use logstore::id::{BodyHash, ClientMsgId, ConversationId, LogIndex, Ordinal, SeqId, ServerMsgId, TimeMs, UserId};
use logstore::{BodyPlace, RecordHead, RecordKind};
use prost::Message;
use sequencer::Record;

use super::*;
use crate::wire::row::Row;
use crate::wire::{proto, record};

mod interest;
mod model;
mod order;
mod places;
mod round;
mod split;
mod terms;

const THIS_CONNECTION: ConnectionId = ConnectionId(77);
const OTHER_CONNECTION: ConnectionId = ConnectionId(78);
const BOUNDS: Bounds = Bounds { outbound_bytes: 10_000, hold_bytes: 4_000 };

/// One push, as the client reads it.
#[derive(Debug, PartialEq, Eq)]
enum Push {
    /// The (group number, seq_id) of each delivered record, and the cursor update if there is one.
    Deliver(Vec<(u64, u64)>, Option<(u32, u64)>),
    Attached(Vec<(u64, u64)>, u64),
    CaughtUp(u32, u64, bool),
    /// For each conversation: its group number, its latest seq_id, and whether the user is mentioned.
    Heads(Vec<(u64, u64, bool)>),
    CursorReset,
}

struct TestClient {
    feed: Feed,
    out: BytesMut,
    /// The term of the entries that are delivered.
    term: TermId,
}

impl TestClient {
    fn new(cursors: &[u64]) -> TestClient {
        let cursors: Vec<_> = cursors.iter().copied().map(LogIndex).collect();
        TestClient::of(Feed::at_positions(THIS_CONNECTION, &cursors, BOUNDS))
    }

    fn of(feed: Feed) -> TestClient {
        TestClient { feed, out: BytesMut::new(), term: TermId::UNKNOWN }
    }

    /// Creates a client that receives live messages from one shard, and is caught up to the log index `told`.
    fn caught_up_to(told: u64) -> TestClient {
        let mut client = TestClient::new(&[told]);
        let subscription = client.start_subscriptions()[0];
        client.answer_subscription(subscription, told, &[], &[]);
        assert!(client.start_subscriptions().is_empty());
        client.take_pushes();
        client
    }

    fn start_subscriptions(&mut self) -> Vec<PendingSubscription> {
        self.feed.begin_round().into_iter().filter_map(|slot| self.feed.subscribe(slot)).collect()
    }

    fn deliver_entry(&mut self, slot: usize, index: u64, records: &[(u64, u64)]) -> FollowUp {
        self.deliver_entry_from(OTHER_CONNECTION, slot, index, records, 10)
    }

    fn deliver_entry_from(
        &mut self,
        origin: ConnectionId,
        slot: usize,
        index: u64,
        of: &[(u64, u64)],
        size: usize,
    ) -> FollowUp {
        let mut bytes = BytesMut::new();
        let mut spans = Vec::new();
        for &(group, seq) in of {
            let start = bytes.len() as u32;
            record::put_element(&mut bytes, &record_header(group, seq, index), &vec![b'x'; size]);
            spans.push(RecordSpan {
                conversation: ConversationId::group(group),
                seq: SeqId(seq),
                origin,
                has_extras: false,
                start,
                end: bytes.len() as u32,
            });
        }
        self.feed.entry(
            slot,
            LogPosition { index: LogIndex(index), term: self.term },
            spans.iter(),
            &bytes,
            &mut self.out,
        )
    }

    fn answer_subscription(
        &mut self,
        subscription: PendingSubscription,
        as_of: u64,
        rows: &[(u64, u64)],
        records: &[(u64, u64)],
    ) {
        let rows: Vec<_> = rows.iter().map(|&(group, head)| conversation_row(group, head, as_of)).collect();
        let body = Bytes::from_static(b"hello");
        let records: Vec<_> =
            records.iter().map(|&(g, seq)| Record { head: record_header(g, seq, 0), body: body.clone() }).collect();
        if !rows.is_empty() {
            assert!(
                self.feed
                    .write_rows(subscription, &rows, LogIndex(as_of), &mut self.out)
                    .is_none_or(|n| n == rows.len())
            );
        }
        if !records.is_empty() {
            assert!(self.feed.write_backlog(subscription, &records, &mut self.out).is_none_or(|n| n == records.len()));
        }
        self.feed.answered(subscription, &rows, LogIndex(as_of), &mut self.out);
    }

    fn take_pushes(&mut self) -> Vec<Push> {
        let mut pushes = Vec::new();
        while let Some(frame) = frame::decode(&mut self.out, frame::SERVER_FRAME_BYTES_MAX).unwrap() {
            assert_eq!((frame.header.flags, frame.header.request_id), (FLAG_PUSH, 0));
            pushes.push(match Operation::from_number(frame.header.operation).unwrap() {
                Operation::Deliver => {
                    let deliver = proto::Deliver::decode(frame.body).unwrap();
                    let records =
                        deliver.records.iter().map(|r| (decode_group_number(&r.conversation), r.seq_id)).collect();
                    Push::Deliver(records, deliver.step.map(|step| (step.slot, step.value)))
                }
                Operation::Attached => {
                    let attached = proto::Attached::decode(frame.body).unwrap();
                    let rows = attached
                        .conversations
                        .iter()
                        .map(|c| (decode_group_number(&c.conversation), c.head_seq))
                        .collect();
                    Push::Attached(rows, attached.as_of)
                }
                Operation::CaughtUp => {
                    let caught_up = proto::CaughtUp::decode(frame.body).unwrap();
                    let step = caught_up.step.unwrap();
                    Push::CaughtUp(step.slot, step.value, caught_up.all)
                }
                Operation::Heads => {
                    let heads = proto::Heads::decode(frame.body).unwrap().heads;
                    let told =
                        heads.iter().map(|head| (decode_group_number(&head.conversation), head.seq_id, head.mentioned));
                    Push::Heads(told.collect())
                }
                Operation::CursorReset => Push::CursorReset,
                other => panic!("{other:?}"),
            });
        }
        pushes
    }

    fn max_cursor_position(&self, slot: usize) -> u64 {
        self.feed.own.max_cursor_position(slot, self.feed.slots[slot].taken).0
    }
}

fn decode_group_number(bytes: &[u8]) -> u64 {
    u128::from_be_bytes(bytes.try_into().unwrap()) as u64
}

fn record_header(group: u64, seq: u64, index: u64) -> RecordHead {
    RecordHead {
        conversation: ConversationId::group(group),
        seq: SeqId(seq),
        ordinal: Ordinal(seq),
        kind: RecordKind::TEXT,
        sender: UserId(5),
        server_msg_id: ServerMsgId(seq),
        client_msg_id: ClientMsgId(u128::from(seq)),
        body_hash: BodyHash(0),
        time: TimeMs(1),
        index: LogIndex(index),
        body: BodyPlace::Made,
        expires: TimeMs(0),
    }
}

fn conversation_row(group: u64, head_seq: u64, as_of: u64) -> Row {
    let summary = ConversationSummary {
        conversation: ConversationId::group(group),
        head_seq: SeqId(head_seq),
        head_ordinal: Ordinal(head_seq),
        last_time: TimeMs(1),
        read_seq: SeqId(0),
        delivered_seq: SeqId(0),
        unread: 0,
        mentions: 0,
        marks: Default::default(),
        hidden: Vec::new(),
        draft: None,
        active: true,
        visible_from: SeqId(1),
        title: String::new(),
        peer: UserId(0),
        member_count: 2,
        as_of: LogIndex(as_of),
        shard: ShardId(0),
        last: None,
        lifetime_ms: 0,
        encrypted_from: SeqId(0),
    };
    Row::all_of(&[summary]).remove(0)
}

use Push::{Attached, CaughtUp, Deliver};

#[test]
fn a_record_with_an_old_seq_id_is_dropped_but_the_sync_cursor_advances() {
    let mut client = TestClient::caught_up_to(5);
    let _ = client.deliver_entry(0, 6, &[(1, 4)]);
    let _ = client.deliver_entry(0, 7, &[(1, 4), (1, 3)]);
    assert_eq!(client.take_pushes(), [Deliver(vec![(1, 4)], Some((0, 6)))]);
    assert_eq!(client.max_cursor_position(0), 7);
}

#[test]
fn a_gap_is_filled_from_the_log_before_delivery_continues() {
    let mut client = TestClient::caught_up_to(5);
    let _ = client.deliver_entry(0, 6, &[(1, 1), (2, 1)]);
    // Records are written as (conversation, seq_id). In entry 7, (2, 2) can be delivered. (1, 3) cannot, because (1, 2)
    // is missing, so the sync cursor stays at 6.
    assert_eq!(client.deliver_entry(0, 7, &[(2, 2), (1, 3), (3, 1)]), FollowUp::CatchUp);
    assert_eq!(client.deliver_entry(0, 8, &[(1, 4)]), FollowUp::Nothing);
    assert_eq!(client.take_pushes(), [Deliver(vec![(1, 1), (2, 1)], Some((0, 6))), Deliver(vec![(2, 2)], None)]);
    let subscription = client.start_subscriptions()[0];
    assert_eq!(subscription.taken, LogIndex(6));
    let _ = client.deliver_entry(0, 9, &[(1, 5)]);
    client.answer_subscription(subscription, 8, &[(1, 4), (2, 2), (3, 1)], &[(1, 2), (1, 3), (1, 4), (2, 2), (3, 1)]);
    assert_eq!(
        client.take_pushes()[1..],
        [
            Deliver(vec![(1, 2), (1, 3), (1, 4), (3, 1)], None),
            Deliver(vec![(1, 5)], Some((0, 9))),
            CaughtUp(0, 9, true)
        ]
    );
}

#[test]
fn the_seq_id_gap_after_rejoining_a_group_is_resolved_by_one_log_read() {
    let mut client = TestClient::caught_up_to(5);
    let _ = client.deliver_entry(0, 6, &[(1, 4)]);
    assert_eq!(client.deliver_entry(0, 9, &[(1, 8)]), FollowUp::CatchUp);
    client.take_pushes();
    let subscription = client.start_subscriptions()[0];
    client.answer_subscription(subscription, 9, &[(1, 8)], &[(1, 8)]);
    assert_eq!(client.deliver_entry(0, 10, &[(1, 9)]), FollowUp::Nothing);
    assert_eq!(client.take_pushes().pop(), Some(Deliver(vec![(1, 9)], Some((0, 10)))));
}

#[test]
fn a_gap_that_the_log_does_not_fill_is_accepted_after_a_few_reads() {
    let mut client = TestClient::caught_up_to(0);
    let _ = client.deliver_entry(0, 1, &[(1, 1)]);
    for round in 0..GAP_READS_MAX {
        assert_eq!(client.deliver_entry(0, 3, &[(1, 3)]), FollowUp::CatchUp, "round {round}");
        let subscription = client.start_subscriptions()[0];
        client.answer_subscription(subscription, 2, &[], &[]);
        assert!(client.start_subscriptions().is_empty());
    }
    client.take_pushes();
    assert_eq!(client.deliver_entry(0, 3, &[(1, 3)]), FollowUp::Nothing);
    assert_eq!(client.take_pushes(), [Deliver(vec![(1, 3)], Some((0, 3)))]);
}

#[test]
fn a_senders_own_record_is_not_pushed_and_does_not_count_as_a_gap() {
    let mut client = TestClient::caught_up_to(0);
    let _ = client.deliver_entry(0, 1, &[(1, 1)]);
    let _ = client.deliver_entry_from(THIS_CONNECTION, 0, 2, &[(1, 2)], 10);
    assert_eq!(client.max_cursor_position(0), 2);
    assert_eq!(client.deliver_entry(0, 3, &[(1, 3)]), FollowUp::Nothing);
    assert_eq!(client.take_pushes(), [Deliver(vec![(1, 1)], Some((0, 1))), Deliver(vec![(1, 3)], Some((0, 3)))]);
}

/// Creates a client that has sent a message whose record is at log index `index`, but whose send response is not
/// written yet.
fn client_with_unanswered_send(index: u64) -> (TestClient, SendNumber) {
    let mut client = TestClient::caught_up_to(index - 1);
    let send = client.feed.send_begun();
    let _ = client.deliver_entry_from(THIS_CONNECTION, 0, index, &[(1, 1)], 10);
    (client, send)
}

#[test]
fn the_cursor_does_not_pass_an_own_record_before_its_answer_is_written() {
    let (mut client, send) = client_with_unanswered_send(6);
    // Other users' messages, in the same log entry and later ones, are delivered, but the cursor does not advance
    // beyond 5.
    let _ = client.deliver_entry(0, 7, &[(2, 1)]);
    let _ = client.deliver_entry(0, 8, &[(2, 2), (1, 2)]);
    let told = [Deliver(vec![(2, 1)], Some((0, 5))), Deliver(vec![(2, 2), (1, 2)], Some((0, 5)))];
    assert_eq!((client.take_pushes(), client.max_cursor_position(0)), (told.into(), 5));
    client.feed.on_send_answered(send, &mut client.out);
    assert_eq!((client.take_pushes(), client.max_cursor_position(0)), (vec![Deliver(vec![], Some((0, 8)))], 8));
    let _ = client.deliver_entry(0, 9, &[(2, 3)]);
    assert_eq!(client.take_pushes(), [Deliver(vec![(2, 3)], Some((0, 9)))]);
}

#[test]
fn a_response_that_precedes_its_record_delays_nothing() {
    let mut client = TestClient::caught_up_to(5);
    let send = client.feed.send_begun();
    client.feed.on_send_answered(send, &mut client.out);
    let _ = client.deliver_entry_from(THIS_CONNECTION, 0, 6, &[(1, 1)], 10);
    let _ = client.deliver_entry(0, 7, &[(2, 1)]);
    assert_eq!(client.take_pushes(), [Deliver(vec![(2, 1)], Some((0, 7)))]);
}

#[test]
fn an_unanswered_send_holds_back_only_the_cursor_of_its_own_shard() {
    let mut client = TestClient::new(&[5, 5]);
    for subscription in client.start_subscriptions() {
        client.answer_subscription(subscription, 5, &[], &[]);
    }
    client.take_pushes();
    let send = client.feed.send_begun();
    let _ = client.deliver_entry_from(THIS_CONNECTION, 0, 6, &[(1, 1)], 10);
    let _ = client.deliver_entry(1, 6, &[(2, 1)]);
    assert_eq!(client.take_pushes(), [Deliver(vec![(2, 1)], Some((1, 6)))]);
    client.feed.on_send_answered(send, &mut client.out);
    assert_eq!(client.take_pushes(), [], "of shard 0 nothing was told that a step is owed for");
}

#[test]
fn a_catch_up_does_not_move_the_cursor_past_an_own_record() {
    let (mut client, send) = client_with_unanswered_send(6);
    assert_eq!(client.feed.reset(0), FollowUp::CatchUp);
    let subscription = client.start_subscriptions()[0];
    assert_eq!(
        subscription.taken,
        LogIndex(6),
        "what this connection has, or will be answered, is not asked for again"
    );
    client.answer_subscription(subscription, 9, &[(1, 2)], &[(1, 2)]);
    assert_eq!(client.take_pushes().pop(), Some(CaughtUp(0, 5, true)));
    let _ = client.deliver_entry(0, 9, &[(2, 7)]);
    assert_eq!(client.take_pushes(), [], "the answer had it");
    client.feed.on_send_answered(send, &mut client.out);
    assert_eq!(client.take_pushes(), [Deliver(vec![], Some((0, 9)))]);
}

#[test]
fn an_own_message_with_an_unknown_outcome_is_delivered_like_any_other() {
    let (mut client, send) = client_with_unanswered_send(6);
    let _ = client.deliver_entry(0, 7, &[(2, 1)]);
    client.take_pushes();
    client.feed.send_left_open(send);
    assert_eq!(client.feed.drained(client.out.len()), FollowUp::CatchUp);
    let subscription = client.start_subscriptions()[0];
    assert_eq!(subscription.taken, LogIndex(5));
    client.answer_subscription(subscription, 7, &[(1, 1), (2, 1)], &[(1, 1), (2, 1)]);
    assert_eq!(client.take_pushes()[1..], [Deliver(vec![(1, 1)], None), CaughtUp(0, 7, true)]);
    // A message that is stored after the subscription response was made is also delivered.
    let _ = client.deliver_entry_from(THIS_CONNECTION, 0, 8, &[(1, 2)], 10);
    assert_eq!(client.take_pushes(), [Deliver(vec![(1, 2)], Some((0, 8)))]);
}

#[test]
fn an_entry_already_covered_by_the_response_is_dropped() {
    // Live delivery lags behind the log. The subscription response reflects the log up to index 8, so the entries that
    // are delivered late must be dropped. That includes their records that the device is not allowed to see.
    let mut client = TestClient::new(&[0]);
    let subscription = client.start_subscriptions()[0];
    client.answer_subscription(subscription, 8, &[(1, 2)], &[(1, 1), (1, 2)]);
    client.take_pushes();
    for (index, record) in [(6, (2, 5)), (7, (1, 2)), (8, (3, 1))] {
        assert_eq!(client.deliver_entry(0, index, &[record]), FollowUp::Nothing);
    }
    assert_eq!((client.take_pushes(), client.max_cursor_position(0)), (vec![], 8));
    let _ = client.deliver_entry(0, 9, &[(1, 3)]);
    assert_eq!(client.take_pushes(), [Deliver(vec![(1, 3)], Some((0, 9)))]);
}

#[test]
fn a_reset_of_the_in_memory_tail_resubscribes_from_the_last_delivered_entry() {
    let mut client = TestClient::caught_up_to(5);
    let _ = client.deliver_entry(0, 6, &[(1, 1)]);
    assert_eq!(client.feed.reset(0), FollowUp::CatchUp);
    let _ = client.deliver_entry(0, 12, &[(1, 3)]);
    client.take_pushes();
    let subscription = client.start_subscriptions()[0];
    assert_eq!(subscription.taken, LogIndex(6));
    client.answer_subscription(subscription, 12, &[(1, 3)], &[(1, 2), (1, 3)]);
    assert_eq!(client.take_pushes()[1..], [Deliver(vec![(1, 2), (1, 3)], None), CaughtUp(0, 12, true)]);
}

#[test]
fn a_live_connection_resumes_at_another_core_if_the_watermark_is_known() {
    let mut client = TestClient::new(&[0, 0]);
    for subscription in client.start_subscriptions() {
        client.answer_subscription(subscription, 7, &[], &[]);
    }
    assert!(client.start_subscriptions().is_empty());
    let resumable = |shards: [bool; 2]| (0..).zip(shards);
    assert_eq!(client.feed.change_sources(resumable([true, false])), (vec![0], FollowUp::CatchUp));
    assert_eq!(client.deliver_entry(0, 7, &[(1, 3)]), FollowUp::Nothing);
    assert_eq!(client.deliver_entry(0, 8, &[(1, 4)]), FollowUp::Nothing);
    assert_eq!(
        client.take_pushes().last(),
        Some(&Push::Deliver(vec![(1, 4)], Some((0, 8)))),
        "what it has is told once"
    );
    let subscriptions = client.start_subscriptions();
    assert_eq!(subscriptions.iter().map(|subscription| subscription.slot).collect::<Vec<_>>(), [1]);
    assert_eq!(client.feed.change_sources(resumable([true, true])), (vec![0], FollowUp::Nothing));
    assert_eq!(client.start_subscriptions().len(), 1, "an unanswered subscription is repeated at the new source");
    assert!(client.feed.change_sources(resumable([false, false])).0.is_empty());
}

#[test]
fn a_lagging_reader_catches_up_from_the_log_and_misses_nothing() {
    let mut client = TestClient::caught_up_to(0);
    let mut index = 0;
    while client.out.len() < BOUNDS.outbound_bytes {
        index += 1;
        assert_eq!(client.deliver_entry_from(OTHER_CONNECTION, 0, index, &[(1, index)], 1000), FollowUp::Nothing);
    }
    let told = index;
    assert_eq!(client.deliver_entry_from(OTHER_CONNECTION, 0, index + 1, &[(1, index + 1)], 1000), FollowUp::Nothing);
    let queued = client.out.len();
    assert_eq!(client.deliver_entry_from(OTHER_CONNECTION, 0, index + 2, &[(1, index + 2)], 1000), FollowUp::Nothing);
    assert_eq!(client.out.len(), queued);
    assert!(!client.feed.accepts_hints(&client.out) && client.start_subscriptions().is_empty());
    assert_eq!(client.feed.drained(BOUNDS.outbound_bytes), FollowUp::Nothing);
    client.take_pushes();
    assert_eq!(client.feed.drained(client.out.len()), FollowUp::CatchUp);
    assert_eq!(client.feed.drained(client.out.len()), FollowUp::Nothing);
    let subscription = client.start_subscriptions()[0];
    assert_eq!(subscription.taken, LogIndex(told));
    client.answer_subscription(subscription, told + 2, &[(1, told + 2)], &[(1, told + 1), (1, told + 2)]);
    assert_eq!(
        client.take_pushes()[1..],
        [Deliver(vec![(1, told + 1), (1, told + 2)], None), CaughtUp(0, told + 2, true)]
    );
}

#[test]
fn the_number_of_tracked_conversations_is_bounded() {
    let mut client = TestClient::caught_up_to(0);
    for group in 0..2 * positions::CONVERSATIONS_MAX as u64 {
        let _ = client.deliver_entry(0, group + 1, &[(group, 1)]);
        assert!(client.feed.positions.len() <= positions::CONVERSATIONS_MAX);
        client.out.clear();
    }
}

#[test]
fn own_receipts_may_overflow_the_queue_once_and_later_ones_are_read_from_the_log() {
    let mut client = TestClient::caught_up_to(5);
    assert!(client.feed.accepts_own_receipts(&client.out));
    client.out.resize(BOUNDS.outbound_bytes, 0);
    assert!(!client.feed.accepts_hints(&client.out));
    assert!(client.feed.accepts_own_receipts(&client.out), "the next step would pass them");
    assert!(!client.feed.accepts_own_receipts(&client.out));
    client.out.clear();
    assert_eq!(client.feed.drained(0), FollowUp::CatchUp);
    assert_eq!(client.start_subscriptions()[0].taken, LogIndex(5));
}
