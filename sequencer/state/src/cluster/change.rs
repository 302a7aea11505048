//! The cluster membership changes that an operator can request, and the rules that accept or refuse them.
//!
//! Invariants: one change is in progress at a time. Repeating an accepted change leaves the map as it is, unless the
//! repetition gives up the media files.

use std::fmt;

use logstore::id::NodeId;

use super::{ChangeRefused, ClusterHealth, ClusterMap, MediaDisposition, NodeState, placement, targets};
use crate::row::{NodeRemoval, Successor};

/// A change to the cluster's nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// Moves a node's leaderships and clients to other nodes. The node keeps its replicas and its vote.
    Drain {
        /// The node.
        node: NodeId,
    },
    /// Drains a node, and then permanently removes it from the cluster.
    Remove {
        /// The node.
        node: NodeId,
        /// What happens to the node's media files.
        media: MediaDisposition,
    },
    /// Removes a node once its replacement has caught up. If the replacement is the same node, rejoining with an empty
    /// disk, it keeps its node id.
    Replace {
        /// The node.
        node: NodeId,
        /// The node that replaces the old one. `None` selects the next node that joins the cluster.
        with: Option<NodeId>,
        /// What becomes of the node's media files.
        media: MediaDisposition,
    },
    /// Returns a node to service, and ends its drain, removal or replacement.
    Cancel {
        /// The node.
        node: NodeId,
    },
}

impl Change {
    /// The node that the change is about.
    pub fn node(&self) -> NodeId {
        match *self {
            Change::Drain { node } | Change::Cancel { node } => node,
            Change::Remove { node, .. } | Change::Replace { node, .. } => node,
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Drain { node } => write!(f, "the drain of node {node}"),
            Change::Remove { node, .. } => write!(f, "the removal of node {node}"),
            Change::Replace { node, .. } => write!(f, "the replacement of node {node}"),
            Change::Cancel { node } => write!(f, "the return to service of node {node}"),
        }
    }
}

impl ClusterMap {
    /// Returns the drain, removal or replacement of a node that is in progress, if any.
    pub fn change_in_progress(&self) -> Option<Change> {
        let draining = self.nodes.iter().find(|record| record.state == NodeState::Draining);
        self.removal.map(NodeRemoval::as_change).or(draining.map(|record| Change::Drain { node: record.node }))
    }
}

impl NodeRemoval {
    fn as_change(self) -> Change {
        let NodeRemoval { node, successor, media } = self;
        match successor {
            Successor::Nobody => Change::Remove { node, media },
            Successor::Awaited => Change::Replace { node, with: None, media },
            Successor::Node(with) => Change::Replace { node, with: Some(with), media },
        }
    }
}

/// Validates the membership change `change`, and returns the cluster map that results from accepting it.
pub fn decide(map: &ClusterMap, change: Change, health: &ClusterHealth) -> Result<ClusterMap, ChangeRefused> {
    if matches!(change, Change::Remove { .. } | Change::Replace { .. }) && map.is_removed(change.node()) {
        return Ok(map.clone());
    }
    let state = state_of_member(map, change.node())?;
    let next = match change {
        Change::Drain { node } => drain_node(map, node, state, health),
        Change::Remove { node, media } => {
            apply_node_removal(map, NodeRemoval { node, successor: Successor::Nobody, media }, health)
        }
        Change::Replace { node, with, media } => {
            let successor = with.filter(|with| *with != node).map_or(Successor::Awaited, Successor::Node);
            apply_node_removal(map, NodeRemoval { node, successor, media }, health)
        }
        Change::Cancel { node } => cancel_node_change(map, node, state),
    };
    next.map(|next| placement::replan_with_sole_voter(next, health.sole_voter))
}

fn drain_node(
    map: &ClusterMap,
    node: NodeId,
    state: NodeState,
    health: &ClusterHealth,
) -> Result<ClusterMap, ChangeRefused> {
    let mut next = map.clone();
    if state.is_out_of_service() {
        return Ok(next);
    }
    if state == NodeState::Joining {
        return Err(ChangeRefused::StillJoining(node));
    }
    if let Some(other) = map.change_in_progress() {
        return Err(ChangeRefused::Conflict(other));
    }
    next.set_state(node, NodeState::Draining);
    check_another_voter_can_lead(&next, node, health)?;
    if map.replica_count() == Some(1) && map.is_voter(node) {
        return Err(ChangeRefused::NoOtherLeader(node));
    }
    Ok(next)
}

fn apply_node_removal(
    map: &ClusterMap,
    removal: NodeRemoval,
    health: &ClusterHealth,
) -> Result<ClusterMap, ChangeRefused> {
    let node = removal.node;
    if let Some(running) = map.removal.filter(|running| is_same_removal_request(removal, *running)) {
        let media = if removal.media == MediaDisposition::GivenUp { removal.media } else { running.media };
        return Ok(ClusterMap { removal: Some(NodeRemoval { media, ..running }), ..map.clone() });
    }
    if let Some(other) = map.change_in_progress().filter(|other| *other != Change::Drain { node }) {
        return Err(ChangeRefused::Conflict(other));
    }
    let next = ClusterMap { removal: Some(removal), ..map.clone() };
    let mut outcome = next.clone();
    if let Successor::Node(with) = removal.successor {
        check_node_can_take_over(map, with, health)?;
        outcome.set_state(with, NodeState::Active);
    }
    if removal.successor == Successor::Awaited {
        health.check_quorums(map, map)?;
        health.check_shard_quorums(map, node)?;
    } else {
        targets::check_node_can_be_evacuated(map, node, health)?;
        check_node_can_leave_safely(map, &placement::recompute_replica_placement(outcome), node, health)?;
    }
    Ok(next)
}

/// Whether `requested` asks for the removal that is already running.
fn is_same_removal_request(requested: NodeRemoval, running: NodeRemoval) -> bool {
    let has_got_successor = requested.successor == Successor::Awaited && running.successor != Successor::Nobody;
    requested.node == running.node && (requested.successor == running.successor || has_got_successor)
}

fn cancel_node_change(map: &ClusterMap, node: NodeId, state: NodeState) -> Result<ClusterMap, ChangeRefused> {
    if state == NodeState::Retiring {
        return Err(ChangeRefused::TooLateToCancel(node));
    }
    let mut next = ClusterMap { removal: map.removal.filter(|removal| removal.node != node), ..map.clone() };
    if state.is_out_of_service() {
        next.set_state(node, NodeState::Active);
    }
    if next.removal != map.removal {
        targets::keep_replicas_on(&mut next, node);
    }
    if next == *map { Err(ChangeRefused::NothingToCancel(node)) } else { Ok(next) }
}

/// Checks that the shards can safely move from the replica placement in `before` to that in `after`, in which the
/// departing node `leaver` does not vote.
fn check_node_can_leave_safely(
    before: &ClusterMap,
    after: &ClusterMap,
    leaver: NodeId,
    health: &ClusterHealth,
) -> Result<(), ChangeRefused> {
    if after.plan.voters.is_empty() {
        return Err(ChangeRefused::LastNode(leaver));
    }
    health.check_quorums(before, after)?;
    check_another_voter_can_lead(after, leaver, health)
}

fn check_another_voter_can_lead(map: &ClusterMap, node: NodeId, health: &ClusterHealth) -> Result<(), ChangeRefused> {
    let can_lead = |voter: NodeId| voter != node && check_node_can_take_over(map, voter, health).is_ok();
    let has_leader = map.plan.voters.iter().any(|voter| can_lead(voter.node()));
    if has_leader { Ok(()) } else { Err(ChangeRefused::NoOtherLeader(node)) }
}

/// Checks that `node` can take over work or data from another node.
pub(super) fn check_node_can_take_over(
    map: &ClusterMap,
    node: NodeId,
    health: &ClusterHealth,
) -> Result<(), ChangeRefused> {
    match state_of_member(map, node)? {
        state if state.is_out_of_service() => Err(ChangeRefused::TargetOutOfService { node, state }),
        _ if health.full.contains(&node) => Err(ChangeRefused::TargetFull(node)),
        _ if !health.answering.contains(&node) => Err(ChangeRefused::TargetSilent(node)),
        _ => Ok(()),
    }
}

pub(super) fn state_of_member(map: &ClusterMap, node: NodeId) -> Result<NodeState, ChangeRefused> {
    let absent = if map.is_removed(node) { ChangeRefused::Removed(node) } else { ChangeRefused::UnknownNode(node) };
    map.state_of(node).ok_or(absent)
}
