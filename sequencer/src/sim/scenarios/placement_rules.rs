//! The rules of placement on small model clusters: founding, replica counts, growth, removal, silence and bad input.

use logstore::id::{HistoryId, NodeId, ShardId, TimeMs};

use crate::cluster::targets::PlacementChange::{self, Rebalance, SetReplicaCount};
use crate::cluster::{Change, ChangeStage, ClusterLoad, ClusterMap, FoundingPlacement, MediaDisposition};
use crate::cluster::{PlacementProgress, PlanUpdate, ReplicaRole};
use crate::row::{Placement, ShardPlan};
use crate::sim::placement_model::ModelCluster;
use crate::state::ShardState;
use crate::{Batch, Command, Level, MapStep, Outcome, Refusal, encoded_len};

const SIX_NODES: [&str; 6] = ["a", "b", "c", "a", "b", "c"];

fn six_nodes() -> ModelCluster {
    ModelCluster::found(&SIX_NODES, 24, Some(3))
}

fn replicas(cluster: &ModelCluster) -> Vec<usize> {
    cluster.map.nodes().iter().map(|record| cluster.map.shards_on(record.node).len()).collect()
}

fn leaders(cluster: &ModelCluster) -> Vec<usize> {
    let led_by = |node| cluster.shards().filter(|shard| cluster.map.preferred_leader(*shard) == Some(node)).count();
    cluster.map.nodes().iter().map(|record| led_by(record.node)).collect()
}

fn remove(node: u64) -> Change {
    Change::Remove { node: NodeId(node), media: MediaDisposition::NoFiles }
}

fn move_replica(shard: u16, from: u64, to: u64) -> PlacementChange {
    PlacementChange::Move { shard: ShardId(shard), from: NodeId(from), to: NodeId(to) }
}

fn silence(cluster: &mut ModelCluster, nodes: &[u64]) {
    cluster.down = nodes.iter().copied().map(NodeId).collect();
    cluster.overdue = cluster.down.clone();
}

#[test]
fn a_new_cluster_is_even_and_has_nothing_to_move() {
    let mut cluster = six_nodes();
    assert_eq!((replicas(&cluster), leaders(&cluster)), (vec![12; 6], vec![4; 6]));
    let founded = cluster.map.clone();
    cluster.place(Rebalance).unwrap();
    assert_eq!((cluster.settle(), &cluster.map), (Vec::new(), &founded));
    cluster.assert_placed();
    assert_eq!(replicas(&ModelCluster::found(&[""; 4], 24, Some(3))), [18; 4]);
    assert_eq!(replicas(&ModelCluster::found(&["a", "a", "b", "c"], 24, Some(3))), [12, 12, 24, 24]);
}

/// Founders of different releases must agree on this result.
#[test]
fn the_founding_placement_never_changes() {
    let zones = (1..).map(NodeId).zip(SIX_NODES.map(String::from)).collect();
    let voters = FoundingPlacement::new(3, zones).unwrap().voters(2);
    assert_eq!(voters, [[1, 2, 3].map(NodeId), [4, 5, 6].map(NodeId)]);
}

#[test]
fn the_meta_shard_survives_the_loss_of_any_zone() {
    let cluster = ModelCluster::found(&["a", "a", "a", "b", "b", "b", "c", "c", "c"], 9, Some(3));
    let voters = cluster.map.voters_of(ShardId::META);
    let in_zone = |zone| voters.iter().filter(|id| cluster.map.zone_of(id.node()) == zone).count();
    assert_eq!(["a", "b", "c"].map(in_zone), [2, 2, 1]);
}

#[test]
fn a_cluster_grows_from_three_nodes_to_six_and_shrinks_to_four_with_the_fewest_copies() {
    let mut cluster = ModelCluster::found(&SIX_NODES[..3], 24, Some(3));
    assert_eq!(["a", "b", "c"].map(|zone| cluster.join(zone)), [4, 5, 6].map(NodeId));
    assert_eq!((cluster.settle().len(), replicas(&cluster)), (0, vec![24, 24, 24, 0, 0, 0]));
    cluster.place(Rebalance).unwrap();
    let planned = PlacementProgress::of(&cluster.map, &ClusterLoad::default());
    assert!(!planned.is_done() && planned.nodes.iter().all(|node| node.planned_replicas == 12), "{planned:?}");
    assert_eq!((planned.replicas_to_copy, cluster.settle().len(), replicas(&cluster)), (36, 36, vec![12; 6]));
    assert!(leaders(&cluster).iter().all(|leaders| (3..=5).contains(leaders)), "{:?}", leaders(&cluster));
    for node in [1, 5] {
        cluster.change(remove(node)).unwrap();
        assert_eq!(cluster.settle().len(), 12);
        assert_eq!(cluster.map.progress(NodeId(node)).unwrap().stage, ChangeStage::Removed);
        cluster.assert_placed();
    }
    assert_eq!(replicas(&cluster), [24, 12, 24, 12]);
}

#[test]
fn a_replica_count_drops_replicas_without_copying_and_can_be_raised_later() {
    let mut cluster = ModelCluster::found(&SIX_NODES, 24, None);
    cluster.place(SetReplicaCount(3)).unwrap();
    assert_eq!((cluster.settle().len(), replicas(&cluster)), (0, vec![12; 6]));
    cluster.assert_placed();
    let mut cluster = ModelCluster::found(&[""; 6], 24, Some(3));
    cluster.place(SetReplicaCount(5)).unwrap();
    assert!((48..=52).contains(&cluster.settle().len()));
    cluster.assert_placed();
    assert!(replicas(&cluster).iter().all(|replicas| (19..=21).contains(replicas)), "{:?}", replicas(&cluster));
}

#[test]
fn a_cluster_with_a_replica_count_admits_a_tenth_node() {
    let mut cluster = ModelCluster::found(&[""; 9], 30, None);
    cluster.place(SetReplicaCount(3)).unwrap();
    assert_eq!(cluster.join(""), NodeId(10));
    cluster.settle();
    cluster.place(Rebalance).unwrap();
    cluster.settle();
    assert_eq!(replicas(&cluster), [9; 10]);
}

#[test]
fn a_replacement_takes_over_the_replicas_of_the_replaced_node() {
    let mut cluster = six_nodes();
    let shards = cluster.map.shards_on(NodeId(2));
    cluster.change(Change::Replace { node: NodeId(2), with: None, media: MediaDisposition::NoFiles }).unwrap();
    assert!(cluster.settle().is_empty());
    let successor = cluster.join("b");
    assert_eq!((cluster.settle().len(), cluster.map.shards_on(successor)), (12, shards));
    assert!(cluster.map.is_removed(NodeId(2)));
}

#[test]
fn a_removal_can_be_cancelled_after_any_step() {
    for rounds in 0..12 {
        let mut cluster = six_nodes();
        cluster.change(remove(1)).unwrap();
        (0..rounds).for_each(|_| assert!(cluster.round()));
        let kept = cluster.map.shards_on(NodeId(1));
        cluster.change(Change::Cancel { node: NodeId(1) }).unwrap();
        cluster.settle();
        cluster.assert_placed();
        assert_eq!(cluster.map.shards_on(NodeId(1)), kept, "after {rounds} rounds");
    }
}

#[test]
fn a_move_whose_new_node_dies_after_any_step_ends_on_a_live_node() {
    for rounds in 0..6 {
        let mut cluster = six_nodes();
        cluster.place(move_replica(0, 1, 4)).unwrap();
        (0..rounds).for_each(|_| assert!(cluster.round()));
        silence(&mut cluster, &[4]);
        cluster.settle();
        cluster.assert_placed();
        assert_eq!(replicas(&cluster), [24, 12, 12, 0, 12, 12], "after {rounds} rounds");
    }
}

#[test]
fn a_silent_node_is_rebuilt_elsewhere_and_deletes_its_replicas_when_it_returns() {
    let mut cluster = six_nodes();
    cluster.down.insert(NodeId(1));
    assert!(cluster.settle().is_empty(), "it has not been down for long");
    silence(&mut cluster, &[1]);
    assert_eq!((cluster.settle().len(), replicas(&cluster)), (12, vec![0, 12, 12, 24, 12, 12]));
    assert!(cluster.map.voters_of(ShardId::META).iter().all(|id| id.node() != NodeId(1)));
    assert_eq!((cluster.map.is_silent(NodeId(1)), cluster.map.retired_on(NodeId(1)).len()), (true, 12));
    silence(&mut cluster, &[]);
    assert!(cluster.settle().is_empty(), "only a rebalance moves replicas back");
    assert_eq!((cluster.map.is_silent(NodeId(1)), cluster.map.retired_on(NodeId(1)).len()), (false, 0));
    cluster.place(Rebalance).unwrap();
    assert_eq!((cluster.settle().len(), replicas(&cluster)), (12, vec![12; 6]));
}

#[test]
fn nothing_is_rebuilt_while_a_whole_zone_is_down_or_a_shard_has_no_majority() {
    let mut cluster = ModelCluster::found(&["a", "b", "c", "d", "a", "b", "c", "d"], 24, Some(3));
    silence(&mut cluster, &[1, 5]);
    assert_eq!((cluster.settle().len(), cluster.map.is_silent(NodeId(1))), (0, false));
    let mut cluster = six_nodes();
    let founded = cluster.map.placement.plans.clone();
    silence(&mut cluster, &[1, 2]);
    assert!(cluster.settle().is_empty());
    silence(&mut cluster, &[]);
    cluster.settle();
    assert_eq!(cluster.map.placement.plans, founded);
}

#[test]
fn a_node_that_has_lost_its_journal_gets_its_shards_back_under_new_ids() {
    let mut cluster = six_nodes();
    let shards = cluster.map.shards_on(NodeId(2));
    cluster.rejoin(NodeId(2)).unwrap();
    assert!(cluster.map.shards_on(NodeId(2)).is_empty());
    assert_eq!((cluster.settle().len(), cluster.map.shards_on(NodeId(2))), (12, shards));
    cluster.assert_placed();
    cluster.down.insert(NodeId(1));
    assert!(cluster.rejoin(NodeId(2)).is_err(), "its shards would have one replica left");
}

#[test]
fn a_voter_that_has_lost_one_replica_is_replaced_on_the_same_node() {
    let mut cluster = six_nodes();
    let (shard, lost) = (ShardId(0), cluster.map.replica_on(ShardId(0), NodeId(2)).unwrap());
    assert_eq!(cluster.map.placement.plans[0].claim(NodeId(5)), None, "node 5 should not hold the shard");
    let claimed = cluster.map.placement.plans[0].claim(NodeId(2)).unwrap();
    assert_eq!(cluster.map.role_of(shard, lost), Some(ReplicaRole::Discarded));
    cluster.settle();
    cluster.assert_placed();
    assert_eq!(
        (cluster.map.role_of(shard, lost), cluster.map.role_of(shard, claimed)),
        (None, Some(ReplicaRole::Voter))
    );
}

#[test]
fn a_bad_placement_is_refused_with_its_reason() {
    let (all, three) =
        (|| ModelCluster::found(&["a", "a", "b"], 4, None), || ModelCluster::found(&[""; 3], 4, Some(3)));
    let without_3 = |mut cluster: ModelCluster| {
        cluster.down.insert(NodeId(3));
        cluster
    };
    let cases = [
        (six_nodes(), SetReplicaCount(4), "3 or 5 replicas (or 1, for development), not 4"),
        (three(), SetReplicaCount(5), "at least 5 nodes, but the cluster would have 3"),
        (six_nodes(), SetReplicaCount(5), "at least 5 zones (cluster.zone), but the cluster would have 3"),
        (all(), SetReplicaCount(3), "at least 3 zones (cluster.zone), but the cluster would have 2"),
        (without_3(all()), SetReplicaCount(1), "node 3 does not answer"),
        (all(), move_replica(0, 1, 2), "every node holds every shard"),
        (six_nodes(), move_replica(24, 1, 4), "no shard 24"),
        (six_nodes(), move_replica(0, 1, 9), "no node 9"),
        (six_nodes(), move_replica(0, 4, 5), "shard 0 is not placed on node 4"),
        (six_nodes(), move_replica(0, 1, 5), "its zone already has a replica of it, on node 2"),
        (without_3(six_nodes()), move_replica(1, 6, 3), "node 3 cannot take over, because it does not answer"),
    ];
    for (mut cluster, change, expected) in cases {
        let refused = cluster.place(change).unwrap_err().to_string();
        assert!(refused.contains(expected), "{change:?}: {refused}");
    }
    let one_in_zone_c = ModelCluster::found(&SIX_NODES[..5], 4, Some(3));
    for (mut cluster, expected) in [(three(), "at least 3 nodes"), (one_in_zone_c, "at least 3 zones")] {
        let refused = cluster.change(remove(3)).unwrap_err().to_string();
        assert!(refused.contains(expected), "{refused}");
    }
}

/// The state of a meta shard at format level `level`.
fn meta_shard(level: Level) -> ShardState {
    let mut state = ShardState::new(ShardId::META);
    apply(&mut state, Command::Init { history: HistoryId(1), incarnation: 1, table_epoch: 1, table: Vec::new() });
    for level in Level::FIRST.steps_to(level) {
        apply(&mut state, Command::Level(level));
    }
    state
}

fn apply(state: &mut ShardState, command: Command) -> Outcome {
    let entry = Batch { time: TimeMs(1), commands: vec![command] }.encode();
    state.apply(state.applied().next(), &entry).outcomes.remove(0)
}

fn storing(before: &Placement, after: &ClusterMap) -> Command {
    Command::Map(Box::new(MapStep::storing(before, after.clone())))
}

#[test]
fn the_meta_shard_refuses_an_update_that_would_overwrite_a_shards_report() {
    let first = storing(&Placement::default(), &six_nodes().map);
    assert_eq!(apply(&mut meta_shard(Level::FIFTH), first.clone()), Outcome::Refused(Refusal::NeedsUpgrade));
    let mut state = meta_shard(Level::SIXTH);
    assert_eq!([apply(&mut state, first.clone()), apply(&mut state, first)], [Outcome::Done, Outcome::Done]);
    let stored = ClusterMap::clone(state.cluster_map().unwrap());
    let report = |generation| {
        let plan = ShardPlan { revision: 2, generation, ..stored.placement.plans[3].clone() };
        Command::Map(Box::new(MapStep::UpdatePlan(PlanUpdate { shard: ShardId(3), plan })))
    };
    let changing = |shard: usize| {
        let mut next = ClusterMap { version: 2, ..stored.clone() };
        next.placement.plans[shard].is_pending = true;
        storing(&stored.placement, &next)
    };
    let (done, refused) = (Outcome::Done, Outcome::Refused(Refusal::NotAllowed));
    for (command, expected) in
        [(report(7), &done), (report(8), &refused), (changing(3), &refused), (changing(4), &done)]
    {
        assert_eq!(&apply(&mut state, command), expected);
    }
    let map = state.cluster_map().unwrap();
    assert_eq!((map.version(), map.placement.plans[3].generation, map.is_pending(ShardId(4))), (2, 7, true));
}

#[test]
fn the_map_of_4096_shards_fits_the_log_and_a_move_writes_little() {
    let zones: Vec<String> = (0..120).map(|node| format!("zone-{}", node % 3)).collect();
    let mut cluster = ModelCluster::found(&zones, 4096, Some(3));
    let founded = cluster.map.placement.clone();
    assert!(encoded_len(&storing(&Placement::default(), &cluster.map)) < 384 << 10);
    cluster.place(move_replica(0, 1, 4)).unwrap();
    cluster.round();
    assert!(encoded_len(&storing(&founded, &cluster.map)) < 16 << 10);
}
