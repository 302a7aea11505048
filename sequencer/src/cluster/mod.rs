//! Membership changes: the rules that change the [`ClusterMap`], and the steps that carry out its plan.
//!
//! ```text
//!   operator --- change ---+
//!   joiner ----- admission +--> placement --> ClusterMap (meta shard) --> moves (at each shard's leader)
//!   controller - lifecycle +                        ^------------------------ "plan reached" -----'
//! ```
//!
//! | Module | Decides |
//! |---|---|
//! | `change` | Whether a drain, removal, replacement or cancellation is accepted |
//! | `admission` | Whether a node may join, and its number and generation |
//! | `lifecycle` | When a node advances to its next state |
//! | `placement` | The voters, learners and preferred leaders that follow from the nodes' states |
//! | `moves` | The next Raft membership change that brings a shard closer to the plan |
//! | `progress` | How far a change has come |
//!
//! Everything here is a pure function. The tasks that call them are in `shard/host/membership/`, and the reasons are in
//! `docs/decisions/0016-membership-changes.md`.
//!
//! Invariants:
//!
//! - A replica id names one log. A node that has lost its replicas joins again with a higher generation.
//! - A node is removed from the map, and may delete its data, only after every shard has committed a membership
//!   without it.
//! - Every step is derived from the map and a shard's membership alone, so any node can continue after a crash.

pub(crate) mod admission;
pub(crate) mod change;
pub(crate) mod lifecycle;
pub(crate) mod moves;
pub(crate) mod placement;
pub(crate) mod plants;
mod progress;
mod refusal;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use logstore::id::{NodeId, ReplicaId};

pub use crate::row::{ClusterMap, MediaDisposition, NodeRecord, NodeState, RemovedNode};
pub use change::Change;
pub use progress::{ChangeProgress, ChangeStage};
pub use refusal::ChangeRefused;

/// Maximum number of nodes in a cluster. One extra node may join beyond this limit if it replaces an existing node.
pub const NODES_MAX: usize = 9;

/// The health of the cluster's nodes at the time when a membership change is decided.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterHealth {
    /// The nodes that are currently responding.
    pub(crate) answering: BTreeSet<NodeId>,
    /// The nodes whose disk is full.
    pub(crate) full: BTreeSet<NodeId>,
    /// The only Raft voter of the meta shard (which holds the cluster map), or `None` if it does not have exactly one.
    pub(crate) sole_voter: Option<ReplicaId>,
}

impl ClusterHealth {
    /// Fails unless a majority of `voters` are on nodes that respond.
    fn check_majority(&self, voters: &[ReplicaId]) -> Result<(), ChangeRefused> {
        let voters: Vec<NodeId> = voters.iter().map(|voter| voter.node()).collect();
        let silent: Vec<NodeId> = voters.iter().copied().filter(|node| !self.answering.contains(node)).collect();
        if silent.len() * 2 < voters.len() { Ok(()) } else { Err(ChangeRefused::WouldLoseQuorum { voters, silent }) }
    }

    /// Fails unless a majority of every shard's voters is responding, under the replica placement of both `before` and
    /// `after`.
    fn check_quorums(&self, before: &ClusterMap, after: &ClusterMap) -> Result<(), ChangeRefused> {
        let sets = [&before.plan.voters, &before.plan.meta_voters, &after.plan.voters, &after.plan.meta_voters];
        sets.into_iter().try_for_each(|voters| self.check_majority(voters))
    }
}
