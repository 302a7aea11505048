//! The rules that change the targets of the shards: which nodes should hold and lead each of them.
//!
//! Invariants:
//!
//! - Targets are a pure function of the cluster map, the nodes' health and the measured load.
//! - Load alone never changes a target. Only an operator's request does, or a target that has become invalid. So shards
//!   cannot move back and forth by themselves.

use logstore::id::{NodeId, ShardId};

use super::balancer::{Availability, Balancer, Candidate, WeightedShard};
use super::founding::check_replica_count;
use super::{ChangeRefused, ClusterHealth, ClusterLoad, ClusterMap, NodeState, change, placement};
use crate::row::{ShardPlan, Successor};

/// A change of the shards' targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlacementChange {
    /// Replaces the replicas on nodes that are silent or being removed, and those that share a zone.
    Repair,
    /// Repairs, and then evens out replicas and leaders.
    Rebalance,
    /// Sets the number of nodes that hold each shard, and rebalances.
    SetReplicaCount(u8),
    /// Moves one replica.
    Move { shard: ShardId, from: NodeId, to: NodeId },
    /// Takes back the moves that have not finished.
    CancelMoves,
}

/// Returns the cluster map after `change`, or the reason for refusing it.
pub fn decide(
    map: &ClusterMap,
    change: PlacementChange,
    health: &ClusterHealth,
    load: &ClusterLoad,
) -> Result<ClusterMap, ChangeRefused> {
    let mut next = match change {
        PlacementChange::Move { shard, from, to } => return move_replica(map, shard, from, to, health),
        PlacementChange::CancelMoves => return cancel_moves(map),
        PlacementChange::SetReplicaCount(count) if map.replica_count() != Some(count) => {
            with_replica_count(map, count, health)?
        }
        _ => map.clone(),
    };
    let Some(count) = next.replica_count() else { return Ok(next) };
    let mut balancer = balancer_for(&next, health, load);
    balancer.repair(count.into());
    if change != PlacementChange::Repair {
        let has_moved_replicas = balancer.even_out_replicas();
        balancer.even_out_leaders(has_moved_replicas || map.replica_count() != Some(count));
    }
    for (shard, target) in map.shard_table().live().zip(balancer.targets()) {
        next.placement.targets[usize::from(shard.0)] = target;
    }
    Ok(placement::recompute_replica_placement(next))
}

/// Applies the decision that turned `before` into `after` to the newer map `current`. `None` if the decision is out of
/// date. The progress of moves does not outdate it.
pub fn carry_over(before: &ClusterMap, after: &ClusterMap, current: &ClusterMap) -> Option<ClusterMap> {
    let (old, now) = (&before.placement, &current.placement);
    let has_same_nodes = before.nodes == current.nodes && before.removal == current.removal;
    let has_same_rules = (old.replica_count, &old.zones, &old.silent) == (now.replica_count, &now.zones, &now.silent);
    if !has_same_nodes || !has_same_rules || old.targets != now.targets {
        return None;
    }
    let mut next = current.clone();
    next.placement.replica_count = after.placement.replica_count;
    next.placement.targets.clone_from(&after.placement.targets);
    if now.plans.is_empty() {
        next.placement.plans.clone_from(&after.placement.plans);
    }
    Some(placement::recompute_replica_placement(next))
}

/// Takes back the unfinished moves away from `node`, whose removal was cancelled or which answers again.
pub(super) fn keep_replicas_on(map: &mut ClusterMap, node: NodeId) {
    for (target, plan) in map.placement.targets.iter_mut().zip(&map.placement.plans) {
        let serving: Vec<NodeId> = plan.serving_nodes().collect();
        if serving.contains(&node) && !target.contains(&node) && serving.len() == target.len() {
            let kept: Vec<NodeId> = serving.iter().copied().filter(|holder| !target.contains(holder)).collect();
            let newcomers = target.iter_mut().filter(|member| !serving.contains(member));
            newcomers.zip(kept).for_each(|(newcomer, holder)| *newcomer = holder);
        }
    }
}

fn cancel_moves(map: &ClusterMap) -> Result<ClusterMap, ChangeRefused> {
    map.replica_count().ok_or(ChangeRefused::NoReplicaCount)?;
    let mut next = map.clone();
    // The replicas of nodes that are silent or leaving would be moved again at once.
    let stays = |node: &NodeId| !map.is_silent(*node) && placement::node_ready_to_leave(map) != Some(*node);
    map.nodes.iter().map(|record| record.node).filter(stays).for_each(|node| keep_replicas_on(&mut next, node));
    Ok(next)
}

/// Checks that every shard keeps a responding majority while `node` gives up its replicas, and that the other nodes can
/// hold them.
pub(super) fn check_node_can_be_evacuated(
    map: &ClusterMap,
    node: NodeId,
    health: &ClusterHealth,
) -> Result<(), ChangeRefused> {
    let Some(count) = map.replica_count() else { return Ok(()) };
    let others = map.nodes.iter().map(|record| record.node).filter(|other| *other != node && !map.is_silent(*other));
    check_replica_count(count, others.map(|other| map.zone_of(other)))?;
    health.check_shard_quorums(map, node)
}

fn with_replica_count(map: &ClusterMap, count: u8, health: &ClusterHealth) -> Result<ClusterMap, ChangeRefused> {
    let nodes = || map.nodes.iter().map(|record| record.node).filter(|node| !map.is_silent(*node));
    check_replica_count(count, nodes().map(|node| map.zone_of(node)))?;
    if let Some(other) = map.change_in_progress() {
        return Err(ChangeRefused::Conflict(other));
    }
    if let Some(joining) = nodes().find(|node| map.state_of(*node) == Some(NodeState::Joining)) {
        return Err(ChangeRefused::StillJoining(joining));
    }
    if let Some(down) = nodes().find(|node| !health.answering.contains(node)) {
        return Err(ChangeRefused::NodeDown(down));
    }
    let mut next = map.clone();
    if next.placement.replica_count.replace(count).is_none() {
        give_each_shard_a_plan(&mut next, map)?;
    }
    Ok(next)
}

/// Writes down the placement of `before`, in which every node holds every shard, as a target and a plan for each shard.
fn give_each_shard_a_plan(next: &mut ClusterMap, before: &ClusterMap) -> Result<(), ChangeRefused> {
    if before.plan.pending.iter().any(|shard| *shard != ShardId::META) {
        return Err(ChangeRefused::MembersChanging);
    }
    let generation = before.nodes.iter().map(|record| record.generation).max().unwrap_or(0);
    let plan = ShardPlan::of_members(&before.plan.voters, &before.plan.replicas, generation);
    let table = before.shard_table();
    let placed = |shard| if table.is_live(shard) { (plan.clone(), before.nodes_of(shard)) } else { Default::default() };
    (next.placement.plans, next.placement.targets) = (0..table.issued()).map(ShardId).map(placed).unzip();
    Ok(())
}

fn move_replica(
    map: &ClusterMap,
    shard: ShardId,
    from: NodeId,
    to: NodeId,
    health: &ClusterHealth,
) -> Result<ClusterMap, ChangeRefused> {
    map.replica_count().ok_or(ChangeRefused::NoReplicaCount)?;
    if map.splits().retired.contains(&shard) {
        return Err(ChangeRefused::AlreadySplit(shard));
    }
    let mut next = map.clone();
    let target = next.placement.targets.get_mut(usize::from(shard.0)).ok_or(ChangeRefused::UnknownShard(shard))?;
    change::state_of_member(map, from)?;
    if !target.contains(&from) {
        // If the target already has the new node, the request is a repetition.
        return if target.contains(&to) { Ok(next) } else { Err(ChangeRefused::NoReplicaOnNode { shard, node: from }) };
    }
    change::check_node_can_take_over(map, to, health)?;
    if map.state_of(to) == Some(NodeState::Joining) {
        return Err(ChangeRefused::StillJoining(to));
    }
    let zone = map.zone_of(to);
    let conflicts =
        |other: &NodeId| *other == to || (*other != from && !zone.is_empty() && map.zone_of(*other) == zone);
    if let Some(holder) = target.iter().copied().find(conflicts) {
        return Err(ChangeRefused::ZoneOccupied { shard, node: to, holder });
    }
    health.check_majority(&map.voters_of(shard))?;
    target.iter_mut().filter(|member| **member == from).for_each(|member| *member = to);
    Ok(next)
}

fn balancer_for(map: &ClusterMap, health: &ClusterHealth, load: &ClusterLoad) -> Balancer {
    let candidate = |node| Candidate { node, zone: map.zone_of(node), availability: availability(map, node, health) };
    let candidates: Vec<_> = map.nodes.iter().map(|record| candidate(record.node)).collect();
    let weighted = |(shard, plan): (ShardId, &ShardPlan)| WeightedShard {
        weight: load.weight(shard),
        target: map.placement.target(shard).to_vec(),
        holders: plan.serving_nodes().collect(),
    };
    let table = map.shard_table();
    let live = map.placement.shard_plans().filter(|(shard, _)| table.is_live(*shard));
    Balancer::new(&candidates, live.map(weighted).collect())
}

fn availability(map: &ClusterMap, node: NodeId, health: &ClusterHealth) -> Availability {
    if placement::node_ready_to_leave(map) == Some(node) {
        let successor = map.removal.and_then(|removal| match removal.successor {
            Successor::Node(successor) => Some(successor),
            Successor::Nobody | Successor::Awaited => None,
        });
        return Availability::Evacuated { successor };
    }
    if map.is_silent(node) {
        return Availability::Evacuated { successor: None };
    }
    let is_healthy = health.answering.contains(&node) && !health.full.contains(&node);
    if is_healthy && map.is_in_service(node) { Availability::Open } else { Availability::Frozen }
}
