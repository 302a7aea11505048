//! Tests of the work in progress that a snapshot can hold. The tests of `skein backup` cover settled data.

use logstore::id::{ClientMsgId, ConversationId, HistoryId, UserId};
use logstore::io::faulty::FaultyDisk;

use super::*;
use crate::restore::causality;
use crate::restore::new_history::open_all_segments;
use crate::state::{Key, name_home};
use crate::{AccountSeed, BackendStep, Level};

/// Seals two shards, after `fill` has applied commands to them.
fn snapshot(fill: impl FnOnce(&mut [ReplayedShard; 2])) -> Vec<Arc<SegmentSet>> {
    let (disk, ids) = (FaultyDisk::new().handle(), [0, 1].map(ShardId));
    let mut shards = ids.map(|shard| ReplayedShard::open(&disk, shard).unwrap());
    for shard in &mut shards {
        let table = ShardTable::even(2).ranges();
        shard.execute(&Command::Init { history: HistoryId(1), incarnation: 1, table_epoch: 1, table }).unwrap();
        (2..=Level::NEWEST.0).for_each(|level| shard.execute(&Command::Level(Level(level))).unwrap());
    }
    fill(&mut shards);
    for shard in shards {
        shard.seal().unwrap();
    }
    open_all_segments(&disk, &ids).unwrap()
}

fn reshard(sets: &[Arc<SegmentSet>], count: u16, wanted: &[u16]) -> Vec<Arc<SegmentSet>> {
    let (disk, plan) = (FaultyDisk::new().handle(), Resharding::plan(sets, ShardTable::even(count)).unwrap());
    let ids: Vec<ShardId> = wanted.iter().copied().map(ShardId).collect();
    for shard in &ids {
        plan.write::<Error>(&disk, *shard, |_| Ok(Erased::new())).unwrap();
    }
    open_all_segments(&disk, &ids).unwrap()
}

/// Claims 200 names. The effects that create their accounts stay in the outboxes.
fn claim_names(shards: &mut [ReplayedShard; 2]) {
    for n in 1..=200 {
        let (name, seed) = (format!("user{n}"), AccountSeed { password_phc: String::new() });
        let shard = &mut shards[usize::from(name_home(&name).bucket().0 >> 15)];
        shard.execute(&Command::ClaimName { name, looks: Vec::new(), seed, request: ClientMsgId(n) }).unwrap();
    }
}

fn waiting_effects(sets: &[Arc<SegmentSet>]) -> Vec<Effect> {
    Resharding::plan(sets, ShardTable::even(1)).unwrap().waiting
}

#[test]
fn waiting_effects_are_applied_once_and_their_replies_wait_in_the_new_shards() {
    let is_for_shard_0 = |effect: &Effect| effect.home().bucket().0 >> 15 == 0;
    let effects = waiting_effects(&snapshot(claim_names)).into_iter().filter(is_for_shard_0).take(10).collect();
    let sets = snapshot(|shards| {
        claim_names(shards);
        shards[0].execute(&Command::Effects { from: ShardId(0), incarnation: 1, first: 1, effects }).unwrap();
    });
    for shards in [&[0][..], &[0, 1, 2]] {
        let new = reshard(&sets, shards.len() as u16, shards);
        let keys = logstore::rows_of(&new, &[]).unwrap().map(|row| Key::decode(&row.unwrap().key).unwrap());
        assert_eq!(keys.filter(|key| matches!(key, Key::User(_))).count(), 200);
        let replies = waiting_effects(&new);
        assert!(replies.iter().all(|reply| matches!(reply, Effect::ConfirmName { .. })));
        assert_eq!(replies.len(), 190);
        assert_eq!(causality::check(&new).unwrap(), []);
    }
}

#[test]
fn a_shard_is_the_same_whichever_others_are_written() {
    let sets = snapshot(claim_names);
    assert_eq!(reshard(&sets, 3, &[1])[0].manifest(), reshard(&sets, 3, &[0, 1, 2])[1].manifest());
}

#[test]
fn an_unfinished_task_goes_to_the_owner_of_its_conversation() {
    let tasks: Vec<Begun> = (0..40).map(|n| Begun { of: ConversationId::group(n), at: Default::default() }).collect();
    let owned_by = |own: &OwnRow| Vec::from_iter(tasks.iter().filter(|task| own.owns(task.of.bucket())).copied());
    let mut plan = Resharding::plan(&snapshot(|_| {}), ShardTable::even(3)).unwrap();
    for source in &mut plan.sources {
        source.row.own.unfinished = Unfinished::of(owned_by(&source.row.own)).unwrap();
    }
    for (first, last, shard) in plan.table.ranges() {
        let own = plan.own_row(shard, &(first..=last));
        assert!(!owned_by(&own).is_empty() && own.unfinished.list() == owned_by(&own));
    }
}

#[test]
fn a_half_sent_broadcast_can_be_divided_but_not_combined() {
    let step =
        BackendStep::ContinueBroadcast { broadcast: 7, text: "hello".into(), users: vec![UserId(5)], is_last: false };
    let sets = snapshot(|shards| shards[0].execute(&Command::Backend(Box::new(step))).unwrap());
    assert!(matches!(Resharding::plan(&sets, ShardTable::even(1)), Err(PlanError::Broadcast)));
    let reached = |set: &Arc<SegmentSet>| Source::read(set).unwrap().metadata.broadcast_position().user.0;
    assert_eq!(Vec::from_iter(reshard(&sets, 4, &[0, 1, 2, 3]).iter().map(reached)), [5, 5, 0, 0]);
}

#[test]
fn a_snapshot_that_lacks_a_shard_is_refused() {
    for half in snapshot(|_| {}).chunks(1) {
        assert!(matches!(Resharding::plan(half, ShardTable::even(1)), Err(PlanError::Incomplete)));
    }
}
