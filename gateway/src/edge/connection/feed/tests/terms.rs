//! Terms in cursor steps, and the reset of a cursor that is not in the log.

use logstore::id::HistoryId;

use super::Push::{CaughtUp, CursorReset, Deliver};
use super::*;
use crate::wire::step;

fn value(index: u64, term: u16) -> u64 {
    step::encode(ShardId(0), LogPosition { index: LogIndex(index), term: TermId(term) }).value
}

#[test]
fn steps_and_later_subscriptions_have_the_newest_term_that_the_connection_has_seen() {
    let mut client = TestClient::new(&[0]);
    let subscription = client.start_subscriptions()[0];
    client.term = TermId(8);
    let _ = client.deliver_entry(0, 6, &[(1, 1)]);
    client.feed.note_term(subscription, TermId(7));
    client.answer_subscription(subscription, 5, &[], &[]);
    assert_eq!(client.take_pushes(), [Deliver(vec![(1, 1)], Some((0, value(6, 8)))), CaughtUp(0, value(6, 8), true)]);
    let _ = client.feed.reset(0);
    assert_eq!(client.start_subscriptions()[0].position(), step::decode(value(6, 8)));
}

#[test]
fn a_position_that_is_not_in_one_log_makes_the_connection_start_over_once() {
    let mut client = TestClient::new(&[2, 1_000_000, 1_000_000]);
    let subscriptions = client.start_subscriptions();
    client.answer_subscription(subscriptions[0], 3, &[(1, 1)], &[(1, 1)]);
    client.take_pushes();
    for subscription in &subscriptions[1..] {
        client.feed.start_over(*subscription, HistoryId(1), &mut client.out);
    }
    assert_eq!(client.take_pushes(), [CursorReset, CursorReset]);
    let again = client.start_subscriptions();
    assert_eq!(Vec::from_iter(again.iter().map(PendingSubscription::position)), [LogPosition::default(); 3]);
    client.answer_subscription(again[0], 3, &[(1, 1)], &[(1, 1)]);
    assert_eq!(client.take_pushes()[1..], [Deliver(vec![(1, 1)], None), CaughtUp(0, 3, false)]);
}

#[test]
fn the_step_after_an_own_message_is_written_on_request() {
    let mut client = TestClient::caught_up_to(5);
    client.term = TermId(8);
    let _ = client.deliver_entry_from(THIS_CONNECTION, 0, 6, &[(1, 1)], 10);
    assert_eq!(client.take_pushes(), []);
    for _ in 0..2 {
        client.feed.write_skipped_steps(&mut client.out);
    }
    assert_eq!(client.take_pushes(), [Deliver(vec![], Some((0, value(6, 8))))]);
}

#[test]
fn a_shard_that_only_the_cursor_knows_as_a_place_is_asked_too() {
    let cursor = ClientCursor::new(vec![(2, step::decode(value(9, 7)))]);
    let feed = Feed::starting_at_home(THIS_CONNECTION, Arc::new(ShardTable::even(4)), ShardId(0), cursor, BOUNDS);
    let mut client = TestClient::of(feed).with_sparse_cursor();
    let home = client.start_subscriptions()[0];
    client.feed.follow_places(home, Some(&[ShardId(0)]), &mut client.out);
    assert_eq!(client.feed.begin_round(), [2]);
}
