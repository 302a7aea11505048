//! A deletion or an erasure that has begun finishes by itself.

use fanout::Code;
use futures::FutureExt;
use futures::future::join_all;
use logstore::id::{ConversationId, UserId};
use sequencer::state::{AccountStatus, StateView};
use sequencer::{Command, FriendStep, Level, People};
use skein_test_support::{TIMEOUT, wait_for};

use crate::world::{World, id_now};

async fn member_count(world: &World, group: ConversationId, reader: UserId) -> u32 {
    world.services.groups.members(reader, group, None, None, 0).await.unwrap().member_count
}

async fn wait_until_deleted(world: &World, user: UserId) {
    let log = ConversationId::system(user);
    let is_done = |state: &StateView<'_>| {
        (!state.user(user)?.is_there() && state.unfinished().begun_at(log).is_none()).then_some(())
    };
    world.replica_of(log).wait_for(TIMEOUT, is_done).await.expect("the deletion ends");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_leaves_many_groups_in_few_log_entries() {
    let world = World::with_shards(1).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (shard, groups) = (&world.replicas()[0], Vec::from_iter((1..=300).map(ConversationId::group)));
    let creations = groups.iter().zip([ann, ben].into_iter().cycle()).map(|(&group, creator)| {
        let (request, name, members) = (id_now(), "a group".into(), vec![ann, ben]);
        shard.execute(Command::GroupCreate { group, creator, request, name, members })
    });
    assert!(join_all(creations).await.iter().all(Result::is_ok));
    let before = shard.applied();
    world.services.delete_account(ann, false).await.unwrap();
    let entries = shard.applied().0 - before.0;
    assert!(entries < 200, "{entries} entries, where one for each step would be over 450");
    for group in groups {
        assert_eq!(member_count(&world, group, ben).await, 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_outlasts_its_caller() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (direct, group) = (ConversationId::direct(ann, ben), world.group(ben, &[ann]).await);
    world.say(ben, direct, "hello").await;
    world.services.relations.befriend(ann, ben, FriendStep::Ask(String::new())).await.unwrap();
    world.services.relations.befriend(ben, ann, FriendStep::Accept).await.unwrap();
    assert!(world.services.delete_account(ann, false).now_or_never().is_none());
    wait_until_deleted(&world, ann).await;
    let refused = world.send(ben, world.connection(), vec![(direct, "still there?")]).await.remove(0);
    assert_eq!(refused.unwrap_err().code, Code::NotAllowed);
    assert_eq!(member_count(&world, group, ben).await, 1);
    world.services.delete_account(ann, false).await.expect("a repeated request succeeds");
    let wanted = fanout::service::WantedContacts { blocked: false, starred: false, tag: "" };
    let contacts = world.services.relations.contacts(ben, Default::default(), UserId(0), 0, wanted).await;
    assert_eq!(contacts.unwrap().contacts, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_and_an_erasure_whose_node_stopped_are_finished_after_the_restart() {
    let world = World::new().await;
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let bot = world.services.create_bot(ann, "helper", id_now()).await.unwrap().user;
    let group = world.group(ann, &[ben, bot, cam]).await;
    for user in [ann, bot, cam] {
        world.say(user, group, "a secret").await;
    }
    // Recreate the state that each request leaves if its node stops after the first command.
    let leave = People::SetStanding { user: ann, standing: AccountStatus::Leaving { erase: true } };
    world.replica_of(ConversationId::system(ann)).execute(Command::People(Box::new(leave))).await.unwrap();
    world.sequencer.tell(&format!("erasing/{}", cam.0), Some("1")).await.unwrap();
    let world = world.restarted().await;
    let is_erased = async |user| world.services.removals.pending_erasures_of(user).await.unwrap().is_empty();
    wait_for("both erasures", async || is_erased(ann).await && is_erased(cam).await).await;
    assert!(!world.shows(ben, group, "a secret").await, "an erasure was reported as done before it had begun");
    assert_eq!(member_count(&world, group, ben).await, 2);
    assert_eq!(world.services.groups.info(ben, group).await.unwrap().owner, ben.min(cam));
    assert_eq!(world.services.accounts.named("helper").await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_group_of_a_deleted_bot_passes_to_another_bot_if_it_has_no_person() {
    let world = World::new().await;
    let [ann] = world.users(["ann"]).await;
    let create = async |name| world.services.create_bot(ann, name, id_now()).await.unwrap().user;
    let (owner, other) = (create("weather").await, create("news").await);
    let group = world.group(owner, &[other]).await;
    world.services.remove_bot(ann, owner, false).await.unwrap();
    assert_eq!(world.services.groups.info(other, group).await.unwrap().owner, other);
}
