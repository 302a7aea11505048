//! What readers of a shard's state conclude during a split: whether effects are in force, and where a user has
//! conversations.

use logstore::id::{ConversationId, ShardId, UserId};
use skein_state::row::ShardTable;
use skein_state::state::engine::row::Row;
use skein_state::state::{Brought, EffectWait, Key, PlaceIndexStage, ShardState, StateView};
use skein_state::{Command, Outcome, PlaceIndexStep, SplitStep};

use super::log::{Cluster, Log};
use super::splits::{group_of, retire, two_shards};

/// Shard 0 splits into 2 and 3, and shard 1 stays.
const PARENT: ShardId = ShardId(0);
const OTHER: ShardId = ShardId(1);
const LOW: ShardId = ShardId(2);
const HIGH: ShardId = ShardId(3);

/// A wait that named the child would find no outbox, and end at once.
#[test]
fn a_wait_for_a_childs_bucket_covers_the_effects_that_are_still_queued_for_its_parent() {
    let (mut cluster, user) = with_effect_for_parent();
    retire_parent(&mut cluster);
    let sender = log(&mut cluster, OTHER);
    let mut wait = EffectWait::begin(&sender.state, Some(vec![ConversationId::system(user).bucket()]));
    assert!(sender.state.has_carried(LOW, sender.state.last_effect_for(LOW)));
    assert!(!is_over(&mut wait, sender));
}

/// A wait that ignored the new table would find the parent's outbox empty, and end too early.
#[test]
fn a_wait_starts_again_when_its_effects_are_redirected_to_a_child() {
    for names_buckets in [true, false] {
        let (mut cluster, user) = with_effect_for_parent();
        let sender = &log(&mut cluster, OTHER).state;
        let last = sender.last_effect_for(PARENT);
        let mut wait = EffectWait::begin(sender, names_buckets.then(|| vec![ConversationId::system(user).bucket()]));
        let set_table = retire_parent(&mut cluster);
        let sender = log(&mut cluster, OTHER);
        assert_eq!(sender.one(set_table), Outcome::Done);
        assert!(sender.state.has_carried(PARENT, last));
        assert!(!is_over(&mut wait, sender));
        cluster.settle();
        assert!(is_over(&mut wait, log(&mut cluster, OTHER)));
    }
}

#[test]
fn the_place_index_stays_complete_through_a_split_and_becomes_exact_again() {
    let mut cluster = indexed_cluster();
    let [sibling, at_home, outsider] = [LOW, HIGH, OTHER].map(user_of);
    let members = [sibling, at_home, outsider];
    log(&mut cluster, PARENT).group(group_of(&table_after(), HIGH), &members.map(|user| user.0));
    cluster.settle();
    let set_table = retire_parent(&mut cluster);
    assert_eq!(places(&mut cluster, outsider), [PARENT, OTHER]);

    // The child may report before the other shard has heard of it.
    assert_eq!(log(&mut cluster, HIGH).state.place_index(), PlaceIndexStage::Refilling);
    assert_eq!(places(&mut cluster, sibling), [LOW, HIGH]);
    log(&mut cluster, HIGH).one(Command::PlaceIndex(PlaceIndexStep::Backfill(members.to_vec())));
    cluster.settle();
    assert_eq!(places(&mut cluster, outsider), [PARENT, OTHER, HIGH]);
    log(&mut cluster, OTHER).one(set_table);
    assert_eq!(places(&mut cluster, outsider), [OTHER, LOW, HIGH]);

    on_every_shard(&mut cluster, PlaceIndexStep::Advance(PlaceIndexStage::InUse));
    assert_eq!(log(&mut cluster, HIGH).state.place_index(), PlaceIndexStage::InUse);
    [1, 0].into_iter().for_each(|splits| on_every_shard(&mut cluster, PlaceIndexStep::ForgetParents { splits }));
    assert_eq!(members.map(|user| places(&mut cluster, user)), [vec![LOW, HIGH], vec![HIGH], vec![OTHER, HIGH]]);

    let (later, mut rows) = (table_after().after_split(HIGH).unwrap(), Brought::default());
    let view = StateView::new(&log(&mut cluster, OTHER).state, &mut rows);
    assert_eq!(view.indexed_shards_in(outsider, &later).unwrap(), [1, 4, 5].map(ShardId));
}

#[test]
fn the_children_of_a_shard_that_has_filled_an_unused_index_fill_it_again() {
    let mut cluster = two_shards();
    for stage in [PlaceIndexStage::Filling, PlaceIndexStage::Filled] {
        on_every_shard(&mut cluster, PlaceIndexStep::Advance(stage));
    }
    retire_parent(&mut cluster);
    on_every_shard(&mut cluster, PlaceIndexStep::Advance(PlaceIndexStage::InUse));
    assert_eq!(log(&mut cluster, LOW).state.place_index(), PlaceIndexStage::Filling);
}

fn indexed_cluster() -> Cluster {
    let mut cluster = two_shards();
    for stage in [PlaceIndexStage::Filling, PlaceIndexStage::Filled, PlaceIndexStage::InUse] {
        on_every_shard(&mut cluster, PlaceIndexStep::Advance(stage));
    }
    cluster
}

/// A cluster in which the other shard has queued an effect for a user of the parent, and that user.
fn with_effect_for_parent() -> (Cluster, UserId) {
    let (mut cluster, user) = (indexed_cluster(), user_of(LOW));
    log(&mut cluster, OTHER).group(group_of(&table_after(), OTHER), &[user.0]);
    (cluster, user)
}

/// Replaces the parent with its children. Returns the command that tells the other shard.
fn retire_parent(cluster: &mut Cluster) -> Command {
    let mut parent = cluster.logs.remove(0);
    assert_eq!(parent.one(retire(1, 2)), Outcome::Done);
    for child in [LOW, HIGH] {
        let state = child_state(&parent.state, child);
        cluster.logs.push(Log { state, now: parent.now, entries: parent.entries.clone() });
    }
    let delivered = parent.state.inbox(OTHER).unwrap_or_default();
    Command::Split(SplitStep::SetTable { epoch: 2, parent: PARENT, delivered })
}

fn child_state(parent: &ShardState, child: ShardId) -> ShardState {
    let (table, mut rows) = (table_after(), std::collections::BTreeMap::new());
    for (encoded, value) in parent.frozen(1).unwrap().delta() {
        let (key, Some(value)) = (Key::decode(&encoded).unwrap(), value) else { continue };
        if let Ok(Row::Shard(mut row)) = Row::decode(&key, &value) {
            row.own = row.own.for_child(child, &table);
            rows.insert(encoded, Row::Shard(row).encode());
        } else if key.bucket().map_or(key == Key::Figures, |bucket| table.owner(bucket) == child) {
            rows.insert(encoded, value);
        }
    }
    ShardState::from_rows(child, &rows).unwrap()
}

fn table_after() -> ShardTable {
    ShardTable::from_splits(2, &[PARENT]).unwrap()
}

fn user_of(shard: ShardId) -> UserId {
    (10..1000).map(UserId).find(|user| table_after().owner(ConversationId::system(*user).bucket()) == shard).unwrap()
}

fn log(cluster: &mut Cluster, shard: ShardId) -> &mut Log {
    cluster.logs.iter_mut().find(|log| log.state.shard() == shard).unwrap()
}

fn on_every_shard(cluster: &mut Cluster, step: PlaceIndexStep) {
    cluster.logs.iter_mut().for_each(|log| assert_eq!(log.one(Command::PlaceIndex(step.clone())), Outcome::Done));
}

fn is_over(wait: &mut EffectWait, sender: &Log) -> bool {
    wait.is_over(&StateView::new(&sender.state, &mut Brought::default()))
}

fn places(cluster: &mut Cluster, user: UserId) -> Vec<ShardId> {
    StateView::new(&cluster.home(user).state, &mut Brought::default()).indexed_shards(user).unwrap()
}
