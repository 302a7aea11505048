//! Splits under load and faults, on six nodes with three replicas of each of four shards.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use logstore::Manifest;
use logstore::id::{Bucket, ConversationId, NodeId, SegmentOrdinal, ShardId, UserId};
use logstore::io::faulty::Operation;
use logstore::segment::Level as SegmentLevel;

use super::membership::{assert_detected, for_seeds};
use super::placement::execute;
use crate::cluster::plants::InjectedBug;
use crate::cluster::split::first_child_replica;
use crate::cluster::{ClusterMap, SplitStage};
use crate::runtime::{self, Simulation};
use crate::sim::changes::{Faults, Operator, RunTotals};
use crate::sim::claims::register_users_until;
use crate::sim::cluster::{Cluster, has_lost_power};
use crate::sim::faults::FaultTarget;
use crate::sim::members::call_on;
use crate::sim::placement::{FOUNDERS, Layout, zone_mate};
use crate::sim::{PrintSeedOnPanic, seeds};
use crate::{Command, Error, MapStep, Outcome, ProposalError, Shard, ShardTable};

/// The children of the first split.
const CHILDREN: [ShardId; 2] = [ShardId(4), ShardId(5)];
/// Long enough for any step of a split that nothing holds up.
const A_WHILE: Duration = Duration::from_secs(8);

#[test]
fn splits_survive_a_kill_at_each_step() {
    let runs = for_seeds("splits_survive_a_kill", || split_twice(Faults::KillAtEachStep));
    assert!(
        runs.iter().all(|run| run.messages > 200 && run.faults >= 6),
        "too little load or too few faults: {runs:?}"
    );
}

#[test]
fn splits_survive_mixed_faults() {
    let runs = for_seeds("splits_survive_mixed_faults", || split_twice(Faults::Mixed));
    assert!(
        runs.iter().all(|run| run.messages > 200 && run.faults >= 4),
        "too little load or too few faults: {runs:?}"
    );
}

/// Splits a busy shard, its busy child and the first shard, while effects flow between all shards.
async fn split_twice(faults: Faults) -> RunTotals {
    let mut operator = start(3).await;
    let table = ShardTable::from_splits(4, &[busy_shard()]).unwrap();
    let busy_child = table.owner(busy_bucket());
    let first = table.after_split(busy_child).unwrap().owner(Bucket(0));
    let claims_end = Simulation::elapsed() + 2 * A_WHILE;
    let claims = runtime::spawn(register_users_until(operator.cluster.open.clone(), claims_end));
    let holder = operator.nodes_of(busy_shard()).await[1];
    queue(&operator, &[busy_shard(), busy_child, first]).await;
    operator.faults = faults;
    for shards in 5..=7 {
        operator.wait_for_map(holder, "a shard is split", |map| map.shard_count() >= shards).await;
    }
    operator.wait_for_map(holder, "the splits have ended", |map| map.splits().waiting.is_empty()).await;
    operator.wait_until(holder, "the claims have ended", |_| Simulation::elapsed() >= claims_end).await;
    operator.claimed = claims.done().await.unwrap();
    operator.finish_placed().await
}

/// Each seed cuts the power at another write, of one node or of all. A split makes fewer than 400 on a node.
#[test]
fn a_split_survives_a_power_loss_at_any_write() {
    for seed in seeds() {
        let _replay = PrintSeedOnPanic(seed, "a_split_survives_a_power_loss_at_any_write");
        Simulation::new(seed).run(async {
            let mut operator = start(1).await;
            let holders = operator.nodes_of(busy_shard()).await;
            let victim = holders[Simulation::draw() as usize % holders.len()];
            queue(&operator, &[busy_shard()]).await;
            operator.cluster.disk(victim).power_off_after((seed + 1) * 61 % 400);
            operator.wait_until(victim, "the power is off", |cluster| has_lost_power(cluster.disk(victim))).await;
            let victims = if seed % 2 == 0 { holders } else { vec![victim] };
            victims.iter().for_each(|node| operator.cluster.power_off(*node));
            victims.iter().for_each(|node| operator.cluster.power_on(*node));
            operator.wait_for_map(victim, "the shard is split", |map| map.shard_count() == 5).await;
            operator.finish_placed().await
        });
    }
}

#[test]
fn a_cancelled_split_leaves_nothing_unless_the_parent_has_retired() {
    for stage in [SplitStage::Copying, SplitStage::Retiring] {
        for_seeds("a_cancelled_split_leaves_nothing", move || async move {
            let mut operator = start(1).await;
            queue(&operator, &[busy_shard(), CHILDREN[0]]).await;
            let parent = replica(&operator.cluster, operator.leader_of(busy_shard()).unwrap(), busy_shard()).unwrap();
            until_stage(&mut operator, stage).await;
            Simulation::sleep(Duration::from_millis(Simulation::draw() % 300)).await;
            change_map(&operator, |map| map.cancel_splits(None).unwrap()).await;
            Simulation::sleep(A_WHILE).await;
            assert_eq!(operator.cluster.newest_map().unwrap().shard_count(), 4 + u16::from(parent.is_retired()));
            operator.finish_placed().await
        });
    }
}

#[test]
fn a_shard_does_not_retire_while_a_voter_is_down() {
    assert_detected(InjectedBug::RetireWithoutAllVoters, "retired without", || async {
        let mut operator = start(1).await;
        let down = a_follower(&mut operator).await;
        queue(&operator, &[busy_shard()]).await;
        until_stage(&mut operator, SplitStage::Retiring).await;
        operator.cluster.power_off(down);
        Simulation::sleep(2 * A_WHILE).await;
        assert_eq!(stage(&operator.cluster), Some(SplitStage::Copying), "the shard retired without a voter");
        // The parent can move, and is then split on its new nodes.
        operator.move_replica(busy_shard(), down, zone_mate(down)).await;
        operator.wait_for_map(down, "the shard is split", |map| map.shard_count() == 5).await;
        operator.cluster.power_on(down);
        operator.finish_placed().await;
    });
}

#[test]
fn a_replica_that_misses_the_retirement_catches_up_from_the_parent() {
    assert_detected(InjectedBug::DeleteParentEarly, "parent was deleted", || async {
        let mut operator = start(1).await;
        let late = a_follower(&mut operator).await;
        let parent = retire(&mut operator).await;
        operator.cluster.power_off(late);
        Simulation::sleep(A_WHILE).await;
        assert_eq!(stage(&operator.cluster), Some(SplitStage::Finishing), "the parent was deleted too early");
        assert!(matches!(parent.read_barrier().await, Err(Error::Retired { .. })));
        assert!(matches!(parent.look(|_, _| ()).await, Err(Error::Retired { .. })));
        assert_eq!(parent.execute(Command::Probe).await, Err(ProposalError::Retired));
        for child in CHILDREN {
            execute(&operator, child, Command::Probe).await;
        }
        operator.cluster.power_on(late);
        operator.wait_until_settled().await;
        assert_eq!(
            operator.cluster.newest_map().unwrap().replica_on(CHILDREN[0], late),
            Some(first_child_replica(late))
        );
        operator.finish_placed().await;
    });
}

#[test]
fn a_child_gets_its_vote_only_after_its_manifest() {
    assert_detected(InjectedBug::VoteBeforeChildFiles, "has no files", || async {
        let mut operator = start(1).await;
        let node = a_follower(&mut operator).await;
        operator.cluster.disk(node).fail_under(&Manifest::path(CHILDREN[1]), Operation::Create, ErrorKind::StorageFull);
        retire(&mut operator).await;
        Simulation::sleep(A_WHILE).await;
        let stored = operator.cluster.open.get(node).unwrap().membership.as_ref().unwrap().hosted_replicas().stored();
        assert_eq!(CHILDREN.map(|child| stored.contains(&child)), [true, false], "a voter has no files");
        // After the restart, the node must create the second child, and must not create the first again.
        operator.cluster.power_off(node);
        operator.cluster.power_on(node);
        operator.finish_placed().await;
    });
}

#[test]
fn a_node_that_loses_its_disk_after_the_retirement_gets_new_replicas_of_the_children() {
    for is_reset in [false, true] {
        for_seeds("a_node_that_loses_its_disk_after", move || async move {
            let mut operator = start(1).await;
            let lost = a_follower(&mut operator).await;
            retire(&mut operator).await;
            operator.wait_until(lost, "a child runs", |cluster| replica(cluster, lost, CHILDREN[0]).is_some()).await;
            // A founder that is reset gets the parent back under its old replica id.
            if is_reset {
                operator.cluster.reset_founder(lost, FOUNDERS)
            } else {
                operator.cluster.wipe_journal(lost)
            }
            operator.wait_until_settled().await;
            let map = operator.cluster.newest_map().unwrap();
            assert!(
                CHILDREN.iter().all(|child| map.replica_on(*child, lost) > Some(first_child_replica(lost))),
                "{map:?}"
            );
            operator.finish_placed().await
        });
    }
}

#[test]
fn the_children_start_without_a_quorum_of_the_meta_shard() {
    for_seeds("the_children_start_without_a_quorum", || async {
        let mut operator = start(0).await;
        let holders = operator.nodes_of(busy_shard()).await;
        retire(&mut operator).await;
        let (up, down): (Vec<_>, Vec<_>) = (1..=FOUNDERS).map(NodeId).partition(|node| holders[..2].contains(node));
        up.iter().chain(&down).for_each(|node| operator.cluster.power_off(*node));
        up.iter().for_each(|node| operator.cluster.power_on(*node));
        let serve = |cluster: &Cluster| {
            up.iter().all(|node| CHILDREN.iter().all(|child| replica(cluster, *node, *child).is_some()))
        };
        operator.wait_until(up[0], "the children serve", serve).await;
        execute(&operator, CHILDREN[1], Command::Probe).await;
        down.iter().for_each(|node| operator.cluster.power_on(*node));
        operator.finish_placed().await
    });
}

#[test]
fn the_children_finish_their_parents_merges_and_erasures() {
    for_seeds("the_children_finish_their_parents", || async {
        let mut operator = start(1).await;
        for _ in 0..3 {
            execute(&operator, busy_shard(), Command::Seal).await;
            Simulation::sleep(Duration::from_millis(500)).await;
        }
        queue(&operator, &[busy_shard()]).await;
        until_stage(&mut operator, SplitStage::Retiring).await;
        let (first, last, drops) = (SegmentOrdinal(1), SegmentOrdinal(3), SegmentOrdinal(0));
        let merge = execute(&operator, busy_shard(), Command::Merge { first, last, level: SegmentLevel(1), drops });
        futures::future::join(merge, execute(&operator, busy_shard(), Command::Erase { user: UserId(99) })).await;
        let holder = operator.nodes_of(busy_shard()).await[0];
        let is_erased = |child: Arc<Shard>| child.read(|state, _| state.erasures().list().is_empty());
        let has_ended =
            |cluster: &Cluster| CHILDREN.iter().any(|child| replica(cluster, holder, *child).is_some_and(is_erased));
        operator.wait_until(holder, "the erasure has ended in a child", has_ended).await;
        let cluster = &operator.cluster;
        assert!(!cluster.open.all().iter().any(|node| cluster.stores_anything_of(node, busy_shard())));
        for child in CHILDREN.map(|child| replica(cluster, holder, child).unwrap()) {
            assert_eq!(child.read(|_, records| records.sealed().segments()[0].span().last), last);
        }
        operator.finish_placed().await
    });
}

/// The bucket of the group to which the first client writes.
fn busy_bucket() -> Bucket {
    ConversationId::group(1).bucket()
}

fn busy_shard() -> ShardId {
    ShardTable::even(4).owner(busy_bucket())
}

/// Starts a cluster whose busy shard has a segment.
async fn start(clients: u64) -> Operator {
    let mut operator = Operator::start_placed(Layout::placed(), clients, Faults::None).await;
    operator.upgrade().await;
    operator.wait_until_settled().await;
    execute(&operator, busy_shard(), Command::Seal).await;
    operator
}

async fn queue(operator: &Operator, parents: &[ShardId]) {
    change_map(operator, |map| map.queue_splits(parents).unwrap()).await;
}

async fn change_map(operator: &Operator, rule: impl Fn(&ClusterMap) -> ClusterMap) {
    loop {
        let before = operator.cluster.newest_map().unwrap();
        let step = MapStep::storing(&before.placement, ClusterMap { version: before.version + 1, ..rule(&before) });
        let meta =
            operator.cluster.open.get(NodeId(1)).unwrap().membership.as_ref().unwrap().meta_shard().unwrap().clone();
        if call_on(NodeId(1), async move { meta.execute(Command::Map(Box::new(step))).await }).await
            == Some(Ok(Outcome::Done))
        {
            return;
        }
    }
}

/// Splits the busy shard, and returns the first replica that applies `Retire`, as soon as it has.
async fn retire(operator: &mut Operator) -> Arc<Shard> {
    let replicas: Vec<_> =
        (1..=FOUNDERS).filter_map(|node| replica(&operator.cluster, NodeId(node), busy_shard())).collect();
    queue(operator, &[busy_shard()]).await;
    operator.wait_until(NodeId(0), "the shard has retired", |_| replicas.iter().any(|shard| shard.is_retired())).await;
    replicas.into_iter().filter(|shard| shard.is_retired()).max_by_key(|shard| shard.leads()).unwrap()
}

async fn a_follower(operator: &mut Operator) -> NodeId {
    let leader = operator.leader_of(busy_shard());
    operator.nodes_of(busy_shard()).await.into_iter().rfind(|node| Some(*node) != leader).unwrap()
}

async fn until_stage(operator: &mut Operator, wanted: SplitStage) {
    operator.wait_until(NodeId(0), &format!("the stage is {wanted:?}"), |cluster| stage(cluster) == Some(wanted)).await;
}

fn stage(cluster: &Cluster) -> Option<SplitStage> {
    Some(cluster.newest_map()?.splits().waiting.first()?.stage)
}

fn replica(cluster: &Cluster, node: NodeId, shard: ShardId) -> Option<Arc<Shard>> {
    cluster.open.get(node)?.handle(shard)?.local()
}
