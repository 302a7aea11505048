//! The progress of a membership change, derived from the cluster map.

use std::fmt;

use logstore::id::NodeId;

use super::{ClusterMap, NodeState, placement};
use crate::row::{NodeRemoval, Successor};

/// The progress of one node's membership change, such as a drain, removal or replacement.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangeProgress {
    /// The node.
    pub node: NodeId,
    /// The current stage.
    pub stage: ChangeStage,
    /// The number of shards whose replicas match the current placement plan.
    pub shards_done: u32,
    /// The number of shards, including the meta shard (which stores the cluster map).
    pub shards: u32,
    /// The nodes that are voters in the cluster map's current plan.
    pub voters: Vec<NodeId>,
    /// The version of the cluster map that this progress report is based on.
    pub map_version: u64,
    /// The obstacle that holds up the change, and the command that ends the wait.
    #[doc(hidden)]
    pub obstacle: Option<String>,
    /// The redundancy that the change costs. Set when it is accepted.
    #[doc(hidden)]
    pub warning: Option<String>,
}

/// A stage of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChangeStage {
    /// The node is being replaced, and no replacement has joined yet.
    AwaitingReplacement,
    /// The node with this id is copying the shards' data from the other nodes.
    CatchingUp(NodeId),
    /// The shards are changing their voters or learners.
    ChangingMembers,
    /// The node is handing over the shards that it leads, and moving its clients to other nodes.
    Draining,
    /// The node's replicas are being removed from their shards' Raft groups.
    Retiring,
    /// The node is in service, and is not joining, draining or being removed.
    Active,
    /// The node is drained: it leads no shards and serves no clients.
    Drained,
    /// The node has left the cluster.
    Removed,
}

impl ChangeProgress {
    /// Whether the change is complete.
    pub fn is_done(&self) -> bool {
        matches!(self.stage, ChangeStage::Active | ChangeStage::Drained | ChangeStage::Removed)
    }
}

impl fmt::Display for ChangeStage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ChangeStage::AwaitingReplacement => f.write_str("waiting for the replacement to join"),
            ChangeStage::CatchingUp(node) => write!(f, "copying the shards to node {node}"),
            ChangeStage::ChangingMembers => f.write_str("changing the members of the shards' Raft groups"),
            ChangeStage::Draining => f.write_str("moving leaderships and clients away"),
            ChangeStage::Retiring => f.write_str("retiring the replicas"),
            ChangeStage::Active => f.write_str("in service"),
            ChangeStage::Drained => f.write_str("drained"),
            ChangeStage::Removed => f.write_str("removed"),
        }
    }
}

impl ClusterMap {
    /// The progress of the latest change of `node`. `None` if the cluster never had that node.
    pub fn progress(&self, node: NodeId) -> Option<ChangeProgress> {
        let stage = if self.is_removed(node) { ChangeStage::Removed } else { self.stage(node, self.state_of(node)?) };
        let shards = u32::from(self.shard_count()) + 1;
        let shards_done = shards.saturating_sub(self.moves_in_progress() as u32);
        let mut voters: Vec<NodeId> = self.plan.voters.iter().map(|voter| voter.node()).collect();
        voters.sort_unstable();
        Some(ChangeProgress {
            node,
            stage,
            shards_done,
            shards,
            voters,
            map_version: self.version,
            obstacle: None,
            warning: None,
        })
    }

    fn stage(&self, node: NodeId, state: NodeState) -> ChangeStage {
        match (self.removal.filter(|removal| removal.node == node), state) {
            (Some(removal), _) => self.stage_of_removal(removal, state),
            (None, NodeState::Joining) => ChangeStage::CatchingUp(node),
            (None, NodeState::Active) if self.placement.awaits_replica_on(node) => ChangeStage::CatchingUp(node),
            (None, NodeState::Active) if self.plan.is_applied_to_all_shards() => ChangeStage::Active,
            (None, NodeState::Active) => ChangeStage::ChangingMembers,
            (None, NodeState::Draining) => ChangeStage::Draining,
            (None, NodeState::Drained) => ChangeStage::Drained,
            (None, NodeState::Retiring) => ChangeStage::Retiring,
        }
    }

    fn stage_of_removal(&self, removal: NodeRemoval, state: NodeState) -> ChangeStage {
        let is_leaving = placement::node_ready_to_leave(self).is_some();
        match (removal.successor, state) {
            (_, NodeState::Active | NodeState::Draining) if is_leaving => ChangeStage::Draining,
            (_, NodeState::Joining | NodeState::Retiring) if is_leaving => ChangeStage::Retiring,
            (Successor::Awaited, _) => ChangeStage::AwaitingReplacement,
            (Successor::Node(with), _) if self.state_of(with) == Some(NodeState::Joining) => {
                ChangeStage::CatchingUp(with)
            }
            _ => ChangeStage::ChangingMembers,
        }
    }
}
