//! Tests that opening a 1:1 conversation reveals nothing to the peer and grants no permission until its first message
//! is sent.

use std::time::Duration;

use fanout::Code;
use logstore::id::{ConversationId, SeqId};
use skein_test_support::wait_for;

use super::{conversation_summary, upgrade_to_format_level_3, world_at_newest_level};
use crate::world::{World, id_now};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_opener_sees_a_direct_conversation_before_its_first_message() {
    let world = World::new().await;
    upgrade_to_format_level_3(&world).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let direct = world.services.conversations.open_direct(ann, ben).await.unwrap().conversation;
    world.seal().await;
    let world = world.restarted().await;
    let conversations = &world.services.conversations;
    assert!(conversation_summary(&world, ann, direct).await.is_some());
    assert_eq!(conversation_summary(&world, ben, direct).await, None);
    assert_eq!(conversations.strangers(ann, &[ben, ann]).await.unwrap(), [ben]);
    assert!(!conversations.tells_of_typing(ann, direct).await.unwrap());

    world.say(ann, direct, "hello").await;
    assert_eq!(conversation_summary(&world, ben, direct).await.unwrap().unread, 1);
    world.say(ben, direct, "hello to you").await;
    for (user, peer) in [(ann, ben), (ben, ann)] {
        assert_eq!(conversations.strangers(user, &[peer]).await.unwrap(), []);
        assert!(conversations.tells_of_typing(user, direct).await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_first_message_does_not_reveal_the_conversation() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    world.services.relations.block(ann, ben, true).await.unwrap();
    let direct = ConversationId::direct(ann, ben);
    assert!(world.send(ben, world.connection(), vec![(direct, "hello")]).await[0].is_err());
    assert_eq!(conversation_summary(&world, ann, direct).await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn below_format_level_3_a_draft_makes_an_empty_direct_conversation_visible_to_its_author() {
    let world = World::standalone().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let conversations = &world.services.conversations;
    let direct = conversations.open_direct(ann, ben).await.unwrap().conversation;
    conversations.keep_draft(ann, direct, "dear".into()).await.unwrap();
    assert_eq!(conversation_summary(&world, ann, direct).await.unwrap().draft.as_deref(), Some("dear"));
    assert_eq!(conversation_summary(&world, ben, direct).await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lifetime_set_before_the_first_message_reaches_only_a_peer_who_has_opened_the_conversation() {
    let world = World::new().await;
    upgrade_to_format_level_3(&world).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (anns, bens) = (world.connection(), world.connection());
    world.attach(ann, anns).await;
    world.attach(ben, bens).await;
    let (conversations, groups) = (&world.services.conversations, &world.services.groups);
    let direct = conversations.open_direct(ann, ben).await.unwrap().conversation;
    let first = groups.set_lifetime(ann, direct, 3_600_000, id_now()).await.unwrap();
    let has = |connection, seq: SeqId| world.sink.of(connection).contains(&(direct, seq)).then_some(());
    // All recipients of a record get it at the same time.
    wait_for("the record", async || has(anns, first)).await;
    assert_eq!((has(bens, first), conversation_summary(&world, ben, direct).await), (None, None));

    assert_eq!(conversations.open_direct(ben, ann).await.unwrap().lifetime_ms, 3_600_000);
    let second = groups.set_lifetime(ann, direct, 0, id_now()).await.unwrap();
    wait_for("the record", async || has(bens, second)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_receipt_does_not_reveal_that_the_peer_has_opened_the_conversation() {
    let world = World::new().await;
    upgrade_to_format_level_3(&world).await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let opened = world.services.conversations.open_direct(ann, ben).await.unwrap().conversation;
    for direct in [opened, ConversationId::direct(ben, cam)] {
        for seq in [SeqId(0), SeqId(1)] {
            assert_eq!(world.services.receipts.read(ben, &[(direct, seq)]).await[0].1.code, Code::NotMember);
        }
    }
    assert_eq!(world.services.receipts.read(ann, &[(opened, SeqId(0))]).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_user_sees_when_they_opened_the_conversation_themselves() {
    let world = world_at_newest_level().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let anns = world.services.conversations.open_direct(ann, ben).await.unwrap();
    world.later(Duration::from_secs(10)).await;
    let bens = world.services.conversations.open_direct(ben, ann).await.unwrap();
    assert!(bens.last_time.0 > anns.last_time.0 + 5000, "{anns:?} {bens:?}");
    for (user, opened) in [(ann, anns), (ben, bens)] {
        assert_eq!(conversation_summary(&world, user, opened.conversation).await.unwrap().last_time, opened.last_time);
    }
}
