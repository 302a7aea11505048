//! Manual compaction for operators: lists the segment merges and rewrites that are due on a shard, and runs them on
//! demand.

use logstore::id::{SegmentOrdinal, ShardId};
use logstore::segment::Level;

use crate::Result;
use crate::shard::{Shard, sealing};

/// A merge or rewrite that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactPlan {
    /// The shard.
    pub shard: ShardId,
    /// The number of the first `Seal` command (a flush of the journal to a segment) whose data is in the input
    /// segments.
    pub first: SegmentOrdinal,
    /// The input segments hold the data up to the `Seal` command (a flush of the journal to a segment) with this
    /// number.
    pub last: SegmentOrdinal,
    /// The number of input segments. 1 means that a single segment is rewritten instead of merged.
    pub inputs: usize,
    /// The total size of the input segment files, in bytes.
    pub bytes: u64,
    /// The compaction level of the output segment.
    pub level: Level,
    /// The compaction drops data that had been trimmed, recalled or erased by the time of the `Seal` command with this
    /// number. With 0, it drops nothing.
    pub drops: SegmentOrdinal,
    /// Whether this compaction plan is already recorded in the Raft log.
    pub asked: bool,
}

impl Shard {
    /// Returns the compactions that are due now, plus those needed to drop all removed data immediately. Reads files.
    pub async fn compact_plans(&self) -> Result<Vec<CompactPlan>> {
        sealing::compact_plans(self).await
    }

    /// Writes the shard's remaining journal entries to a segment, so that the latest removals are included, and then
    /// calls [`Shard::compact`]. Does nothing while an operator-requested compaction is in progress.
    pub async fn seal_and_compact(&self) -> Result<()> {
        if !self.core.sealing().is_compacting() {
            self.seal().await?;
            self.compact();
        }
        Ok(())
    }

    /// Starts compaction now, instead of when it is due, to drop all removed data from the segment files. Removals that
    /// are recorded only in the journal, and not yet in a segment file, are not included.
    pub fn compact(&self) {
        self.core.sealing().request_manual_compaction();
    }

    /// A human-readable description of what this shard's erasures are waiting for.
    pub fn erasing_waits_for(&self) -> &'static str {
        self.core.sealing().erasure().stage()
    }
}
