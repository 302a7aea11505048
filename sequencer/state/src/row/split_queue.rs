//! The part of the cluster map that lists splits. It exists from format level 9 on. The rules that change it are in
//! [`crate::cluster`].
//!
//! Invariants: shards retire in the order of the queue, which therefore determines the ids of their children. Only the
//! first split can be beyond the stage `Copying`. A split's number is never used twice.

use logstore::id::{ReplicaId, ShardId};

use super::ShardTable;
use crate::codec::{ListItem, layout, layouts};

/// The past and the planned splits of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SplitQueue {
    /// The retired shards, in the order in which they were split.
    pub retired: Vec<ShardId>,
    /// The splits that have not ended. One may name a child of an earlier one.
    pub waiting: Vec<PlannedSplit>,
    /// The highest number that a split has had.
    pub last_number: u64,
    /// Whether the cluster rebalances once no split waits.
    pub rebalance_after: bool,
}

/// One attempt to split a shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PlannedSplit {
    /// Identifies the attempt in the parent's log.
    pub number: u64,
    /// The shard to split.
    pub parent: ShardId,
    /// How far the attempt has come.
    pub stage: SplitStage,
    /// The parent's replicas that have copied its segments. From `Retiring` on, these are exactly its voters.
    pub prepared: Vec<ReplicaId>,
}

/// The stage of a split.
///
/// ```text
///   Copying <--> Retiring --------------> Finishing --> ended
///      |            '--> Cancelling ----------^
///      '--> cancelled <------'
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SplitStage {
    /// The parent serves and may move. Each of its nodes copies it once that node's earlier splits have ended.
    Copying,
    /// The parent's leader may propose `Retire`. The parent neither moves nor compacts.
    Retiring,
    /// An operator has cancelled the split, but `Retire` may be in the parent's log.
    Cancelling,
    /// The parent is retired. It stays until all shards have the new table, and its children have all their replicas.
    Finishing,
}

layout!(SplitQueue { retired, waiting, last_number, rebalance_after });
layout!(PlannedSplit { number, parent, stage, prepared });

layouts! {
    SplitStage, unknown "a known stage of a split";
    since NINTH {
        1 => SplitStage::Copying;
        2 => SplitStage::Retiring;
        3 => SplitStage::Cancelling;
        4 => SplitStage::Finishing;
    }
}

impl ListItem for PlannedSplit {
    const LEN_MIN: usize = 8 + 2 + 1 + 4;
}

impl SplitQueue {
    /// The table once the first `count` waiting splits have ended.
    pub(crate) fn table_after(&self, founders: u16, count: usize) -> Option<ShardTable> {
        let coming = self.waiting.iter().take(count).filter(|split| split.stage != SplitStage::Finishing);
        let parents: Vec<_> = self.retired.iter().copied().chain(coming.map(|split| split.parent)).collect();
        ShardTable::from_splits(founders, &parents)
    }

    /// Whether a cluster that began with `founders` shards can make these splits.
    pub(crate) fn is_possible(&self, founders: u16) -> bool {
        self.table_after(founders, self.waiting.len()).is_some()
    }

    /// The split whose parent may have retired without the map knowing it.
    pub(crate) fn undecided(&self) -> Option<&PlannedSplit> {
        self.waiting.first().filter(|split| matches!(split.stage, SplitStage::Retiring | SplitStage::Cancelling))
    }
}
