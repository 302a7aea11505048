//! What a conversation list shows, and in which order.

use std::time::Duration;

use bytes::Bytes;
use fanout::service::ConversationSummary;
use logstore::id::{ConversationId, SeqId, UserId};
use logstore::{BodyPlace, RecordKind};
use sequencer::{GroupEdited, NewMarks};

use crate::world::{World, id_now};

/// Advances the clock, so that the next record is newer than all others.
async fn advance_clock(world: &World) {
    world.later(Duration::from_millis(5)).await;
}

/// Reads a user's whole conversation list, one conversation per page.
async fn read_whole_list(world: &World, user: UserId) -> Vec<ConversationSummary> {
    let (mut rows, mut after) = (Vec::new(), Some(Vec::new()));
    while let Some(cursor) = after {
        let page = world.services.conversations.list(user, 1, &cursor, false).await.unwrap();
        rows.extend(page.items);
        after = page.next_after;
    }
    rows
}

/// Checks the order and the previews of a user's conversation list, and that a subscription response has the same times
/// and order.
async fn assert_listed(world: &World, user: UserId, expected: &[(ConversationId, SeqId)]) {
    let rows = read_whole_list(world, user).await;
    let previews: Vec<_> = rows.iter().map(|row| (row.conversation, row.last.as_ref().unwrap().head.seq)).collect();
    assert_eq!(previews, expected);
    assert!(rows.iter().all(|row| row.last.as_ref().unwrap().head.time == row.last_time), "{rows:#?}");
    for attachment in world.attach(user, world.connection()).await {
        let of_shard = rows.iter().filter(|row| row.shard == attachment.shard);
        let place = |row: &ConversationSummary| (row.conversation, row.last_time);
        assert_eq!(attachment.rows.iter().map(place).collect::<Vec<_>>(), of_shard.map(place).collect::<Vec<_>>());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_message_changes_a_conversations_preview_and_list_position() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let mut expected = Vec::new();
    // With more groups than shards, some share a shard.
    for _ in 0..5 {
        let group = world.group(ann, &[ben]).await;
        world.say(ann, group, "old").await;
        advance_clock(&world).await;
        expected.insert(0, (group, world.say(ann, group, "newest").await));
        advance_clock(&world).await;
    }
    let (services, old) = (&world.services, SeqId(2));
    for &(group, newest) in &expected {
        advance_clock(&world).await;
        services.messages.edit(ann, (group, old), id_now(), (Bytes::new(), Bytes::from("older"))).await.unwrap();
        services.messages.react(ben, (group, newest), id_now(), "+1", true).await.unwrap();
        services.messages.pin(ann, (group, newest), id_now(), true).await.unwrap();
        services.groups.edit(ann, group, GroupEdited::Announced("news".into()), id_now()).await.unwrap();
        services.groups.add(ann, group, vec![cam], id_now()).await.unwrap();
        services.groups.leave(cam, group, id_now()).await.unwrap();
        services.removals.recall(ann, group, old, id_now()).await.unwrap();
    }
    assert_listed(&world, ben, &expected).await;
    world.seal().await;
    let world = world.restarted().await;
    assert_listed(&world, ben, &expected).await;

    world.later(Duration::from_secs(1)).await;
    let (oldest, _) = expected.pop().unwrap();
    expected.insert(0, (oldest, world.say(ann, oldest, "again").await));
    assert_listed(&world, ben, &expected).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recalled_newest_message_stays_the_preview_without_its_content() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let direct = ConversationId::direct(ann, ben);
    world.say(ann, direct, "old").await;
    let newest = world.say(ann, direct, "oops").await;
    advance_clock(&world).await;
    world.services.removals.recall(ann, direct, newest, id_now()).await.unwrap();
    assert_listed(&world, ben, &[(direct, newest)]).await;
    let shown = read_whole_list(&world, ben).await.remove(0).last.unwrap();
    assert_eq!((shown.head.body, shown.body.len()), (BodyPlace::Removed, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_no_message_since_the_user_joined_is_sorted_by_the_join_time() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (groups, joined) = (&world.services.groups, world.group(ann, &[]).await);
    world.say(ann, joined, "before ben").await;
    advance_clock(&world).await;
    let before = world.group(ann, &[ben]).await;
    advance_clock(&world).await;
    groups.add(ann, joined, vec![ben], id_now()).await.unwrap();
    advance_clock(&world).await;
    let after = world.group(ann, &[ben]).await;
    advance_clock(&world).await;
    groups.edit(ann, joined, GroupEdited::Announced("news".into()), id_now()).await.unwrap();
    let rows = read_whole_list(&world, ben).await;
    assert_eq!(rows.iter().map(|row| row.conversation).collect::<Vec<_>>(), [after, joined, before]);
    assert_eq!(rows[1].last.as_ref().unwrap().head.kind, RecordKind::GROUP_EDITED);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_includes_a_receipt_as_soon_as_it_is_acknowledged() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (receipts, direct) = (&world.services.receipts, ConversationId::direct(ann, ben));
    for _ in 0..5 {
        let seq = world.say(ann, direct, "hello").await;
        assert_eq!(receipts.delivered(ben, &[(direct, seq)]).await, []);
        let row = read_whole_list(&world, ben).await.remove(0);
        assert_eq!((row.delivered_seq, row.unread), (seq, 1));
        assert_eq!(receipts.read(ben, &[(direct, seq)]).await, []);
        let row = read_whole_list(&world, ben).await.remove(0);
        assert_eq!((row.read_seq, row.unread), (seq, 0));
    }
    let unread = NewMarks { unread: Some(true), ..NewMarks::default() };
    world.services.conversations.mark(ben, direct, unread).await.unwrap();
    receipts.flush().await;
    assert!(read_whole_list(&world, ben).await[0].marks.unread, "an earlier receipt does not clear a later mark");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clearing_without_a_bound_clears_up_to_the_newest_visible_record() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (conversations, group) = (&world.services.conversations, world.group(ann, &[ben, cam]).await);
    world.say(ann, group, "hello").await;
    let left = world.services.groups.leave(cam, group, id_now()).await.unwrap();
    let head = world.say(ann, group, "again").await;
    for (user, upto) in [(ben, head), (cam, left)] {
        conversations.clear(user, group, SeqId(0)).await.unwrap();
        let row = conversations.list(user, 0, &[], true).await.unwrap().items.remove(0);
        assert_eq!((row.visible_from, row.unread, row.last), (upto.next(), 0, None));
    }
}
