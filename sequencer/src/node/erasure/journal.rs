//! Wipes entries from the journal's files: entries with erased data, and the entries of deleted replicas.
//!
//! A purged entry stays on disk until its file is recycled and zeroed. The file is released only when every shard has
//! purged its entries in that file, so a wipe makes all local replicas write their entries to segments.
//!
//! Invariant: one wipe runs at a time, and recycled files are zeroed exactly while it runs.

use std::sync::Arc;

use logstore::Journal;
use logstore::id::ShardId;
use tokio::sync::MutexGuard;

use super::{POLL_INTERVAL, ReplicaWithErasedData};
use crate::node::host::replicas::HostedReplicas;
use crate::shard::Shard;
use crate::{Result, runtime};

/// If the journal has not released its old files after this many polls, the shards write their journal entries to
/// segments again. Entries appended in the meantime may be keeping those files in use.
const POLLS_BEFORE_SEALING_AGAIN: u32 = 15;

/// Waits until every journal file that held an erased log entry has been wiped. One `Seal` command moves the entry to a
/// segment, and the journal purges the entry at the next `Seal`.
pub(super) async fn wipe_erased_entries(replicas: &HostedReplicas, unclean: &[ReplicaWithErasedData]) -> Result<()> {
    let wipe = Wipe::begin(replicas).await;
    // First wait until the entries with erased data are purged. Until then, the journal could copy them into a newer
    // file.
    let is_purged = |one: &ReplicaWithErasedData| {
        replicas.journal().shard_log(one.shard.id()).purged.is_some_and(|id| id.index >= one.upto)
    };
    wipe.seal_until(|| unclean.iter().all(|one| is_purged(one) || one.shard.is_stopped())).await?;
    if let Some(stopped) = unclean.iter().find(|one| one.shard.is_stopped()) {
        return Err(runtime::node_stopping_error(stopped.shard.id()));
    }
    wipe.zero_current_files().await
}

/// Waits until no journal file holds an entry of a replica that was deleted before this call.
pub(crate) async fn wipe_deleted_entries(replicas: &HostedReplicas) -> Result<()> {
    Wipe::begin(replicas).await.zero_current_files().await
}

/// A wipe of the journal that is in progress.
struct Wipe<'a> {
    replicas: &'a HostedReplicas,
    _one_at_a_time: MutexGuard<'a, ()>,
}

impl Wipe<'_> {
    async fn begin(replicas: &HostedReplicas) -> Wipe<'_> {
        let wipe = Wipe { replicas, _one_at_a_time: replicas.wipe_lock().lock().await };
        wipe.journal().zero_recycled(true);
        wipe
    }

    /// Waits until all files that the journal has now are recycled and zeroed.
    async fn zero_current_files(&self) -> Result<()> {
        let newest = self.journal().newest_file();
        self.journal().begin_next_file();
        self.seal_until(|| self.journal().oldest_trace() > newest).await
    }

    /// Moves the journal entries of all replicas into segment files, and repeats that periodically until `holds`
    /// returns true.
    async fn seal_until(&self, holds: impl Fn() -> bool) -> Result<()> {
        loop {
            let mut running = self.replicas.running_with_meta();
            running.retain(|shard| !shard.is_retired());
            // A replica that is retired or does not run yet cannot release its entries, so more segments would not help.
            let is_running = |id: &ShardId| running.iter().any(|shard| shard.id() == *id);
            if self.journal().oldest_file_pinned_by().iter().all(|id| *id == ShardId::META || is_running(id)) {
                seal_twice(&running).await?;
            }
            drop(running);
            for _ in 0..POLLS_BEFORE_SEALING_AGAIN {
                if holds() {
                    return Ok(());
                }
                if self.replicas.is_stopping() {
                    return Err(logstore::Error::Cancelled.into());
                }
                runtime::sleep(POLL_INTERVAL).await;
            }
        }
    }

    fn journal(&self) -> &Journal {
        self.replicas.journal()
    }
}

impl Drop for Wipe<'_> {
    fn drop(&mut self) {
        self.journal().zero_recycled(false);
    }
}

/// Makes each shard flush its journal to a segment file two more times, so that its entries can be purged. `Seal`
/// commands that other nodes propose count towards the two.
async fn seal_twice(shards: &[Arc<Shard>]) -> Result<()> {
    // First check that every shard has a leader, because this attempt fails otherwise. Without the check, every retry
    // would add two segments to each of the other shards before failing.
    for shard in shards {
        shard.read_barrier().await?;
    }
    let generation = |shard: &Shard| shard.read(|state, _| state.generation());
    let began: Vec<u64> = shards.iter().map(|shard| generation(shard)).collect();
    for round in 0..2 {
        for (shard, began) in shards.iter().zip(&began) {
            if generation(shard) <= began + round {
                shard.seal().await?;
            }
        }
    }
    Ok(())
}
