//! Warnings about the redundancy that a cluster has lost, or that a change would cost it.

use std::collections::BTreeSet;

use logstore::id::NodeId;

use super::{Change, ClusterHealth, ClusterMap};

/// Names the zones and the nodes that do not answer, and the replicas that are missing because of that.
pub fn losses(map: &ClusterMap, health: &ClusterHealth) -> Vec<String> {
    let (up, down): (Vec<_>, Vec<_>) =
        map.nodes.iter().map(|record| record.node).partition(|node| health.answering.contains(node));
    let is_lost = |zone: &&str| !zone.is_empty() && up.iter().all(|node| map.zone_of(*node) != *zone);
    let zones: BTreeSet<&str> = down.iter().map(|node| map.zone_of(*node)).filter(is_lost).collect();
    let of_node = |node: &NodeId| match map.shards_on(*node).len() {
        0 => format!("node {node} does not answer"),
        lacking => {
            format!("node {node} does not answer: a replica is missing for {lacking} of {} shards", map.shard_count())
        }
    };
    zones.iter().map(|zone| format!("no node of zone {zone} answers")).chain(down.iter().map(of_node)).collect()
}

/// A warning for the operator about the accepted `change`, which has led to `map`.
pub fn warning(map: &ClusterMap, change: Change, health: &ClusterHealth) -> Option<String> {
    match change {
        Change::Drain { node } => cost_of_stopping(map, node, health),
        Change::Remove { .. } if map.replica_count().is_none() => match map.plan.voters.len() {
            1 => Some("this leaves one copy of all data: if that node's disk fails, the data is lost".to_owned()),
            2 => Some("this leaves two voters: if either fails, the cluster loses its majority".to_owned()),
            _ => None,
        },
        _ => None,
    }
}

/// A drain prepares a node for being stopped, as it has the nodes that are drained already.
fn cost_of_stopping(map: &ClusterMap, node: NodeId, health: &ClusterHealth) -> Option<String> {
    let mut after = health.clone();
    after.answering.retain(|other| map.state_of(*other).is_some_and(|state| !state.is_out_of_service()));
    let lost = map.shards_on(node).into_iter().filter(|shard| after.check_majority(&map.voters_of(*shard)).is_err());
    let (lost, all) = (lost.count(), map.shard_count());
    (lost > 0).then(|| {
        format!("do not stop node {node} yet: without it, {lost} of {all} shards have no majority of voters that answer and are in service")
    })
}
