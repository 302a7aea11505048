//! The real placement and routing rules on a model cluster of 100 nodes and 1,024 shards that carries 18 million messages
//! a second, with skewed conversations, hot groups, growth and the loss of nodes.

use std::collections::BTreeMap;

use logstore::id::{ConversationId, NodeId, ReplicaId, ShardId};
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::targets::PlacementChange::Rebalance;
use crate::cluster::{ClusterLoad, ReplicaLoad};
use crate::node::host::bucket_table::divide_buckets_evenly;
use crate::sim::placement_model::ModelCluster;

const SHARDS: u16 = 1024;
const ZONES: u64 = 4;
/// The conversations whose rates follow a power law, and the messages per second of all of them together.
const SKEWED_CONVERSATIONS: u32 = 50_000;
const SKEWED_RATE: f64 = 16_000_000.0;
/// The hot groups, and the messages per second of each.
const HOT_GROUPS: u32 = 40;
const HOT_GROUP_RATE: f64 = 50_000.0;

/// The messages per second of each shard, with each conversation routed by its bucket. The hot groups are those from
/// `first_hot_group` on.
fn shard_rates(first_hot_group: u32) -> Vec<f64> {
    let (table, mut rates) = (divide_buckets_evenly(SHARDS), vec![0.0; usize::from(SHARDS)]);
    let mut add = |group: u32, rate: f64| {
        let bucket = ConversationId::group(group.into()).bucket();
        let (.., shard) = table[table.partition_point(|(_, last, _)| *last < bucket)];
        rates[usize::from(shard.0)] += rate;
    };
    let share = |rank: u32| f64::from(rank).powf(-0.6);
    let total: f64 = (1..=SKEWED_CONVERSATIONS).map(share).sum();
    (1..=SKEWED_CONVERSATIONS).for_each(|rank| add(rank, SKEWED_RATE * share(rank) / total));
    (first_hot_group..first_hot_group + HOT_GROUPS).for_each(|group| add(group, HOT_GROUP_RATE));
    rates
}

/// A measurement of `rates`, in which each shard is off by up to 5%.
fn measure(rates: &[f64], seed: u64) -> ClusterLoad {
    let measured = |(shard, rate): (u16, &f64)| {
        let error = (xxh3_64(&(seed << 16 | u64::from(shard)).to_le_bytes()) % 101) as f64 / 1000.0 - 0.05;
        (
            ShardId(shard),
            ReplicaLoad { messages_per_second: (rate * (1.0 + error)) as u32, samples: 1, leader_term: None },
        )
    };
    let mut load = ClusterLoad::default();
    load.add(NodeId(1), (0..SHARDS).zip(rates).map(measured));
    load
}

/// The messages per second that each responding node gets, if each shard's go to the nodes that `route` returns.
fn routed(cluster: &ModelCluster, rates: &[f64], route: impl Fn(ShardId) -> Vec<NodeId>) -> Vec<f64> {
    let nodes = cluster.map.nodes().iter().map(|record| record.node).filter(|node| !cluster.down.contains(node));
    let mut loads: BTreeMap<NodeId, f64> = nodes.map(|node| (node, 0.0)).collect();
    for (shard, rate) in cluster.shards().zip(rates) {
        for node in route(shard) {
            loads.entry(node).and_modify(|load| *load += rate);
        }
    }
    loads.into_values().collect()
}

fn applied(cluster: &ModelCluster, rates: &[f64]) -> Vec<f64> {
    routed(cluster, rates, |shard| cluster.map.nodes_of(shard))
}

/// The lowest and the highest of `loads`, as multiples of their mean.
fn spread(loads: &[f64]) -> (f64, f64) {
    let mean = loads.iter().sum::<f64>() / loads.len() as f64;
    loads.iter().fold((f64::MAX, 0.0), |(low, high): (f64, f64), load| (low.min(load / mean), high.max(load / mean)))
}

/// A shard's data is taken to be proportional to its message rate.
fn data_of(copies: &[(ShardId, ReplicaId)], rates: &[f64]) -> f64 {
    copies.iter().map(|(shard, _)| rates[usize::from(shard.0)]).sum()
}

/// Rebalances, and checks the balance, the data moved, and that further measurements move nothing.
fn rebalance(what: &str, cluster: &mut ModelCluster, rates: &[f64]) {
    let before = applied(cluster, rates);
    let mean = before.iter().sum::<f64>() / before.len() as f64;
    let least_data: f64 = before.iter().map(|load| (mean - load).max(0.0)).sum();
    cluster.load = measure(rates, 0);
    cluster.place(Rebalance).unwrap();
    let copies = cluster.settle();
    cluster.assert_placed();
    let ((low, high), data) = (spread(&applied(cluster, rates)), data_of(&copies, rates) / least_data);
    let led = spread(&routed(cluster, rates, |shard| cluster.map.preferred_leader(shard).into_iter().collect()));
    println!(
        "{what}: load from {:.3?} to {:.3?} of the mean, leader load {led:.3?}; {} replicas, {data:.2} of the least data",
        spread(&before),
        (low, high),
        copies.len()
    );
    assert!(low >= 0.9 && high <= 1.1, "{what}: the nodes carry {low} to {high} of the mean load");
    assert!(led.1 <= 1.1, "{what}: a node leads {} of the mean load", led.1);
    assert!(data <= 1.25, "{what}: moved {data} times the data that an even load needs at least");
    for seed in 1..=5 {
        cluster.load = measure(rates, seed);
        cluster.place(Rebalance).unwrap();
        assert_eq!(cluster.settle(), [], "{what}: noise in measurement {seed} moved replicas");
    }
}

#[test]
fn a_hundred_nodes_stay_balanced_and_move_little_through_skew_growth_and_loss() {
    let zone = |node: u64| format!("zone-{}", node % ZONES);
    let mut cluster = ModelCluster::found(&(0..88).map(zone).collect::<Vec<_>>(), SHARDS, Some(3));
    let rates = shard_rates(1_000_000);
    assert!(spread(&applied(&cluster, &rates)).1 > 1.1, "the skew is too mild to test anything");
    rebalance("skew", &mut cluster, &rates);

    for node in 88..100 {
        cluster.join(&zone(node));
    }
    assert_eq!(cluster.settle(), []);
    rebalance("growth to 100 nodes", &mut cluster, &rates);

    let rates = shard_rates(2_000_000);
    rebalance("other hot groups", &mut cluster, &rates);

    for lost in [7, 50].map(NodeId) {
        let held = cluster.map.shards_on(lost);
        cluster.down.insert(lost);
        cluster.overdue.insert(lost);
        let mut rebuilt: Vec<ShardId> = cluster.settle().into_iter().map(|(shard, _)| shard).collect();
        rebuilt.sort_unstable();
        assert_eq!(rebuilt, held, "exactly the lost replicas are copied");
        cluster.assert_placed();
    }
    println!("loss of two nodes: load {:.3?} of the mean", spread(&applied(&cluster, &rates)));
    rebalance("after the loss", &mut cluster, &rates);
}
