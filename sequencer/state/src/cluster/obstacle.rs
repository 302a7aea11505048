//! Says what keeps a change from finishing, and which command ends the wait. Each text completes the sentence
//! "waiting for ...".
//!
//! Invariant: a change without an obstacle finishes by itself, if the nodes' health stays as it is.
//!
//! These functions may run the balancer, so do not call them on an async worker.

use logstore::id::{NodeId, ReplicaId, ShardId};

use super::targets::{self, PlacementChange};
use super::{
    ChangeStage, ClusterHealth, ClusterLoad, ClusterMap, NodeState, PlannedSplit, SplitStage, growth, placement,
};
use crate::row::Successor;

/// The obstacle to the drain, removal, replacement or join of `node`.
pub fn of_node(map: &ClusterMap, node: NodeId, health: &ClusterHealth) -> Option<String> {
    let stage = map.progress(node).filter(|progress| !progress.is_done())?.stage;
    if let Some(obstacle) = no_majority(map, ShardId::META, health) {
        // Not even a cancellation could be recorded.
        return Some(obstacle);
    }
    let obstacle = match stage {
        ChangeStage::AwaitingReplacement => Some(match map.zone_of(node) {
            "" => "a replacement: start one with `skein server --join`".to_owned(),
            zone => format!("a replacement: start one in zone {zone} with `skein server --join`"),
        }),
        ChangeStage::CatchingUp(copying) => unfit_node(copying, health),
        ChangeStage::Draining => no_other_leader(map, node, health),
        _ => None,
    };
    let is_subject = map.change_in_progress().is_some_and(|change| change.node() == node);
    let is_only_draining = is_subject && map.removal.is_none();
    let of_replicas = || nowhere_to_go(map, node, health).or_else(|| stuck_shard(map, health));
    let obstacle = if is_only_draining { obstacle } else { obstacle.or_else(of_replicas) }?;
    Some(match map.state_of(node)? {
        NodeState::Retiring => obstacle,
        _ if is_subject => format!("{obstacle}; or end the change with `skein cluster cancel {node}`"),
        NodeState::Joining => format!("{obstacle}; or end the join with `skein cluster remove {node}`"),
        _ => obstacle,
    })
}

/// The obstacle to the moves of replicas that are planned.
pub fn of_moves(map: &ClusterMap, health: &ClusterHealth) -> Option<String> {
    if let Some(removal) = map.removal {
        return of_node(map, removal.node, health);
    }
    if map.splits().rebalance_after
        && map.splits().waiting.is_empty()
        && let Some(absent) = growth::absent_node(map, health).and_then(|node| unfit_node(node, health))
    {
        return Some(format!("{absent}; or go on without it with `skein cluster rebalance`"));
    }
    map.moving_shards().next()?;
    no_majority(map, ShardId::META, health).or_else(|| {
        Some(format!("{}; or take the moves back with `skein cluster rebalance --cancel`", stuck_shard(map, health)?))
    })
}

/// The obstacle to the first split in the queue.
pub(super) fn of_split(map: &ClusterMap, split: &PlannedSplit, health: &ClusterHealth) -> Option<String> {
    if let Some(obstacle) = no_majority(map, ShardId::META, health) {
        return Some(obstacle);
    }
    let (parent, table) = (split.parent, map.shard_table());
    let nodes = map.placement.target(parent).iter().copied().chain(split.prepared.iter().map(|replica| replica.node()));
    let unfit_holder = nodes.filter(|node| !map.is_removed(*node)).find_map(|node| unfit_node(node, health));
    // The parent must deliver its effects before it retires, and every shard must learn of the split afterwards.
    let shard_down = || table.live().find_map(|shard| no_majority(map, shard, health));
    match split.stage {
        SplitStage::Cancelling => no_majority(map, parent, health),
        SplitStage::Finishing => unfit_holder.or_else(shard_down),
        SplitStage::Copying | SplitStage::Retiring => {
            let obstacle = unfit_holder.or_else(shard_down)?;
            Some(format!("{obstacle}; or end the split with `skein cluster split {parent} --cancel`"))
        }
    }
}

fn unfit_node(node: NodeId, health: &ClusterHealth) -> Option<String> {
    if !health.answering.contains(&node) {
        return Some(format!("node {node}, which does not answer: start it"));
    }
    let remedy = "free the disk space or file descriptors that `skein cluster status` says it lacks";
    health.full.contains(&node).then(|| format!("node {node}, which cannot write: {remedy}"))
}

/// Finds a shard that only the draining `node` can lead.
fn no_other_leader(map: &ClusterMap, node: NodeId, health: &ClusterHealth) -> Option<String> {
    let why_not = |other: NodeId| unfit_node(other, health).or_else(|| out_of_service(map, other));
    let of_shard = |shard: ShardId| {
        let others = map.voters_of(shard).into_iter().map(|voter| voter.node()).filter(|other| *other != node);
        others.map(why_not).collect::<Option<Vec<_>>>()?.into_iter().next()
    };
    // A node that is down leads nothing.
    health.answering.contains(&node).then(|| map.shards_on(node).into_iter().find_map(of_shard))?
}

fn out_of_service(map: &ClusterMap, node: NodeId) -> Option<String> {
    let is_drained = map.state_of(node)?.is_out_of_service();
    is_drained
        .then(|| format!("node {node}, which is drained: return it to service with `skein cluster cancel {node}`"))
}

/// Finds a replica of the leaving `node` that no other node can take.
fn nowhere_to_go(map: &ClusterMap, node: NodeId, health: &ClusterHealth) -> Option<String> {
    let stays = |map: &ClusterMap| map.placement.targets.iter().position(|target| target.contains(&node));
    stays(map).filter(|_| placement::node_ready_to_leave(map) == Some(node))?;
    let shard = stays(&targets::decide(map, PlacementChange::Repair, health, &ClusterLoad::default()).ok()?)?;
    let (zone, holders) = (map.zone_of(node), &map.placement.targets[shard]);
    let mut neighbors = map
        .nodes
        .iter()
        .map(|record| record.node)
        .filter(|other| map.zone_of(*other) == zone && !holders.contains(other));
    let remedy = match neighbors.find_map(|other| unfit_node(other, health).or_else(|| out_of_service(map, other))) {
        Some(neighbor) => format!(", such as {neighbor}"),
        None => ": start one with `skein server --join`".to_owned(),
    };
    let place = if zone.is_empty() { String::new() } else { format!(" in zone {zone}") };
    Some(format!("a node{place} that can take over shard {shard}{remedy}"))
}

/// Finds a shard whose members cannot change, because it lacks a majority or one of its new nodes.
fn stuck_shard(map: &ClusterMap, health: &ClusterHealth) -> Option<String> {
    map.moving_shards().chain(map.plan.pending.iter().copied()).find_map(|shard| {
        let voters = map.voters_of(shard);
        let newcomers = match map.placement.plan(shard) {
            Some(plan) => plan.nodes_to_add(map.placement.target(shard)),
            // The map does not say which voters are new, but the founders are not.
            None => voters.iter().filter(|voter| voter.generation() > 0).map(|voter| voter.node()).collect(),
        };
        no_majority(map, shard, health)
            .or_else(|| newcomers.into_iter().find_map(|node| unfit_node(node, health)))
            .or_else(|| no_former_majority(map, shard, health))
    })
}

fn no_majority(map: &ClusterMap, shard: ShardId, health: &ClusterHealth) -> Option<String> {
    let voters = map.voters_of(shard);
    // The Raft group may be a step ahead of the map, and have made a voter of any of its members.
    let members = if map.placement.plan(shard).is_some() { map.replicas_of(shard) } else { voters.clone() };
    too_many_down(shard, members, voters.len(), health)
}

/// A Raft group that has yet to follow the plan also needs a majority of the voters that it had before. The map does not
/// list those, so they are inferred from the change.
fn no_former_majority(map: &ClusterMap, shard: ShardId, health: &ClusterHealth) -> Option<String> {
    let mut members = map.placement.plan(shard).is_none().then(|| map.voters_of(shard))?;
    let planned = members.len();
    let leaving = map
        .removal
        .and_then(|removal| Some((map.node(removal.node)?.replica(), removal.successor)))
        .filter(|(replica, _)| !members.contains(replica));
    let former = match leaving {
        Some((_, Successor::Nobody)) if shard != ShardId::META || planned < placement::META_VOTERS_MAX => planned + 1,
        None if map.removal.is_none() && members.iter().any(|voter| voter.generation() > 0) => planned - 1,
        _ => planned,
    };
    members.extend(leaving.map(|(replica, _)| replica));
    too_many_down(shard, members, former, health)
}

/// Names one of the `members` that are down, if they are at least half as many as the shard has `voters`.
fn too_many_down(shard: ShardId, members: Vec<ReplicaId>, voters: usize, health: &ClusterHealth) -> Option<String> {
    let down: Vec<_> = members.into_iter().filter(|replica| !health.answering.contains(&replica.node())).collect();
    let lacking = unfit_node(down.first().filter(|_| 2 * down.len() >= voters)?.node(), health)?;
    let shard = if shard == ShardId::META { "the meta shard".to_owned() } else { format!("shard {shard}") };
    Some(format!("a majority of the voters of {shard}, such as {lacking}"))
}
