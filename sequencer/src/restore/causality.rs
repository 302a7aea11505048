//! Checks that restored shards agree about the messages (effects) that they sent each other, and repairs them if not.
//! Each shard's inbox must match the sending shard's outbox.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::id::ShardId;
use logstore::io::Disk;

use crate::Result;
use crate::restore::bootstrap::Planted;
use crate::shard::ReplayedShard;

pub use crate::store::causality::{OutboxInboxMismatch, check};

/// Repairs the shards on `disk` whose inbox position disagrees with the sending shard's outbox. It resets those
/// positions, so that the cross-shard messages are delivered again. Returns the new last log entry of each changed
/// shard.
///
/// Call this only during a restore, before the journal is created. Cross-shard operations that were half done when the
/// snapshot was taken stay incomplete.
pub fn repair(disk: &Arc<dyn Disk>, mismatches: &[OutboxInboxMismatch]) -> Result<Vec<Planted>> {
    let mut by_target = BTreeMap::<ShardId, Vec<_>>::new();
    for mismatch in mismatches {
        by_target.entry(mismatch.target).or_default().push((mismatch.source, mismatch.expected));
    }
    let repair_one = |(shard, inboxes): (ShardId, Vec<_>)| {
        let mut replica = ReplayedShard::open(disk, shard)?;
        replica.reset_inboxes(&inboxes)?;
        Ok(Planted { shard, sealed: replica.seal()? })
    };
    by_target.into_iter().map(repair_one).collect()
}
