//! Decides which moves run now, and which nodes count as silent.
//!
//! Invariants:
//!
//! - A node takes part in at most `MOVES_PER_NODE_MAX` moves that copy data, as the new or as the old holder.
//! - A move starts only if it can finish: its new nodes and a majority of the shard's voters answer.

use std::collections::{BTreeMap, BTreeSet};

use logstore::id::{NodeId, ShardId};

use super::{ClusterHealth, ClusterMap, ReplicaRole, placement, targets};
use crate::row::ShardPlan;

/// Maximum number of concurrent moves to or from one node.
pub(super) const MOVES_PER_NODE_MAX: usize = 2;

/// Returns the cluster map in which outdated moves are cancelled, and as many moves are started as the limit allows.
/// Shards that have the fewest responding replicas go first.
pub fn start_moves(map: &ClusterMap, health: &ClusterHealth) -> ClusterMap {
    let mut next = map.clone();
    for (plan, target) in next.placement.plans.iter_mut().zip(&map.placement.targets) {
        plan.cancel_move_unless_towards(target);
    }
    let mut running = BTreeMap::<NodeId, usize>::new();
    for node in next.placement.plans.iter().flat_map(|plan| busy_nodes(plan, health)) {
        *running.entry(node).or_default() += 1;
    }
    let answering =
        |shard: &ShardId| map.voters_of(*shard).iter().filter(|id| health.answering.contains(&id.node())).count();
    let mut waiting: Vec<ShardId> = next.moving_shards().collect();
    waiting.retain(|shard| map.splits().undecided().is_none_or(|split| split.parent != *shard));
    waiting.sort_by_cached_key(answering);
    for shard in waiting {
        let Some(started) = started_move(&next, shard, health) else { continue };
        let nodes = busy_nodes(&started, health);
        if nodes.iter().all(|node| running.get(node).is_none_or(|moves| *moves < MOVES_PER_NODE_MAX)) {
            nodes.into_iter().for_each(|node| *running.entry(node).or_default() += 1);
            next.placement.plans[usize::from(shard.0)] = started;
        }
    }
    next
}

/// The plan of `shard` once its move has started. `None` if it needs no new move, or cannot make one now.
fn started_move(map: &ClusterMap, shard: ShardId, health: &ClusterHealth) -> Option<ShardPlan> {
    let (plan, target) = (map.placement.plan(shard)?, map.placement.target(shard));
    let added = plan.nodes_to_add(target);
    let is_needed = !added.is_empty() || !plan.nodes_to_drop(target).is_empty();
    // A node has one member of a shard's Raft group at a time, so its earlier replica must have been retired.
    let is_ready = |node: &NodeId| health.answering.contains(node) && !plan.involves(*node);
    let is_possible = plan.copying_nodes().next().is_none() && added.iter().all(is_ready);
    (is_needed && is_possible && health.check_majority(&map.voters_of(shard)).is_ok()).then(|| {
        let mut started = plan.clone();
        started.start_move(target);
        started
    })
}

/// The nodes whose limit a shard's move counts against. A move that only drops replicas counts against none.
pub(super) fn busy_nodes(plan: &ShardPlan, health: &ClusterHealth) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = plan.copying_nodes().collect();
    if !nodes.is_empty() {
        nodes.extend(plan.nodes_with(ReplicaRole::Outgoing).filter(|node| health.answering.contains(node)));
    }
    nodes
}

/// Returns the cluster map in which the `overdue` nodes are silent, and those that answer again are not.
///
/// No node becomes silent while all the nodes of its zone are down, if there are several. A zone usually comes back with
/// its data, and copying all of it would load the other zones just when they carry its traffic.
pub fn mark_silent_nodes(map: &ClusterMap, overdue: &BTreeSet<NodeId>, health: &ClusterHealth) -> ClusterMap {
    let mut next = map.clone();
    if map.replica_count().is_none() {
        return next;
    }
    let is_zone_down = |node: NodeId| {
        let in_zone = || map.placement.zones.iter().filter(move |(_, zone)| zone == map.zone_of(node));
        in_zone().count() > 1 && in_zone().all(|(other, _)| !health.answering.contains(other))
    };
    let is_silent = |node: &NodeId| {
        !health.answering.contains(node) && (map.is_silent(*node) || (overdue.contains(node) && !is_zone_down(*node)))
    };
    next.placement.silent = map.nodes.iter().map(|record| record.node).filter(is_silent).collect();
    for &node in map.placement.silent.iter().filter(|node| health.answering.contains(node)) {
        targets::keep_replicas_on(&mut next, node);
    }
    placement::recompute_replica_placement(next)
}
