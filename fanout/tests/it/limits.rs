use std::collections::HashMap;
use std::time::Duration;

use fanout::service::check_count;
use fanout::{Code, Limits};

use crate::world::World;

/// The names of the limits that the services enforce. Each limit is tested together with the feature that it applies
/// to.
const ENFORCED_LIMITS: &[&str] = &[
    "text_bytes",
    "batch_messages",
    "recall_seconds",
    "name_bytes",
    "password_bytes_min",
    "password_bytes",
    "title_bytes",
    "group_text_bytes",
    "change_users",
    "group_members",
    "user_groups",
    "user_group_adds",
    "history_records",
    "history_span",
    "list_conversations",
    "cursor_moves",
    "find_users",
    "user_signals",
    "attach_records",
    "requests_in_flight",
    "password_queue",
];

#[test]
fn every_enforced_limit_is_in_the_table_and_can_be_set_by_name() {
    let mut limits = Limits::default();
    for name in ENFORCED_LIMITS {
        let row = Limits::TABLE.iter().find(|row| row.name == *name).unwrap_or_else(|| panic!("no row {name}"));
        assert_eq!(limits.get(name), Some(row.default));
        assert!(limits.set(name, row.default + 1));
        assert_eq!(limits.get(name), Some(row.default + 1));
    }
    assert!(!limits.set("nothing", 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_limit_accepts_its_maximum_and_refuses_one_more() {
    let limits = Limits { batch_messages: 3, cursor_moves: 2, list_conversations: 2, ..Limits::default() };
    let count = |n| check_count(&limits, n).map(|fault| fault.code);
    assert_eq!([count(0), count(1), count(3), count(4)], [Some(Code::BadField), None, None, Some(Code::TooMany)]);

    let world = World::with_limits(limits).await;
    let [ann] = world.users(["ann"]).await;

    let group = world.group(ann, &[]).await;
    let moves = vec![(group, logstore::id::SeqId(1)); 3];
    let refused = world.services.receipts.read(ann, &moves).await;
    assert_eq!(refused.iter().map(|(at, f)| (*at, f.code)).collect::<Vec<_>>(), [(2, Code::TooMany)]);

    world.group(ann, &[]).await;
    world.group(ann, &[]).await;
    let page = world.services.conversations.list(ann, 100, &[], false).await.unwrap();
    assert_eq!((page.items.len(), page.next_after.is_some()), (2, true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missed_records_are_limited_across_shards_and_include_each_shards_newest_conversation() {
    const BACKLOG_BYTES_MAX: usize = 4 << 20;
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (text, mut newest) = ("x".repeat(16_000), HashMap::new());
    for _ in 0..16 {
        let group = world.group(ann, &[ben]).await;
        world.later(Duration::from_millis(2)).await;
        let sent = world.send(ann, world.connection(), vec![(group, text.as_str()); 32]).await;
        assert!(sent.iter().all(Result::is_ok));
        newest.insert(world.replica_of(group).id(), group);
    }
    let answers = world.attach(ben, world.connection()).await;
    let records = || answers.iter().flat_map(|answer| &answer.records);
    // Each shard's last record may exceed the byte limit.
    let (bytes, most) = (records().map(|record| record.body.len()).sum::<usize>(), BACKLOG_BYTES_MAX + 4 * text.len());
    assert!(bytes <= most, "{bytes} of at most {most}");
    for group in newest.into_values() {
        assert!(records().any(|record| record.head.conversation == group));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_response_holds_the_newest_records_up_to_the_limit() {
    let world = World::with_limits(Limits { attach_records: 4, ..Limits::default() }).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    for n in 2..=9 {
        world.say(ann, group, &n.to_string()).await;
    }
    let attachments = world.attach(ben, world.connection()).await;
    let records: Vec<u64> = attachments.iter().flat_map(|a| &a.records).map(|r| r.head.seq.0).collect();
    assert_eq!(records, [6, 7, 8, 9]);
}
