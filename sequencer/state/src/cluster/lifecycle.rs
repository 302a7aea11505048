//! The node state transitions that happen automatically, without an operator.
//!
//! ```text
//!   Joining --> Active --> Draining --> Drained --> Retiring --> removed
//!      |          ^-------- cancel --------'           ^
//!      '--------------------- removal -----------------'
//! ```
//!
//! Each node itself reports that it has caught up or is drained. The controller makes the other transitions. It runs on
//! the leader of the meta shard, which stores the cluster map.
//!
//! Invariants: a voter is retired only after every shard has committed a membership in which it does not vote. A node
//! is removed only after every shard has committed a membership without it.

use logstore::id::{NodeId, ReplicaId};

use super::plants::{InjectedBug, is_planted};
use super::{ClusterMap, NodeState, RemovedNode, placement};
use crate::row::{NodeRemoval, Successor};

/// Returns the cluster map after the next automatic change of node states. `is_down` tells whether a node has stopped
/// answering, and so cannot report that it is drained.
pub fn advance(map: &ClusterMap, is_down: impl Fn(NodeId) -> bool) -> ClusterMap {
    let mut next = map.clone();
    for record in &mut next.nodes {
        if record.state == NodeState::Draining && is_down(record.node) {
            record.state = NodeState::Drained;
        }
    }
    if let Some(removal) = map.removal {
        advance_removal(&mut next, removal);
    }
    placement::recompute_replica_placement(next)
}

/// Returns the updated cluster map after the node of `replica` reports that it has completed the work of the state
/// `finished`. For a joining node this means that it has caught up, and for a draining node that it is drained. A
/// report changes nothing if it is about an earlier state, or comes from replicas that the node has since replaced (an
/// earlier generation).
pub fn report(map: &ClusterMap, replica: ReplicaId, finished: NodeState) -> ClusterMap {
    let mut next = map.clone();
    if let Some(record) = next.node_mut(replica.node()).filter(|record| record.replica() == replica) {
        record.state = match (record.state, finished) {
            (NodeState::Joining, NodeState::Joining) => NodeState::Active,
            (NodeState::Draining, NodeState::Draining) => NodeState::Drained,
            (state, _) => state,
        };
    }
    placement::recompute_replica_placement(next)
}

/// Returns the cluster map as it is after the node that holds `replica` has reported `address` as its new address.
pub fn change_address(map: &ClusterMap, replica: ReplicaId, address: &str) -> ClusterMap {
    let mut next = map.clone();
    if let Some(record) = next.node_mut(replica.node()).filter(|record| record.replica() == replica) {
        (record.address, record.has_moved) = (address.to_owned(), true);
    }
    next
}

/// Returns the cluster map as it is after the node that holds `replica` has reported its zone, which may be empty.
pub fn change_zone(map: &ClusterMap, replica: ReplicaId, zone: &str) -> ClusterMap {
    let (mut next, node) = (map.clone(), replica.node());
    if map.node(node).is_some_and(|record| record.replica() == replica) {
        next.placement.zones.retain(|(other, _)| *other != node);
        next.placement.zones.extend((!zone.is_empty()).then(|| (node, zone.to_owned())));
        next.placement.zones.sort();
    }
    placement::recompute_replica_placement(next)
}

/// Advances the removal of a node. Every write of the cluster map also stores the replica placement plan derived from
/// it. So once a node is leaving, the current plan excludes it from the voters. Once it is retiring, the plan also
/// excludes it from the replicas.
fn advance_removal(map: &mut ClusterMap, removal: NodeRemoval) {
    let node = removal.node;
    let is_leaving = placement::node_ready_to_leave(map) == Some(node);
    let has_new_disk = removal.successor == Successor::Node(node);
    let has_moves_left =
        if is_leaving { map.placement.depends_on(node) } else { map.placement.awaits_replica_on(node) };
    let is_reached =
        (map.plan.is_applied_to_all_shards() && !has_moves_left) || is_planted(InjectedBug::DeleteBeforeRemovalCommits);
    match map.state_of(node) {
        Some(NodeState::Joining) if is_leaving => map.set_state(node, NodeState::Retiring),
        Some(NodeState::Active) if is_leaving => map.set_state(node, NodeState::Draining),
        Some(NodeState::Active) if has_new_disk && is_reached => map.removal = None,
        Some(NodeState::Drained) if is_leaving && is_reached => map.set_state(node, NodeState::Retiring),
        Some(NodeState::Retiring) if is_reached => finish_removal(map, removal),
        _ => {}
    }
}

fn finish_removal(map: &mut ClusterMap, NodeRemoval { node, media, .. }: NodeRemoval) {
    map.nodes.retain(|record| record.node != node);
    map.removed.push(RemovedNode { node, media });
    map.removed.sort_by_key(|removed| removed.node);
    map.removal = None;
    map.placement.zones.retain(|(other, _)| *other != node);
    map.placement.silent.retain(|other| *other != node);
    map.placement.plans.iter_mut().for_each(|plan| plan.forget_retired(|id| id.node() == node));
}
