use std::os::unix::fs::FileExt;
use std::time::Duration;

use fanout::Code;
use fanout::service::HistoryQuery;
use fanout::tail::Subscription;
use logstore::id::{ConversationId, LogIndex, SeqId, ShardId, UserId};
use skein_test_support::{wait_for, with_paused_clock};

use crate::world::{GATEWAY, World};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_device_of_every_member_is_sent_each_message_once_and_in_order() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let group = world.group(ann, &[ben, cam]).await;
    let devices = [(ann, world.connection()), (ben, world.connection()), (ben, world.connection())];
    for (user, connection) in devices {
        world.attach(user, connection).await;
    }
    let last = {
        let mut last = SeqId(0);
        for n in 0..100 {
            last = world.say(if n % 2 == 0 { ann } else { cam }, group, &n.to_string()).await;
        }
        last
    };
    for (_, connection) in devices {
        let got = wait_for("the last record", async || {
            Some(world.sink.of(connection)).filter(|got| got.last() == Some(&(group, last)))
        })
        .await;
        assert_eq!(got, (2..=last.0).map(|seq| (group, SeqId(seq))).collect::<Vec<_>>());
    }
    world.detach(devices[1].1, ben);
    let next = world.say(ann, group, "one more").await;
    wait_for("the next record", async || world.sink.of(devices[2].1).contains(&(group, next))).await;
    assert!(!world.sink.of(devices[1].1).contains(&(group, next)));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_response_holds_the_missed_records_and_their_conversation_summaries() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let direct = ConversationId::direct(ann, ben);
    for n in 1..=5 {
        world.say(ann, direct, &n.to_string()).await;
    }
    let attachments = world.attach(ben, world.connection()).await;
    let of_shard = world.replica_of(direct).id();
    let attachment = attachments.iter().find(|a| a.shard == of_shard).unwrap();
    let texts: Vec<&[u8]> = attachment.records.iter().map(|r| r.body.as_ref()).collect();
    assert_eq!(texts, [b"1", b"2", b"3", b"4", b"5"]);
    let [row] = &attachment.rows[..] else { panic!("one conversation") };
    assert_eq!((row.unread, row.head_seq, row.peer, row.as_of), (5, SeqId(5), ann, attachment.as_of));
    assert!(attachments.iter().filter(|a| a.shard != of_shard).all(|a| a.rows.is_empty()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_with_a_cursor_ahead_of_the_log_waits_briefly_and_then_fails() {
    let world = World::new().await;
    let [ann] = world.users(["ann"]).await;
    let shard = world.replicas()[0].id();
    let connection = world.connection();
    let ahead = Subscription { gateway: GATEWAY, connection, user: ann, cursor: LogIndex(1 << 40), bodies: true };
    let tails = &world.node_of(shard).tails;
    with_paused_clock(async {
        let started = tokio::time::Instant::now();
        assert_eq!(tails.announce(shard, ahead).await.unwrap_err().code, Code::Timeout);
        assert!(started.elapsed() >= Duration::from_millis(200));
    });
    assert!(world.tails.announce(ShardId(999), ahead).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscriber_who_missed_nothing_is_answered_at_once_and_receives_later_records() {
    let world = World::standalone().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (direct, connection) = (ConversationId::direct(ann, ben), world.connection());
    world.say(ann, direct, "known").await;
    world.attach(ben, connection).await;
    world.detach(connection, ben);
    let shard = world.replica_of(direct);
    let is_answered = |user, cursor| !world.attach_unchanged(user, connection, &[(shard.id(), cursor)]).is_empty();
    assert!(!is_answered(ben, LogIndex(0)) && !is_answered(ben, LogIndex(1)), "there is something to tell");
    assert!(!is_answered(ben, LogIndex(1 << 40)), "this replica is behind");
    wait_for("the membership filters", async || world.tails.is_surveyed()).await;
    assert!(is_answered(UserId(u64::MAX), LogIndex(0)), "who is nowhere has missed nothing");
    assert!(!is_answered(UserId(u64::MAX), LogIndex(1 << 40)), "unless this replica is behind");
    wait_for("an immediate answer", async || is_answered(ben, shard.applied())).await;
    let next = world.say(ann, direct, "news").await;
    wait_for("the next record", async || world.sink.of(connection).contains(&(direct, next))).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscribing_to_all_shards_is_answered_at_once_for_unchanged_shards_and_delivers_their_later_records() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let mut groups = std::collections::BTreeMap::new();
    while groups.len() < world.replicas().len() {
        let group = world.group(ann, &[ben]).await;
        groups.insert(world.replica_of(group).id(), group);
    }
    let groups: Vec<_> = groups.into_iter().collect();
    // The user has missed the creation of every second group.
    let cursor = |n: usize, group| if n.is_multiple_of(2) { LogIndex(1) } else { world.replica_of(group).applied() };
    let connection = world.connection();
    wait_for("an immediate answer", async || {
        let cursors: Vec<_> = groups.iter().enumerate().map(|(n, &(shard, group))| (shard, cursor(n, group))).collect();
        world.attach_unchanged(ben, connection, &cursors) == [groups[1].0, groups[3].0]
    })
    .await;
    for (_, group) in [groups[1], groups[3]] {
        let next = world.say(ann, group, "news").await;
        wait_for("the next record", async || world.sink.of(connection).contains(&(group, next))).await;
    }
    world.stop().await;
}

/// Changes a byte of the first block of the only segment of a conversation's shard.
fn corrupt_segment(world: &World, conversation: ConversationId) {
    let shard = world.replica_of(conversation).id();
    let dir = world.node_of(shard).machine.dir.path().join(format!("segments/{:05}", shard.0));
    let names = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let path = names.into_iter().find(|path| path.extension().is_some_and(|end| end == "segment")).unwrap();
    // Write in place. Parts of the file are mapped, and truncating a mapped file would kill the process.
    let file = std::fs::OpenOptions::new().read(true).write(true).open(&path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, 64 + 30).unwrap();
    file.write_all_at(&[byte[0] ^ 1], 64 + 30).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_conversation_does_not_affect_others() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let rotten = world.group(ann, &[ben]).await;
    world.say(ann, rotten, "lost").await;
    world.replica_of(rotten).seal().await.unwrap();
    corrupt_segment(&world, rotten);
    let sound = loop {
        let group = world.group(ann, &[ben]).await;
        if world.replica_of(group).id() == world.replica_of(rotten).id() {
            break group;
        }
    };
    world.say(ann, sound, "kept").await;

    let attachments = world.attach(ben, world.connection()).await;
    let of_shard = world.replica_of(rotten).id();
    let attachment = attachments.iter().find(|attachment| attachment.shard == of_shard).unwrap();
    let rows: Vec<_> = attachment.rows.iter().map(|row| row.conversation).collect();
    assert!(rows.contains(&rotten) && rows.contains(&sound), "both are listed");
    assert!(attachment.records.iter().all(|record| record.head.conversation == sound));
    assert_eq!(attachment.records.len(), 2);

    let listed = world.services.conversations.list(ben, 0, &[], false).await.unwrap();
    let last = |id| listed.items.iter().find(|row| row.conversation == id).unwrap().last.clone();
    assert!(last(rotten).is_none() && last(sound).is_some());

    let query =
        |conversation| HistoryQuery { conversation, from: SeqId(1), to: SeqId(9), limit: 9, newest_first: false };
    assert_eq!(world.services.messages.history(ben, query(rotten)).await.unwrap_err().code, Code::Damaged);
    assert_eq!(world.services.messages.history(ben, query(sound)).await.unwrap().records.len(), 2);
    world.say(ann, rotten, "sends go on").await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_startup_only_a_users_first_subscription_reads_from_disk() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    world.seal().await;
    let world = world.restarted().await;
    let shard = world.replica_of(group);
    let is_answered_at_once =
        |cursor| !world.attach_unchanged(ben, world.connection(), &[(shard.id(), cursor)]).is_empty();
    let cursor = shard.applied();
    assert!(!is_answered_at_once(cursor));
    world.attach(ben, world.connection()).await;
    assert!(is_answered_at_once(cursor));
    world.say(ann, group, "news").await;
    assert!(!is_answered_at_once(cursor));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_startup_idle_subscribers_are_identified_and_receive_new_conversations() {
    let world = World::standalone().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let sealed = world.group(ann, &[ben]).await;
    world.seal().await;
    let unsealed = world.group(ann, &[cam]).await;
    let world = world.restarted().await;
    wait_for("the membership filters", async || world.tails.is_surveyed()).await;
    let nothing: Vec<_> = world.replicas().iter().map(|shard| (shard.id(), LogIndex(0))).collect();
    for (user, group) in [(cam, unsealed), (ben, sealed)] {
        let connection = world.connection();
        let answered = world.attach_unchanged(user, connection, &nothing);
        let there = world.replica_of(group).id();
        assert!(
            answered.len() == nothing.len() - 1 && !answered.contains(&there),
            "{answered:?}, and the user is on {there}"
        );
        let elsewhere = loop {
            let group = world.group(ann, &[user]).await;
            if world.replica_of(group).id() != there {
                break group;
            }
        };
        let first = world.say(ann, elsewhere, "welcome").await;
        wait_for("the first record", async || world.sink.of(connection).contains(&(elsewhere, first))).await;
        assert!(world.sink.of(connection).contains(&(elsewhere, SeqId(1))));
    }
    world.stop().await;
}
