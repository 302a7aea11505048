//! The job that fills the place index of a node whose data is older than the index.

use fanout::shards_of_user;
use logstore::id::{ConversationId, ShardId};
use sequencer::state::PlaceIndexStage;
use sequencer::{Command, Level};
use skein_test_support::TIMEOUT;

use crate::world::World;

/// The fewest shards with which a standalone node builds the index.
const SHARDS: u16 = 65;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_an_upgrade_the_index_lists_conversations_from_segments_and_from_memory() {
    let world = World::with_shards(SHARDS).await;
    let [ann, ben, cy] = world.users(["ann", "ben", "cyd"]).await;
    let sealed = world.group(ann, &[ben]).await;
    world.sequencer.handle_of(sealed).seal().await.unwrap();
    let world = world.restarted().await;
    let unsealed = world.group(ann, &[cy]).await;
    assert_eq!(shards_of_user(&world.sequencer, ann).await.unwrap().len(), usize::from(SHARDS));

    let shards = world.sequencer.local_replicas();
    let upgrades = shards.iter().map(|shard| async move {
        for level in shard.level().steps_to(Level::SIXTH) {
            shard.execute(Command::Level(level)).await.unwrap();
        }
    });
    futures::future::join_all(upgrades).await;
    // The first shard is the last to put the index to use.
    let in_use = shards[0].wait_for(TIMEOUT, |state| (state.place_index() == PlaceIndexStage::InUse).then_some(()));
    in_use.await.expect("the index is put to use");

    let later = world.group(ben, &[cy]).await;
    for (user, groups) in [(ann, [sealed, unsealed]), (ben, [sealed, later]), (cy, [unsealed, later])] {
        let conversations = groups.into_iter().chain([ConversationId::system(user)]);
        let mut expected: Vec<ShardId> = conversations.map(|id| world.sequencer.handle_of(id).id()).collect();
        expected.sort_unstable();
        expected.dedup();
        let home = world.sequencer.handle_of(ConversationId::system(user));
        let listed = home.wait_for(TIMEOUT, |state| state.indexed_shards(user).filter(|all| *all == expected));
        assert!(listed.await.is_some(), "user {user}: expected the shards {expected:?}");
        assert_eq!(shards_of_user(&world.sequencer, user).await.unwrap(), expected);
    }
    world.stop().await;
}
