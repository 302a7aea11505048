//! Every accepted change ends or names its obstacle, and one that costs redundancy warns. On model clusters.

use logstore::id::{NodeId, ShardId};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::cluster::targets::PlacementChange::{CancelMoves, Move, Rebalance};
use crate::cluster::{Change, MediaDisposition, obstacle, redundancy};
use crate::sim::placement_model::ModelCluster;

const ZONES: [&str; 6] = ["a", "b", "c", "a", "b", "c"];
const NO_FILES: MediaDisposition = MediaDisposition::NoFiles;

fn obstacle_of(cluster: &ModelCluster, node: u64) -> String {
    obstacle::of_node(&cluster.map, NodeId(node), &cluster.health()).unwrap()
}

#[test]
fn random_changes_and_outages_end_or_name_their_obstacle() {
    let mut waits = 0;
    for seed in 0..300 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut cluster = ModelCluster::found(&ZONES[..rng.random_range(3..=6)], 4, Some(3));
        for _ in 0..10 {
            for _ in 0..rng.random_range(1..=3) {
                take_random_step(&mut cluster, &mut rng);
                cluster.round();
            }
            // This checks the obstacles.
            cluster.settle();
            waits += usize::from(cluster.map.change_in_progress().is_some());
        }
    }
    assert!(waits > 100, "only {waits} changes had to wait");
}

fn take_random_step(cluster: &mut ModelCluster, rng: &mut SmallRng) {
    let [node, to] = [(); 2].map(|()| cluster.map.nodes()[rng.random_range(0..cluster.map.nodes().len())].node);
    match rng.random_range(0..10) {
        0 => _ = cluster.change(Change::Drain { node }),
        1 => _ = cluster.change(Change::Remove { node, media: NO_FILES }),
        2 => _ = cluster.change(Change::Replace { node, with: None, media: NO_FILES }),
        3 => _ = cluster.change(Change::Cancel { node }),
        4 => _ = cluster.place(Move { shard: ShardId(rng.random_range(0..4)), from: node, to }),
        5 => _ = cluster.place(Rebalance),
        6 => _ = cluster.place(CancelMoves),
        7 => _ = cluster.join(ZONES[rng.random_range(0..3)]),
        8 => _ = cluster.down.insert(node),
        _ => _ = cluster.down.pop_first(),
    }
}

#[test]
fn a_removal_names_the_drained_node_that_could_take_over() {
    let mut cluster = ModelCluster::found(&ZONES[..4], 4, Some(3));
    cluster.change(Change::Drain { node: NodeId(4) }).unwrap();
    cluster.settle();
    cluster.change(Change::Remove { node: NodeId(1), media: NO_FILES }).unwrap();
    let obstacle = obstacle_of(&cluster, 1);
    assert!(
        ["zone a", "cluster cancel 4", "cluster cancel 1"].iter().all(|part| obstacle.contains(part)),
        "{obstacle}"
    );
    cluster.change(Change::Cancel { node: NodeId(4) }).unwrap();
    cluster.settle();
    assert!(cluster.map.is_removed(NodeId(1)));
}

#[test]
fn a_replacement_in_the_wrong_zone_names_the_right_one() {
    let mut cluster = ModelCluster::found(&ZONES[..3], 4, Some(3));
    cluster.change(Change::Replace { node: NodeId(3), with: None, media: NO_FILES }).unwrap();
    cluster.join("a");
    cluster.settle();
    assert!(obstacle_of(&cluster, 3).starts_with("a node in zone c"));
    cluster.join("c");
    cluster.settle();
    assert!(cluster.map.is_removed(NodeId(3)));
}

#[test]
fn a_move_to_a_node_that_has_failed_names_it_and_can_be_cancelled() {
    let mut cluster = ModelCluster::found(&ZONES, 24, Some(3));
    cluster.place(Move { shard: ShardId(0), from: NodeId(1), to: NodeId(4) }).unwrap();
    cluster.round();
    cluster.down.insert(NodeId(4));
    cluster.settle();
    assert!(obstacle::of_moves(&cluster.map, &cluster.health()).unwrap().starts_with("node 4, which does not answer"));
    cluster.place(CancelMoves).unwrap();
    cluster.settle();
    cluster.assert_placed();
}

#[test]
fn a_change_that_costs_a_majority_or_leaves_one_copy_warns() {
    let warning = |nodes: usize, down: Option<u64>, change| {
        let mut cluster = ModelCluster::found(&ZONES[..nodes], 4, None);
        cluster.down.extend(down.map(NodeId));
        cluster.change(change).unwrap();
        redundancy::warning(&cluster.map, change, &cluster.health())
    };
    let (drain, remove) = (Change::Drain { node: NodeId(2) }, Change::Remove { node: NodeId(2), media: NO_FILES });
    assert_eq!((warning(3, None, drain), warning(4, None, remove)), (None, None));
    assert!(warning(3, Some(3), drain).unwrap().contains("no majority"));
    assert!(warning(2, None, remove).unwrap().contains("one copy"));
}

#[test]
fn a_zone_is_named_as_lost_once_none_of_its_nodes_answers() {
    let mut cluster = ModelCluster::found(&ZONES, 24, Some(3));
    cluster.down.insert(NodeId(3));
    let losses = redundancy::losses(&cluster.map, &cluster.health());
    assert_eq!(losses, ["node 3 does not answer: a replica is missing for 12 of 24 shards"]);
    cluster.down.insert(NodeId(6));
    assert_eq!(redundancy::losses(&cluster.map, &cluster.health())[0], "no node of zone c answers");
}
