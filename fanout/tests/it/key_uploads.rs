//! The pieces that a user has uploaded to a key log, and never used, leave the disk.

use std::time::Duration;

use logstore::id::{ConversationId, UserId};
use sequencer::state::{KeyLogRow, StateView};
use sequencer::{ChangeKeys, Command, KeysChange, Level, Outcome};
use skein_test_support::wait_for;

use crate::world::{World, id_now};

async fn encrypted_group_at_level_11(world: &World) -> (ConversationId, [UserId; 2]) {
    world.sequencer.upgrade_shard_formats(Level::ELEVENTH).await.unwrap();
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    change_keys(world, group, ann, KeysChange::Encrypt { authorization: None }).await;
    (group, [ann, ben])
}

async fn change_keys(world: &World, conversation: ConversationId, author: UserId, change: KeysChange) {
    let command = Command::ChangeKeys(Box::new(ChangeKeys { conversation, author, request: id_now(), change }));
    let outcome = world.replica_of(conversation).execute(command).await.unwrap();
    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
}

/// Uploads a piece whose bytes are all the upload's number, and writes it to a segment.
async fn upload(world: &World, group: ConversationId, author: UserId, number: u8) {
    let bytes = vec![number; KeyLogRow::PIECE_BYTES].into();
    change_keys(world, group, author, KeysChange::Upload { upload: number.into(), piece: 1, bytes }).await;
    world.seal().await;
}

/// The numbers of the uploads of which any segment has a piece.
fn uploads_on_disk(world: &World) -> Vec<u8> {
    let set = world.replicas()[0].read(|_, records| records.sealed().clone());
    let values = set.segments().iter().flat_map(|segment| segment.delta_rows()).filter_map(|row| row.unwrap().value);
    values.filter(|value| value.len() > KeyLogRow::PIECE_BYTES).map(|value| value[value.len() - 1]).collect()
}

async fn erase(world: &World, user: UserId) {
    let removals = &world.services.removals;
    removals.erase(user).await.unwrap();
    wait_for("the erasure", async || removals.pending_erasures_of(user).await.unwrap().is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erasure_is_done_only_once_the_users_pieces_are_gone() {
    let world = World::with_shards(1).await;
    let (group, [ann, ben]) = encrypted_group_at_level_11(&world).await;
    for (author, number) in [(ann, 1), (ann, 2), (ben, 3)] {
        upload(&world, group, author, number).await;
    }
    erase(&world, ann).await;
    assert_eq!(uploads_on_disk(&world), [1, 2, 3], "level 11 cannot remove them, and must not wait for that");
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    erase(&world, ann).await;
    assert_eq!(uploads_on_disk(&world), [3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_pieces_expire_and_a_later_upload_stays() {
    let world = World::dropping_within(Duration::from_secs(1)).await;
    let (group, [ann, ben]) = encrypted_group_at_level_11(&world).await;
    upload(&world, group, ann, 1).await;
    upload(&world, group, ben, 2).await;
    world.later(Duration::from_secs(2 * 3600)).await;
    upload(&world, group, ben, 3).await;
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    wait_for("the old pieces to go", async || uploads_on_disk(&world).iter().all(|number| *number == 3)).await;
    let is_kept = |state: &StateView<'_>, user: UserId| {
        matches!(state.key_log_row(group, KeyLogRow::UPLOADS | user.0, 1), Some(KeyLogRow::Piece { .. }))
    };
    let kept = world.replicas()[0].look(|state, _| [ann, ben].map(|user| is_kept(state, user))).await;
    assert_eq!(kept.unwrap(), [false, true]);
}
