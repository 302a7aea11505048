//! Tests that a stranger cannot make a user's activity visible to themselves.

use logstore::id::{ConversationId, UserId};
use sequencer::FriendStep;

use super::world_at_newest_level;
use crate::world::World;

async fn befriend(world: &World, one: UserId, other: UserId) {
    for (user, peer) in [(one, other), (other, one)] {
        world.services.relations.befriend(user, peer, FriendStep::Ask(String::new())).await.unwrap();
    }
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
