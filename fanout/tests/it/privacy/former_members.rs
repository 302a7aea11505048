//! A former member sees a group as it was when they left.

use fanout::Code;
use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::state::StateView;
use sequencer::{GroupEdited, GroupSet};
use skein_test_support::wait_for;

use super::{conversation_summary, upgrade_to_format_level_3};
use crate::world::{World, id_now};

const HOUR_MS: u64 = 3_600_000;

async fn rename_group(world: &World, owner: UserId, group: ConversationId, name: &str) {
    let set = GroupEdited::Set(GroupSet { name: Some(name.into()), ..GroupSet::default() });
    world.services.groups.edit(owner, group, set, id_now()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn former_members_see_the_old_group_name_and_message_lifetime_after_an_upgrade_and_a_restart() {
    let world = World::standalone().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (group, groups) = (world.group(ann, &[ben, cam]).await, &world.services.groups);
    groups.remove(ann, group, vec![ben], id_now()).await.unwrap();
    upgrade_to_format_level_3(&world).await;
    rename_group(&world, ann, group, "second").await;
    groups.set_lifetime(ann, group, HOUR_MS, id_now()).await.unwrap();
    groups.leave(cam, group, id_now()).await.unwrap();
    groups.set_lifetime(ann, group, 2 * HOUR_MS, id_now()).await.unwrap();
    rename_group(&world, ann, group, "third").await;
    world.seal().await;
    let world = world.restarted().await;
    for (user, title, lifetime_ms) in [(ann, "third", 2 * HOUR_MS), (ben, "a group", 0), (cam, "second", HOUR_MS)] {
        let row = conversation_summary(&world, user, group).await.unwrap();
        assert_eq!((row.title.as_str(), row.lifetime_ms), (title, lifetime_ms));
    }
    assert_eq!(world.services.groups.info(ben, group).await.unwrap_err().code, Code::NoSuchConversation);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trimming_does_not_reveal_the_groups_latest_seq_id_to_a_former_member() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    let left = world.services.groups.leave(ben, group, id_now()).await.unwrap();
    for _ in 0..5 {
        world.say(ann, group, "later").await;
    }
    world.services.removals.trim(group, SeqId(6)).await.unwrap();
    assert_eq!(conversation_summary(&world, ann, group).await.unwrap().visible_from, SeqId(6));
    assert_eq!(conversation_summary(&world, ben, group).await.unwrap().visible_from, left.next());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_inviter_is_notified_of_answers_to_invitations_only_while_they_are_a_member() {
    let world = World::new().await;
    upgrade_to_format_level_3(&world).await;
    let [ann, ben, cam, dan, eve] = world.users(["ann", "ben", "cam", "dan", "eve"]).await;
    let (group, groups) = (world.group(ann, &[ben]).await, &world.services.groups);
    groups.edit(ann, group, GroupEdited::Roles { admin: true, users: vec![ben] }, id_now()).await.unwrap();
    groups.edit(ben, group, GroupEdited::Invited(vec![cam, dan, eve]), id_now()).await.unwrap();
    let log = ConversationId::system(ben);
    let home = world.replica_of(log).id();
    let sent = || world.replica_of(group).read(|state, _| state.last_effect_for(home));
    let before = sent();
    groups.remove(ann, group, vec![ben], id_now()).await.unwrap();
    groups.answer(cam, group, true, id_now()).await.unwrap();
    groups.answer(dan, group, false, id_now()).await.unwrap();
    // The place index also sends effects, to the shards of new members.
    assert!(sent() == before || world.sequencer.has_placement());
    wait_for("the effects to be delivered", async || {
        world.replica_of(group).read(|state, _| state.has_carried(home, state.last_effect_for(home)))
    })
    .await;
    assert!(world.replica_of(log).read(|state, _| state.conversation(log).is_none_or(|row| row.last_seq.0 == 0)));

    groups.add(ann, group, vec![ben], id_now()).await.unwrap();
    groups.answer(eve, group, true, id_now()).await.unwrap();
    world.wait_for_signals(ben, 1).await;
    let has_upkeep = |state: &StateView<'_>| state.conversation(group).unwrap().upkeep.is_some();
    assert!(!world.replica_of(group).look(|state, _| has_upkeep(state)).await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_members_receipt_reaches_their_own_devices() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (group, bens) = (world.group(ann, &[ben]).await, world.connection());
    let seq = world.say(ann, group, "goodbye").await;
    world.services.groups.remove(ann, group, vec![ben], id_now()).await.unwrap();
    world.attach(ben, bens).await;
    assert_eq!(world.services.receipts.read(ben, &[(group, seq)]).await, []);
    world.services.receipts.flush().await;
    let is_told = || world.sink.receipts.lock().iter().any(|(to, moved)| (*to, moved.read) == (bens, seq));
    wait_for("Ben's own receipt", async || is_told()).await;
}
