//! Tests that a stranger cannot make a user's activity visible to themselves.

use fanout::service::ReadersQuery;
use logstore::id::{ConnectionId, ConversationId, SeqId, UserId};
use sequencer::FriendStep;
use skein_test_support::wait_for;

use super::world_at_newest_level;
use crate::world::{World, id_now};

async fn befriend(world: &World, one: UserId, other: UserId) {
    for (user, peer) in [(one, other), (other, one)] {
        world.services.relations.befriend(user, peer, FriendStep::Ask(String::new())).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_friend_without_a_conversation_sees_no_presence() {
    let world = world_at_newest_level().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    befriend(&world, ann, ben).await;
    assert_eq!(world.see(ann, &[ben]).await, [ben]);
    world.services.relations.befriend(ann, ben, FriendStep::End).await.unwrap();
    assert_eq!(world.see(ann, &[ben]).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn presence_takes_the_users_own_message_or_friendship() {
    let world = world_at_newest_level().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    for stranger in [ben, cam] {
        world.say(stranger, ConversationId::direct(stranger, ann), "hello").await;
        world.group(stranger, &[ann]).await;
    }
    world.seal().await;
    let world = world.restarted().await;
    assert_eq!((world.see(ann, &[ben, cam]).await, world.see(ben, &[ann]).await), (vec![], vec![ann]));
    world.say(ann, ConversationId::direct(ann, ben), "hello to you").await;
    assert_eq!(world.see(ann, &[ben, cam]).await, [ben]);
    befriend(&world, ann, cam).await;
    assert_eq!(world.see(ann, &[ben, cam]).await, [ben, cam]);
    world.services.relations.befriend(ann, cam, FriendStep::End).await.unwrap();
    assert_eq!(world.see(ann, &[ben, cam]).await, [ben]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn receipts_and_typing_in_a_direct_conversation_take_the_same() {
    let world = world_at_newest_level().await;
    let [ann, ben, cam, dan] = world.users(["ann", "ben", "cam", "dan"]).await;
    befriend(&world, ann, dan).await;
    let (anns, bens) = (world.connection(), world.connection());
    world.attach(ann, anns).await;
    world.attach(ben, bens).await;
    let direct = |peer| ConversationId::direct(ann, peer);
    for peer in [ben, cam, dan] {
        let seq = world.say(peer, direct(peer), "hello").await;
        assert_eq!(world.services.receipts.read(ann, &[(direct(peer), seq)]).await, []);
    }
    world.services.receipts.flush().await;
    let sees = async |peer| {
        let is_typing_told = world.services.conversations.tells_of_typing(ann, direct(peer)).await.unwrap();
        (delivered_and_read(&world, peer, direct(peer), SeqId(1)).await, is_typing_told)
    };
    let (nothing, all) = (((0, 0), false), ((1, 1), true));
    assert_eq!([sees(ben).await, sees(cam).await, sees(dan).await], [nothing, nothing, all]);
    // All recipients of a receipt get it at the same time.
    wait_for("Ann's own receipt", async || has_receipt(&world, anns, direct(ben))).await;
    assert!(!has_receipt(&world, bens, direct(ben)));

    world.say(ann, direct(ben), "hello to you").await;
    befriend(&world, ann, cam).await;
    assert_eq!([sees(ben).await, sees(cam).await], [all, all]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_learns_of_deliveries_only_once_the_member_has_read_in_it() {
    let world = World::standalone().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (group, receipts) = (world.group(ben, &[ann]).await, &world.services.receipts);
    let (anns, bens) = (world.connection(), world.connection());
    world.attach(ann, anns).await;
    world.attach(ben, bens).await;
    world.services.pass_receipts_to(world.tails.clone());
    let (first, second) = (world.say(ben, group, "one").await, world.say(ben, group, "two").await);
    assert_eq!(receipts.delivered(ann, &[(group, second)]).await, []);
    receipts.flush().await;
    wait_for("Ann's own receipt", async || has_receipt(&world, anns, group)).await;
    assert!(!has_receipt(&world, bens, group));
    assert_eq!(delivered_and_read(&world, ben, group, second).await, (0, 0));

    assert_eq!(receipts.read(ann, &[(group, first)]).await, []);
    receipts.flush().await;
    wait_for("the receipt", async || has_receipt(&world, bens, group)).await;
    assert_eq!(delivered_and_read(&world, ben, group, second).await, (1, 0));

    world.services.groups.leave(ann, group, id_now()).await.unwrap();
    world.services.groups.add(ben, group, vec![ann], id_now()).await.unwrap();
    let third = world.say(ben, group, "three").await;
    assert_eq!(receipts.delivered(ann, &[(group, third)]).await, []);
    receipts.flush().await;
    assert_eq!(delivered_and_read(&world, ben, group, third).await, (0, 0));
}

fn has_receipt(world: &World, connection: ConnectionId, conversation: ConversationId) -> bool {
    let mut pushed = [&world.sink.receipts, &world.sink.passed_on].into_iter().flat_map(|sent| sent.lock().clone());
    pushed.any(|(to, moved)| (to, moved.conversation) == (connection, conversation))
}

async fn delivered_and_read(world: &World, sender: UserId, conversation: ConversationId, seq: SeqId) -> (u32, u32) {
    let query = ReadersQuery { conversation, seq, without: false, after: UserId(0), limit: 0 };
    let page = world.services.receipts.readers(sender, query).await.unwrap();
    (page.delivered, page.read)
}
