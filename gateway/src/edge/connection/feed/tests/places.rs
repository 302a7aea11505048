//! Tests of a connection that follows only its user's shards, including the traces of `model`.

use super::*;

const SHARDS: u16 = 6;
const HOME: usize = 2;

impl TestClient {
    /// Creates a client that follows only its home shard so far. `steps` are the positions in its cursor.
    fn at_home(steps: &[(usize, u64)]) -> TestClient {
        let cursor =
            ClientCursor::new(steps.iter().map(|&(slot, index)| (slot, LogPosition::at(LogIndex(index)))).collect());
        let feed =
            Feed::starting_at_home(THIS_CONNECTION, ShardTable::even(SHARDS).into(), shard_in(HOME), cursor, BOUNDS);
        TestClient::of(feed)
    }

    pub(super) fn with_sparse_cursor(mut self) -> TestClient {
        self.feed = self.feed.with_sparse_cursor(true);
        self
    }

    /// Creates a client with a sparse cursor that has caught up, and whose user has no conversation at all.
    fn without_conversations() -> TestClient {
        let mut client = TestClient::at_home(&[]).with_sparse_cursor();
        let home = client.only_subscription(HOME);
        client.answer_at_home(home, 5, Some(&[2]));
        assert!(client.start_subscriptions().is_empty());
        assert_eq!(client.take_pushes(), [Push::CaughtUp(2, 0, true)]);
        client
    }

    /// Starts a round, which must subscribe to exactly this shard.
    pub(super) fn only_subscription(&mut self, slot: usize) -> PendingSubscription {
        let subscriptions = self.start_subscriptions();
        assert_eq!(subscriptions.iter().map(|subscription| subscription.slot).collect::<Vec<_>>(), [slot]);
        subscriptions[0]
    }

    pub(super) fn answer_at_home(&mut self, subscription: PendingSubscription, as_of: u64, places: Option<&[u16]>) {
        let places: Option<Vec<ShardId>> = places.map(|places| places.iter().copied().map(ShardId).collect());
        self.feed.follow_places(subscription, places.as_deref(), &mut self.out);
        self.answer_subscription(subscription, as_of, &[], &[]);
    }
}

#[test]
fn a_connection_subscribes_to_the_listed_shards_from_its_cursor_and_ignores_the_others() {
    let mut client = TestClient::at_home(&[(0, 3), (4, 7), (4, 6)]).with_sparse_cursor();
    let home = client.only_subscription(HOME);
    client.answer_at_home(home, 5, Some(&[2, 4]));
    let place = client.only_subscription(4);
    assert_eq!((place.taken, place.is_new_place), (LogIndex(7), false));
    client.answer_subscription(place, 9, &[(1, 2)], &[(1, 2)]);
    assert!(client.start_subscriptions().is_empty());

    assert_eq!((client.deliver_entry(0, 4, &[(3, 1)]), client.feed.reset(0)), (FollowUp::Nothing, FollowUp::Nothing));
    let expected = [Push::Attached(vec![(1, 2)], 9), Push::Deliver(vec![(1, 2)], None), Push::CaughtUp(4, 9, true)];
    assert_eq!(client.take_pushes(), expected);
}

#[test]
fn a_client_without_a_sparse_cursor_gets_its_own_position_back_for_each_other_shard() {
    let mut client = TestClient::at_home(&[(0, 3), (4, 7)]);
    let home = client.only_subscription(HOME);
    client.answer_at_home(home, 5, Some(&[2, 4]));
    let place = client.only_subscription(4);
    client.answer_subscription(place, 9, &[], &[]);
    let expected = [(0, 3, false), (1, 0, false), (3, 0, false), (5, 0, false), (2, 5, false), (4, 9, true)];
    assert_eq!(client.take_pushes(), expected.map(|(slot, position, all)| Push::CaughtUp(slot, position, all)));

    let _ = client.feed.reset(HOME);
    let home = client.only_subscription(HOME);
    client.answer_at_home(home, 6, Some(&[2, 4]));
    assert_eq!(client.take_pushes(), [Push::CaughtUp(2, 6, true)], "the other shards are reported only once");
}

#[test]
fn a_new_place_is_caught_up_from_the_beginning_with_its_records() {
    let mut client = TestClient::without_conversations();
    // The join and a message reach the gateway before the home shard has heard of them.
    let _ = client.deliver_entry(4, 8, &[(1, 1), (1, 2)]);
    assert_eq!([client.feed.add_place(4), client.feed.add_place(4)], [FollowUp::CatchUp, FollowUp::Nothing]);
    let place = client.only_subscription(4);
    assert_eq!((place.taken, place.is_new_place), (LogIndex(0), true));
    client.answer_subscription(place, 8, &[(1, 2)], &[(1, 1), (1, 2)]);
    let records = Push::Deliver(vec![(1, 1), (1, 2)], None);
    assert_eq!(client.take_pushes(), [Push::Attached(vec![(1, 2)], 8), records, Push::CaughtUp(4, 8, true)]);

    let _ = client.feed.reset(4);
    assert!(!client.only_subscription(4).is_new_place, "later catch-ups follow the client's own choice");
}

#[test]
fn a_notice_that_overtakes_the_home_shards_response_is_kept() {
    let mut client = TestClient::at_home(&[(4, 7)]).with_sparse_cursor();
    let home = client.only_subscription(HOME);
    assert_eq!(client.feed.add_place(4), FollowUp::Nothing, "the running catch-up takes care of it");
    client.answer_at_home(home, 5, Some(&[2]));
    assert!(client.take_pushes().is_empty(), "the client has not caught up yet");
    assert_eq!(client.only_subscription(4).taken, LogIndex(7));
}

#[test]
fn a_notice_that_was_lost_with_the_tail_is_made_up_for_by_the_next_response() {
    let mut client = TestClient::without_conversations();
    assert_eq!(client.feed.reset(HOME), FollowUp::CatchUp);
    assert!(client.feed.reads_places_from(HOME));
    let home = client.only_subscription(HOME);
    client.answer_at_home(home, 6, Some(&[2, 4]));
    assert!(client.only_subscription(4).is_new_place);
}

#[test]
fn a_place_that_is_added_while_the_client_lags_is_caught_up_once_it_reads_again() {
    let mut client = TestClient::without_conversations();
    client.feed.pause_catch_up();
    assert_eq!(client.feed.add_place(4), FollowUp::Nothing);
    assert_eq!(client.feed.drained(0), FollowUp::CatchUp);
    assert_eq!(client.feed.begin_round(), [HOME, 4]);
}

#[test]
fn a_connection_follows_all_shards_if_the_index_is_not_in_use_yet() {
    let mut client = TestClient::at_home(&[(4, 7)]);
    let home = client.only_subscription(HOME);
    client.answer_at_home(home, 5, None);
    assert_eq!(client.take_pushes(), [Push::CaughtUp(2, 5, false)]);
    let subscribed: Vec<_> = client.start_subscriptions().iter().map(|each| (each.slot, each.taken.0)).collect();
    assert_eq!(subscribed, [(0, 0), (1, 0), (3, 0), (4, 7), (5, 0)]);
    assert!(!client.feed.reads_places_from(HOME));
}

#[test]
fn a_sparse_cursor_leaves_out_empty_shards_even_if_the_connection_follows_all() {
    let mut client = TestClient::new(&[0, 4, 0, 0]).with_sparse_cursor();
    let subscriptions = client.start_subscriptions();
    for (subscription, rows) in subscriptions.into_iter().zip([&[][..], &[], &[(1, 2)], &[]]) {
        client.answer_subscription(subscription, 9, rows, &[]);
    }
    let _ = client.deliver_entry(0, 10, &[(3, 1)]);
    let expected = [
        Push::CaughtUp(1, 9, false),
        Push::Attached(vec![(1, 2)], 9),
        Push::CaughtUp(2, 9, false),
        Push::CaughtUp(3, 0, true),
        Push::Deliver(vec![(3, 1)], Some((0, 10))),
    ];
    assert_eq!(client.take_pushes(), expected);
}
