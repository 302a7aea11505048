//! Tests of a connection in a cluster whose shards split, including the rules of `model::split`.

use super::*;

/// The table after that many of these splits: shard 0 into 2 and 3, and shard 3 into 4 and 5.
fn table(splits: usize) -> Arc<ShardTable> {
    Arc::new(ShardTable::from_splits(2, &[ShardId(0), ShardId(3)][..splits]).unwrap())
}

fn cursor(steps: &[(usize, u64)]) -> ClientCursor {
    ClientCursor::new(steps.iter().map(|&(slot, index)| (slot, LogPosition::at(LogIndex(index)))).collect())
}

/// A client whose home, shard 1, has listed these places.
fn client_with_places(splits: usize, steps: &[(usize, u64)], places: &[u16]) -> TestClient {
    let feed = Feed::starting_at_home(THIS_CONNECTION, table(splits), ShardId(1), cursor(steps), BOUNDS);
    let mut client = TestClient::of(feed).with_sparse_cursor();
    let home = client.only_subscription(1);
    client.answer_at_home(home, 5, Some(places));
    client
}

fn subscribed(client: &mut TestClient) -> Vec<(usize, u64)> {
    client.start_subscriptions().iter().map(|each| (each.slot, each.taken.0)).collect()
}

#[test]
fn a_shard_continues_from_the_highest_step_of_its_ancestors_and_never_from_a_siblings() {
    let mut client = client_with_places(2, &[(0, 7), (3, 9), (4, 20), (5, 8)], &[0, 1]);
    assert_eq!(subscribed(&mut client), [(2, 7), (4, 20), (5, 9)]);
}

#[test]
fn a_client_without_a_sparse_cursor_gets_its_own_step_back_for_each_retired_shard() {
    let cursor = cursor(&[(0, 7), (9, 30)]);
    let mut client = TestClient::of(Feed::new(THIS_CONNECTION, table(2), &cursor, BOUNDS));
    client.feed.report_unfollowed_shards(&cursor, &mut client.out);
    assert_eq!(client.take_pushes(), [Push::CaughtUp(0, 7, false), Push::CaughtUp(3, 0, false)]);
    assert_eq!(subscribed(&mut client), [(1, 0), (2, 7), (4, 7), (5, 7)]);
}

#[test]
fn a_connection_that_follows_the_parent_is_outdated_and_never_follows_a_child() {
    let mut client = client_with_places(0, &[], &[0, 1]);
    assert_eq!([0, 1].map(|splits| client.feed.is_outdated(&table(splits))), [false, true]);
    let _ = client.feed.add_place(2);
    assert_eq!(subscribed(&mut client), [(0, 0)]);
}

#[test]
fn another_connection_stays_until_its_user_gets_a_conversation_on_the_parent_or_a_child() {
    for place in [0, 2] {
        let mut client = client_with_places(0, &[], &[1]);
        assert!(subscribed(&mut client).is_empty() && !client.feed.is_outdated(&table(2)));
        assert_eq!(client.feed.add_place(place), FollowUp::CatchUp);
        assert!(client.feed.is_outdated(&table(2)));
    }
}

#[test]
fn a_late_notice_of_a_retired_place_adds_its_descendants_once() {
    let mut client = client_with_places(2, &[], &[1]);
    let _ = client.feed.add_place(3);
    let _ = client.feed.add_place(4);
    assert_eq!(subscribed(&mut client), [(4, 0), (5, 0)]);
    assert!(!client.feed.is_outdated(&table(2)));
}

#[test]
fn a_client_has_not_caught_up_while_a_listed_place_is_newer_than_the_gateways_table() {
    let mut client = client_with_places(0, &[], &[1, 2]);
    assert!(client.take_pushes().is_empty());
    assert!(client.feed.is_outdated(&table(0)));
}
