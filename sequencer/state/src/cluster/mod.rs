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
//! | `progress` | How far a change has come |
//! | `lookup` | Where a shard's replicas are |
//!
//! In a cluster with a *replica count*, each shard lives on only that many nodes:
//!
//! ```text
//!   map, load --> targets (balancer) --> schedule --> shard_plan --> moves (at the shard's leader)
//! ```
//!
//! | Module | Decides |
//! |---|---|
//! | `founding`, `refounding` | The placement of a new cluster, and of a recovered one |
//! | `targets`, `balancer`, `load` | The nodes that should hold and lead each shard |
//! | `schedule` | Which moves run now, and which nodes are silent |
//! | `shard_plan` | The roles of a shard's replicas at each step of a move |
//! | `split` | Which shards are split, and the stage of each split |
//! | `report` | What each node holds, and what has yet to move |
//! | `obstacle`, `redundancy` | What a change waits for, and what the cluster has lost or would lose |
//! | `growth`, `split_progress` | How many shards the nodes need, and how far the splits have come |
//!
//! Everything here is a pure function. The tasks that call them and make the moves are in `sequencer`, under
//! `node/host/membership/`. The reasons are in
//! `docs/decisions/0016-membership-changes.md` and `docs/decisions/0017-placement.md`.
//!
//! Invariants:
//!
//! - A replica id names one log. A node that has lost its replicas joins again with a higher generation.
//! - A node is removed from the map, and may delete its data, only after every shard has committed a membership
//!   without it.
//! - Every step is derived from the map and a shard's membership alone, so any node can continue after a crash.

#[doc(hidden)]
pub mod admission;
mod balancer;
#[doc(hidden)]
pub mod change;
mod founding;
#[doc(hidden)]
pub mod growth;
#[doc(hidden)]
pub mod join;
#[doc(hidden)]
pub mod lifecycle;
mod load;
mod lookup;
#[doc(hidden)]
pub mod obstacle;
#[doc(hidden)]
pub mod placement;
#[doc(hidden)]
pub mod plants;
mod progress;
#[doc(hidden)]
pub mod redundancy;
mod refounding;
mod refusal;
mod report;
#[doc(hidden)]
pub mod schedule;
mod shard_plan;
#[doc(hidden)]
pub mod split;
mod split_progress;
#[doc(hidden)]
pub mod targets;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use logstore::id::{NodeId, ReplicaId};

pub use crate::row::{
    ClusterMap, MapUpdate, MediaDisposition, NodeRecord, NodeState, PlanUpdate, RemovedNode, ReplicaRole,
};
#[doc(hidden)]
pub use crate::row::{PlannedSplit, SplitQueue, SplitStage};
pub use change::Change;
pub use founding::{FoundingPlacement, REPLICA_COUNTS, ZONE_BYTES_MAX};
#[doc(hidden)]
pub use load::{ClusterLoad, ReplicaLoad};
pub use progress::{ChangeProgress, ChangeStage};
pub use refusal::ChangeRefused;
pub use report::{NodeShare, PlacementProgress};
#[doc(hidden)]
pub use split_progress::{SplitProgress, SplitReport};

/// Maximum number of nodes in a cluster in which every node holds every shard. One extra node may join beyond this limit
/// if it replaces an existing node.
pub const NODES_MAX: usize = 9;
/// Like [`NODES_MAX`], for a cluster with a replica count. Every node exchanges its status with every other node.
pub const PLACED_NODES_MAX: usize = 256;
/// The default for how long a node may be down before its replicas are rebuilt on other nodes. It outlasts a reboot.
pub const REBUILD_AFTER: Duration = Duration::from_secs(10 * 60);

/// The health of the cluster's nodes at the time when a membership change is decided.
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
pub struct ClusterHealth {
    /// The nodes that are currently responding.
    pub answering: BTreeSet<NodeId>,
    /// The nodes whose disk is full.
    pub full: BTreeSet<NodeId>,
    /// The only Raft voter of the meta shard (which holds the cluster map), or `None` if it does not have exactly one.
    pub sole_voter: Option<ReplicaId>,
}

impl ClusterHealth {
    /// Fails unless a majority of `voters` are on nodes that respond.
    fn check_majority(&self, voters: &[ReplicaId]) -> Result<(), ChangeRefused> {
        let voters: Vec<NodeId> = voters.iter().map(|voter| voter.node()).collect();
        let silent: Vec<NodeId> = voters.iter().copied().filter(|node| !self.answering.contains(node)).collect();
        if silent.len() * 2 < voters.len() { Ok(()) } else { Err(ChangeRefused::WouldLoseQuorum { voters, silent }) }
    }

    /// Fails unless a majority of the voters is responding in each shard that `node` serves.
    fn check_shard_quorums(&self, map: &ClusterMap, node: NodeId) -> Result<(), ChangeRefused> {
        map.shards_on(node).into_iter().try_for_each(|shard| self.check_majority(&map.voters_of(shard)))
    }

    /// Fails unless a majority of every shard's voters is responding, under the replica placement of both `before` and
    /// `after`. With a replica count, checks only the meta shard.
    fn check_quorums(&self, before: &ClusterMap, after: &ClusterMap) -> Result<(), ChangeRefused> {
        for map in [before, after] {
            if map.replica_count().is_none() {
                self.check_majority(&map.plan.voters)?;
            }
            self.check_majority(&map.plan.meta_voters)?;
        }
        Ok(())
    }
}
