//! Tests of catch-up rounds: which live entries are buffered until the subscription response arrives, and the order of
//! delivery.

use super::*;

#[test]
fn a_delayed_subscription_with_no_later_message_loses_nothing() {
    // A record arrives while the subscription still awaits its response. No later record arrives that could reveal a
    // loss.
    let mut client = TestClient::new(&[0]);
    let subscription = client.start_subscriptions()[0];
    assert_eq!(client.deliver_entry(0, 6, &[(1, 2)]), FollowUp::Nothing);
    assert_eq!(client.take_pushes(), []);
    client.answer_subscription(subscription, 5, &[(1, 1)], &[(1, 1)]);
    assert_eq!(
        client.take_pushes(),
        [
            Attached(vec![(1, 1)], 5),
            Deliver(vec![(1, 1)], None),
            Deliver(vec![(1, 2)], Some((0, 6))),
            CaughtUp(0, 6, true)
        ]
    );
}

#[test]
fn a_buffered_record_that_is_also_in_the_subscription_response_is_sent_once() {
    let mut client = TestClient::new(&[0]);
    let subscription = client.start_subscriptions()[0];
    let _ = client.deliver_entry(0, 5, &[(1, 1)]);
    let _ = client.deliver_entry(0, 6, &[(1, 2)]);
    client.answer_subscription(subscription, 5, &[(1, 1)], &[(1, 1)]);
    let told = client.take_pushes();
    assert_eq!(told[1..3], [Deliver(vec![(1, 1)], None), Deliver(vec![(1, 2)], Some((0, 6)))]);
}

#[test]
fn entries_before_the_subscription_are_delivered_only_by_its_response() {
    let mut client = TestClient::new(&[3]);
    let _ = client.deliver_entry(0, 4, &[(1, 1)]);
    let subscription = client.start_subscriptions()[0];
    assert_eq!(subscription.taken, LogIndex(3));
    client.answer_subscription(subscription, 4, &[(1, 1)], &[(1, 1)]);
    assert_eq!(client.take_pushes()[1..], [Deliver(vec![(1, 1)], None), CaughtUp(0, 4, true)]);
}

#[test]
fn live_entries_never_overtake_a_backlog_that_is_still_being_queued() {
    let mut client = TestClient::new(&[0]);
    let subscription = client.start_subscriptions()[0];
    let rows = [conversation_row(1, 2, 9)];
    let records: Vec<_> =
        (1..=2).map(|seq| Record { head: record_header(1, seq, 0), body: Bytes::from(vec![b'y'; 100_000]) }).collect();
    client.feed.write_rows(subscription, &rows, LogIndex(9), &mut client.out);
    // Each record is written in its own frame, because a frame may not exceed the limit of the output queue.
    for record in records.chunks(1) {
        assert_eq!(client.feed.write_backlog(subscription, record, &mut client.out), Some(1));
    }
    let _ = client.deliver_entry(0, 10, &[(1, 3)]);
    client.feed.answered(subscription, &rows, LogIndex(9), &mut client.out);
    let told = client.take_pushes();
    assert_eq!(told[1..3], [Deliver(vec![(1, 1)], None), Deliver(vec![(1, 2)], None)]);
    assert_eq!(told[3..], [Deliver(vec![(1, 3)], Some((0, 10))), CaughtUp(0, 10, true)]);
}

#[test]
fn the_cursor_never_passes_a_buffered_entry() {
    // Log entry 6 is buffered while the subscription awaits its response. Until that entry is written to the client,
    // the client's sync cursor must not go above 5, whatever else arrives.
    let mut client = TestClient::new(&[4]);
    let subscription = client.start_subscriptions()[0];
    let _ = client.deliver_entry(0, 6, &[(1, 2)]);
    let _ = client.deliver_entry(0, 7, &[(2, 9)]);
    assert_eq!(client.max_cursor_position(0), 4);
    client.answer_subscription(subscription, 5, &[], &[]);
    assert_eq!(
        client.take_pushes(),
        [Deliver(vec![(1, 2)], Some((0, 6))), Deliver(vec![(2, 9)], Some((0, 7))), CaughtUp(0, 7, true)]
    );
}

#[test]
fn a_backlog_moves_the_cursor_only_when_all_of_it_is_written() {
    let mut client = TestClient::new(&[0]);
    let subscription = client.start_subscriptions()[0];
    let records: Vec<_> = (1..=3).map(|seq| Record { head: record_header(1, seq, 0), body: Bytes::new() }).collect();
    client.feed.write_backlog(subscription, &records, &mut client.out);
    assert_eq!(client.take_pushes(), [Deliver(vec![(1, 1), (1, 2), (1, 3)], None)]);
    assert_eq!(client.max_cursor_position(0), 0);
    client.feed.answered(subscription, &[], LogIndex(8), &mut client.out);
    assert_eq!(client.take_pushes(), [CaughtUp(0, 8, true)]);
    assert_eq!(client.max_cursor_position(0), 8);
}

#[test]
fn a_slow_shard_does_not_delay_delivery_from_other_shards() {
    let mut client = TestClient::new(&[0, 0]);
    let subscriptions = client.start_subscriptions();
    client.answer_subscription(subscriptions[1], 4, &[], &[]);
    let _ = client.deliver_entry(1, 5, &[(2, 1)]);
    assert_eq!(client.take_pushes(), [CaughtUp(1, 4, false), Deliver(vec![(2, 1)], Some((1, 5)))]);
    client.answer_subscription(subscriptions[0], 9, &[], &[]);
    assert_eq!(client.take_pushes(), [CaughtUp(0, 9, true)]);
}

#[test]
fn a_response_to_a_superseded_subscription_is_ignored() {
    let mut client = TestClient::new(&[0]);
    let old = client.start_subscriptions()[0];
    assert_eq!(client.feed.reset(0), FollowUp::Nothing);
    let new = client.start_subscriptions()[0];
    client.answer_subscription(old, 3, &[(1, 1)], &[(1, 1)]);
    assert_eq!(client.take_pushes(), []);
    client.answer_subscription(new, 4, &[(1, 1)], &[(1, 1)]);
    assert_eq!(client.take_pushes().pop(), Some(CaughtUp(0, 4, true)));
    assert!(client.start_subscriptions().is_empty());
}

#[test]
fn a_shard_whose_buffer_overflows_resubscribes_from_the_index_of_the_response() {
    let mut client = TestClient::new(&[0]);
    let subscription = client.start_subscriptions()[0];
    for index in 6..40 {
        let _ = client.deliver_entry_from(OTHER_CONNECTION, 0, index, &[(1, index)], 200);
    }
    client.answer_subscription(subscription, 5, &[(1, 5)], &[(1, 5)]);
    assert_eq!(client.take_pushes(), [Attached(vec![(1, 5)], 5), Deliver(vec![(1, 5)], None)]);
    let again = client.start_subscriptions()[0];
    assert_eq!(again.taken, LogIndex(5));
    let all: Vec<_> = (6..40).map(|index| (1, index)).collect();
    client.answer_subscription(again, 39, &[(1, 39)], &all);
    assert_eq!(client.take_pushes()[1..], [Deliver(all, None), CaughtUp(0, 39, true)]);
}

#[test]
fn buffered_records_are_bounded_across_all_shards_of_a_connection() {
    let mut client = TestClient::new(&[0; 4]);
    let subscriptions = client.start_subscriptions();
    for index in 1..=8 {
        for slot in 0..4 {
            let _ = client.deliver_entry_from(OTHER_CONNECTION, slot, index, &[(slot as u64, index)], 200);
            assert!(client.feed.buffered_entry_bytes() <= BOUNDS.hold_bytes);
        }
    }
    // The shard whose buffer overflowed caught up in the next catch-up round. Nothing was lost or repeated.
    for subscription in subscriptions {
        client.answer_subscription(subscription, 0, &[], &[]);
    }
    let mut told = client.take_pushes();
    let again = client.start_subscriptions();
    assert!(!again.is_empty() && again.len() < 4);
    for subscription in again {
        let missed: Vec<_> = (1..=8).map(|index| (subscription.slot as u64, index)).collect();
        client.answer_subscription(subscription, 8, &[(subscription.slot as u64, 8)], &missed);
        told.extend(client.take_pushes());
    }
    assert!(client.start_subscriptions().is_empty());
    for group in 0..4 {
        let of_group = |push: &Push| match push {
            Deliver(records, _) => records.iter().copied().filter(|(g, _)| *g == group).collect(),
            _ => vec![],
        };
        let seqs: Vec<_> = told.iter().flat_map(of_group).collect();
        assert_eq!(seqs, (1..=8).map(|seq| (group, seq)).collect::<Vec<_>>());
    }
    assert_eq!(told.iter().filter(|push| matches!(push, CaughtUp(..))).count(), 4);
}

#[test]
fn no_entries_are_buffered_for_a_shard_before_it_is_subscribed() {
    let mut client = TestClient::new(&[0, 0]);
    assert_eq!(client.feed.begin_round(), [0, 1]);
    let first = client.feed.subscribe(0).unwrap();
    for slot in 0..2 {
        let _ = client.deliver_entry(slot, 3, &[(slot as u64, 1)]);
    }
    client.answer_subscription(first, 2, &[], &[]);
    assert_eq!(client.take_pushes(), [Deliver(vec![(0, 1)], Some((0, 3))), CaughtUp(0, 3, false)]);
    let second = client.feed.subscribe(1).unwrap();
    assert_eq!(client.feed.buffered_entry_bytes(), 0, "what came before the announcement is in its answer");
    client.answer_subscription(second, 3, &[(1, 1)], &[(1, 1)]);
    assert_eq!(client.take_pushes()[1..], [Deliver(vec![(1, 1)], None), CaughtUp(1, 3, true)]);
}

#[test]
fn a_settings_change_during_a_subscription_causes_another_subscription() {
    let mut client = TestClient::new(&[0]);
    let subscription = client.start_subscriptions()[0];
    client.feed.settings_changed();
    client.answer_subscription(subscription, 7, &[(1, 3)], &[]);
    assert_eq!(client.take_pushes(), [Push::Attached(vec![(1, 3)], 7)]);
    let again = client.start_subscriptions()[0];
    assert_eq!(again.taken, LogIndex(7));
    client.answer_subscription(again, 8, &[(1, 3)], &[]);
    assert_eq!(client.take_pushes(), [Push::Attached(vec![(1, 3)], 8), Push::CaughtUp(0, 8, true)]);
}

#[test]
fn a_multi_shard_subscription_makes_unchanged_shards_live_and_leaves_others_to_catch_up() {
    let mut client = TestClient::new(&[5, 5, 5]);
    let subscriptions = client.start_subscriptions();
    let _ = client.deliver_entry(1, 8, &[(1, 1)]);
    let unchanged = [(1, 7), (2, 4)].map(|(shard, index)| (ShardId(shard), LogPosition::at(LogIndex(index))));
    assert_eq!(client.feed.unchanged(&subscriptions, &unchanged, &mut client.out), [0, 2], "one answer is too old");
    assert_eq!(client.take_pushes(), [Push::Deliver(vec![(1, 1)], Some((1, 8))), Push::CaughtUp(1, 8, false)]);
    assert_eq!(client.feed.begin_round(), [0, 2]);
}

#[test]
fn the_queue_holds_one_piece_of_a_catch_up_however_small_its_frames_are() {
    let mut client = TestClient::new(&[0]);
    let subscription = client.start_subscriptions()[0];
    let record = |seq| [Record { head: record_header(1, seq, 0), body: Bytes::from(vec![b'y'; 3000]) }];
    for (seq, pace) in [(1, Pace::WithinPiece), (2, Pace::WithinPiece), (3, Pace::EndOfPiece), (4, Pace::WithinPiece)] {
        client.feed.write_backlog(subscription, &record(seq), &mut client.out);
        assert_eq!(client.feed.has_room_in_piece(0), pace == Pace::WithinPiece);
        assert_eq!(client.feed.take_pace(), pace);
    }
    // A piece that the catch-up leaves full must not block the next catch-up, because nothing would empty it.
    for seq in 5..7 {
        client.feed.write_backlog(subscription, &record(seq), &mut client.out);
    }
    client.feed.answered(subscription, &[], LogIndex(8), &mut client.out);
    assert!(client.start_subscriptions().is_empty());
    assert_eq!((client.feed.take_pace(), client.feed.has_room_in_piece(0)), (Pace::Free, true));
    let _ = client.feed.reset(0);
    assert!(subscription.is_initial && !client.start_subscriptions()[0].is_initial);
}

#[test]
fn a_finished_part_advances_the_cursor_but_does_not_start_live_delivery() {
    let mut client = TestClient::new(&[2]);
    let subscription = client.start_subscriptions()[0];
    let rows = [conversation_row(1, 3, 9)];
    client.feed.write_rows(subscription, &rows, LogIndex(9), &mut client.out);
    client.feed.finish_part(subscription, &rows, LogIndex(5), &mut client.out);
    let _ = client.deliver_entry(0, 10, &[(1, 4)]);
    assert_eq!(client.take_pushes(), [Attached(vec![(1, 3)], 9), CaughtUp(0, 5, false)]);
    let _ = client.feed.reset(0);
    client.feed.finish_part(subscription, &[], LogIndex(7), &mut client.out);
    assert_eq!((client.take_pushes(), client.start_subscriptions()[0].taken), (vec![], LogIndex(5)));
}
