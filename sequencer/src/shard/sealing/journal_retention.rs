//! Journal retention: keeps entries in the journal after they were written to segment files. This node no longer needs
//! them, but lagging replicas and future backups may.
//!
//! Invariants:
//!
//! - After a `Seal` command has moved a log entry to a segment, the entry stays in the journal at least until the next
//!   `Seal`. So a reader of recent entries can resume from the second-to-last `Seal`.
//! - Older entries are retained only while the journal is within its limit on the number of files. Entries in excess
//!   files are purged within a second, so that the journal need not copy them to newer files and they do not hold back
//!   another shard. A replica that still lacks them then catches up from segments.
//! - No extra journal entries are retained while an erasure is in progress on any shard.

use logstore::id::LogIndex;

use crate::shard::Shard;

/// Purges the journal entries that this node no longer needs, except those retained for lagging replicas and backups.
pub(crate) async fn purge(shard: &Shard) {
    let unneeded = shard.core.sealing().purgeable_upto();
    let purged = shard.journal.shard_log(shard.id()).purged.map_or(LogIndex(0), |id| id.index);
    let Some(group) = shard.group.as_ref().filter(|_| unneeded > purged) else { return };
    let upto = match retention_start_index(shard) {
        Some(kept) if kept < unneeded => last_index_in_old_files(shard).max(kept).min(unneeded),
        _ => unneeded,
    };
    if upto <= purged {
        return;
    }
    if let Err(error) = group.purge(upto).await {
        tracing::warn!(
            shard = shard.id().0,
            %error,
            "cannot purge journal entries that are already in segments; will retry after the next segment is written"
        );
    }
}

/// Purges the journal again if it is retaining entries for lagging replicas or backups. This is needed between segment
/// writes too, because other shards keep filling the journal, and lagging replicas catch up.
pub(crate) async fn retry_journal_purge_if_retaining(shard: &Shard) {
    if retention_start_index(shard).is_some() {
        purge(shard).await;
    }
}

/// The log index above which the journal, while it has room, retains entries that are already in segment files. `None`
/// if no entries need to be retained.
fn retention_start_index(shard: &Shard) -> Option<LogIndex> {
    if shard.journal.zeroes_recycled() {
        return None;
    }
    let for_saves = shard.keeps_sealed.then_some(LogIndex(0));
    for_saves.or_else(|| shard.group.as_ref()?.min_replica_replicated_index())
}

fn last_index_in_old_files(shard: &Shard) -> LogIndex {
    shard.journal.without_place(shard.id()).unwrap_or(LogIndex(0))
}
