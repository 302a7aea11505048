//! Tests of unread counts after messages are removed or expire, in conversations with too many unread messages for the
//! server to count one by one.

use std::time::Duration;

use logstore::id::{ConversationId, SeqId, UserId};

use crate::world::{World, id_now};

/// Each user sends `each` messages, in batches of 50.
async fn send_messages(world: &World, group: ConversationId, users: &[UserId], each: usize) {
    for user in users.iter().cycle().take(users.len() * each / 50) {
        let sent = world.send(*user, world.connection(), vec![(group, "said"); 50]).await;
        assert!(sent.iter().all(Result::is_ok));
    }
}

async fn unread_count(world: &World, group: ConversationId, user: UserId) -> u64 {
    let rows = world.services.conversations.list(user, 0, &[], false).await.unwrap().items;
    rows.iter().find(|row| row.conversation == group).unwrap().unread
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_unread_messages_are_counted_exactly_after_removals() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let group = world.group(ann, &[ben, cam]).await;
    send_messages(&world, group, &[ann, ben, cam], 1000).await;
    let both = async |world: &World| (unread_count(world, group, ann).await, unread_count(world, group, ben).await);
    assert_eq!(both(&world).await, (2000, 2000));
    let (anns, another, bens) = (SeqId(310), SeqId(311), SeqId(360));
    world.services.removals.recall(ann, group, anns, id_now()).await.unwrap();
    assert_eq!(both(&world).await, (2000, 1999));
    for seq in [anns, another, bens] {
        world.services.conversations.hide(ben, group, seq).await.unwrap();
    }
    assert_eq!(both(&world).await, (2000, 1998));
    world.services.removals.erase(cam).await.unwrap();
    assert_eq!(both(&world).await, (1000, 998));
    world.seal().await;
    assert_eq!(both(&world.restarted().await).await, (1000, 998));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_messages_are_no_longer_counted() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (group, hour) = (world.group(ann, &[ben]).await, Duration::from_secs(3600));
    world.say(ann, group, "this stays").await;
    world.services.groups.set_lifetime(ann, group, hour.as_millis() as u64, id_now()).await.unwrap();
    send_messages(&world, group, &[ann, ben], 1000).await;
    assert_eq!(unread_count(&world, group, ben).await, 1001);
    world.later(2 * hour).await;
    assert_eq!(unread_count(&world, group, ben).await, 1);
}
