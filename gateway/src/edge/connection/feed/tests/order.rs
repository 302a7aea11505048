//! Tests that the seq_ids pushed on a connection only increase, whatever causes the log to be read again.

use super::*;

/// The (group, seq) of all records pushed since the last call.
fn take_pushed_records(client: &mut TestClient) -> Vec<(u64, u64)> {
    let of_push = |push| if let Deliver(records, _) = push { records } else { Vec::new() };
    client.take_pushes().into_iter().flat_map(of_push).collect()
}

fn stored_record(group: u64, seq: u64, index: u64) -> Record {
    Record { head: record_header(group, seq, index), body: Bytes::new() }
}

#[test]
fn records_after_an_unanswered_send_are_not_delivered_twice() {
    let (mut client, send) = client_with_unanswered_send(6);
    for seq in 2..=4 {
        let _ = client.deliver_entry(0, 5 + seq, &[(1, seq)]);
    }
    assert_eq!(take_pushed_records(&mut client), [(1, 2), (1, 3), (1, 4)]);
    client.feed.send_left_open(send);
    assert_eq!(client.feed.drained(0), FollowUp::CatchUp);
    let subscription = client.start_subscriptions()[0];
    client.answer_subscription(subscription, 10, &[(1, 5)], &[(1, 1), (1, 2), (1, 3), (1, 4), (1, 5)]);
    assert_eq!(take_pushed_records(&mut client), [(1, 5)]);
}

#[test]
fn a_subscription_from_a_replica_behind_the_pushed_records_is_rejected() {
    let (mut client, send) = client_with_unanswered_send(6);
    let _ = client.deliver_entry(0, 9, &[(2, 1)]);
    client.feed.send_left_open(send);
    let subscription = client.start_subscriptions()[0];
    assert_eq!(subscription.taken, LogIndex(5));
    assert_eq!([8, 9].map(|as_of| subscription.accepts(LogIndex(as_of))), [false, true]);
    assert_eq!(
        client.feed.unchanged(&[subscription], &[(ShardId(0), LogPosition::at(LogIndex(5)))], &mut client.out),
        [0]
    );
}

#[test]
fn a_replica_that_lags_for_long_does_not_make_the_connection_start_over() {
    let mut client = TestClient::caught_up_to(5);
    let _ = client.deliver_entry(0, 6, &[(1, 159)]);
    let _ = client.feed.reset(0);
    let subscription = client.start_subscriptions()[0];
    client.feed.unanswered(subscription);
    assert_eq!(client.start_subscriptions()[0].taken, LogIndex(6));
}

#[test]
fn an_interrupted_backlog_is_not_repeated_after_the_position_table_is_cleared() {
    let mut client = TestClient::new(&[0]);
    let first = client.start_subscriptions()[0];
    let others = (2..2 + positions::CONVERSATIONS_MAX as u64).map(|group| stored_record(group, 1, 3));
    let backlog: Vec<Record> = [stored_record(1, 1, 1), stored_record(1, 2, 2)].into_iter().chain(others).collect();
    client.feed.write_rows(first, &[conversation_row(1, 2, 3)], LogIndex(3), &mut client.out);
    for record in backlog.chunks(1) {
        client.feed.write_backlog(first, record, &mut client.out);
    }
    assert_eq!(
        take_pushed_records(&mut client).len(),
        backlog.len(),
        "the first backlog is whole, however many conversations it has"
    );
    let _ = client.feed.reset(0);
    let second = client.start_subscriptions()[0];
    client.feed.write_backlog(
        second,
        &[stored_record(1, 1, 1), stored_record(1, 2, 2), stored_record(1, 3, 4)],
        &mut client.out,
    );
    assert_eq!(take_pushed_records(&mut client), [(1, 3)]);
}
