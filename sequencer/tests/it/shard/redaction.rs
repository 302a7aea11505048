//! Tests erasing a user's text after it has been written to merged segments and to the state store.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use logstore::id::{SeqId, ShardId, UserId};
use sequencer::store::cache::StateCache;
use sequencer::{Clock, Command, GroupEdit, GroupEdited, Level, Outcome, SequencerOptions};
use skein_test_support::{TIMEOUT, within_timeout};

use crate::shard::compaction::{PAUSE_MS, START_MS};
use crate::world::{ManualClock, World, id_at, options};

const NICKNAME: &str = "a nickname that occurs nowhere else";

fn holds_nickname(bytes: &[u8]) -> bool {
    bytes.windows(NICKNAME.len()).any(|window| window == NICKNAME.as_bytes())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erased_nickname_is_hidden_at_once_and_removed_from_the_state_store() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), Arc::new(ManualClock(AtomicU64::new(START_MS))));
    let options = SequencerOptions { shards: 1, merge_inputs: 2, ..options() };
    let world = World::in_dir_with_clock(dir.path(), options, clock.clone()).await;
    world.sequencer.upgrade_shard_formats(Level::SECOND).await.unwrap();
    let (group, user) = (world.group(1, &[10, 11]).await, UserId(11));
    let shard = world.shard_of(group).clone();
    let what = GroupEdited::Nicknamed { user, name: NICKNAME.into() };
    let edit = GroupEdit { group, actor: user, request: id_at(clock.now()), checked_upto: 0, what, admins: Vec::new() };
    assert!(matches!(shard.execute(Command::GroupEdit(Box::new(edit))).await, Ok(Outcome::Sent(_))));

    let store = dir.path().join(StateCache::path(ShardId(0)));
    let is_in_store = || holds_nickname(&std::fs::read(&store).unwrap_or_default());
    let absorbed = async {
        while !is_in_store() {
            clock.0.fetch_add(PAUSE_MS, Ordering::Relaxed);
            shard.seal().await.unwrap();
        }
    };
    within_timeout("the state store to hold the row", absorbed).await;

    shard.execute(Command::Erase { user }).await.unwrap();
    let record = shard.history(group, SeqId(2), SeqId(2), 1, usize::MAX).await.unwrap().remove(0);
    assert_eq!(GroupEdited::decode(&record.body), Some(GroupEdited::Nicknamed { user, name: String::new() }));
    let done = shard.wait_for(TIMEOUT, |state| state.erasures().list().is_empty().then_some(())).await;
    assert!(done.is_some(), "it waits for {}", shard.erasing_waits_for());
    assert!(!is_in_store());

    drop(shard);
    let world = world.restart().await;
    let member = world.shard_of(group).look(|state, _| state.member(group, user).cloned()).await.unwrap().unwrap();
    assert_eq!((member.is_active(), member.nickname()), (true, ""));
    world.stop().await;
}
