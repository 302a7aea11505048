//! Tests that a block covers the bots of the blocked user.

use fanout::Code;
use fanout::service::WantedContacts;
use logstore::id::{ConversationId, LogIndex, UserId};
use sequencer::state::Friendship;
use sequencer::{FriendStep, GroupEdited, Level};

use super::world_at_newest_level;
use crate::world::{World, id_now};

async fn bot_of(world: &World, owner: UserId, name: &str) -> UserId {
    world.services.create_bot(owner, name, id_now()).await.unwrap().user
}

async fn may_write(world: &World, from: UserId, to: UserId) -> bool {
    let sent = world.send(from, world.connection(), vec![(ConversationId::direct(from, to), "hello")]).await.remove(0);
    sent.inspect_err(|fault| assert_eq!(fault.code, Code::NotAllowed)).is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_and_its_end_apply_to_bots_that_have_already_written() {
    let world = world_at_newest_level().await;
    let ([ann, ben], relations) = (world.users(["ann", "ben"]).await, &world.services.relations);
    let (bot, pest) = (bot_of(&world, ben, "helper").await, bot_of(&world, ben, "pest").await);
    assert!(may_write(&world, bot, ann).await && may_write(&world, ann, bot).await);
    relations.befriend(bot, ann, FriendStep::Ask("hi".into())).await.unwrap();
    relations.block(ann, pest, true).await.unwrap();

    relations.block(ann, ben, true).await.unwrap();
    assert!(!may_write(&world, bot, ann).await);
    assert_eq!((world.see(ann, &[bot]).await, relations.open_requests(ann).await.unwrap()), (vec![], 0));
    let blocked = WantedContacts { blocked: true, ..WantedContacts::default() };
    let listed = relations.contacts(ann, LogIndex(0), UserId(0), 0, blocked).await.unwrap().contacts;
    assert!(listed.len() == 2 && listed.iter().all(|contact| contact.user != bot));

    relations.block(ann, ben, false).await.unwrap();
    assert!(may_write(&world, bot, ann).await && !may_write(&world, pest, ann).await);
    assert_eq!((world.see(ann, &[bot]).await, relations.open_requests(ann).await.unwrap()), (vec![bot], 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bot_that_is_newer_than_the_block_reaches_the_user_by_no_route() {
    let world = world_at_newest_level().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (relations, groups) = (&world.services.relations, &world.services.groups);
    relations.block(ann, ben, true).await.unwrap();

    // Each route gets a new bot, because a bot's first request blocks it on all of them.
    let bot = bot_of(&world, ben, "writer").await;
    assert!(!may_write(&world, bot, ann).await && may_write(&world, bot, cam).await);

    let bot = bot_of(&world, ben, "answerer").await;
    assert!(may_write(&world, ann, bot).await && !may_write(&world, bot, ann).await);

    let bot = bot_of(&world, ben, "signaller").await;
    let signalled = relations.signal(bot, ann, id_now(), "ring".into(), "".into()).await;
    assert_eq!(signalled.unwrap_err().code, Code::NotAllowed);

    let bot = bot_of(&world, ben, "asker").await;
    let asked = relations.befriend(bot, ann, FriendStep::Ask("hi".into())).await.unwrap();
    assert_eq!((asked.friendship, relations.open_requests(ann).await.unwrap()), (Friendship::Asked, 0));

    let bot = bot_of(&world, ben, "founder").await;
    assert_eq!(groups.create(bot, "club", vec![ann], id_now()).await.unwrap_err().code, Code::NotAllowed);

    let bot = bot_of(&world, ben, "inviter").await;
    let invited = groups.edit(bot, world.group(bot, &[]).await, GroupEdited::Invited(vec![ann]), id_now()).await;
    assert_eq!(invited.unwrap_err().code, Code::NotAllowed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_from_below_level_12_comes_to_cover_bots() {
    let world = World::standalone().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let bot = bot_of(&world, ben, "helper").await;
    world.services.relations.block(ann, ben, true).await.unwrap();
    assert!(may_write(&world, bot, ann).await);
    world.sequencer.upgrade_shard_formats(Level::TWELFTH).await.unwrap();
    world.services.relations.refresh_blocked_bots(&[ben, ann]).await.unwrap();
    assert!(!may_write(&world, bot, ann).await);
}
