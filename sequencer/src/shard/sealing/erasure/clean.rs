//! Removes erased data from this node's files. Leaders and followers do the same.
//!
//! Invariant: a replica counts as free of erased data only once all of these are verified: no segment in the manifest
//! holds an erased body, no obsolete segment file or state store from before the erasure remains, and every journal
//! file from before the erasure has been zeroed.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;

use logstore::segment::shard_dir;
use logstore::{Journal, SegmentSet};

use super::{
    ReplicaWithErasedData, ShardsSharingJournal, copies, execute_on_shard, run_blocking, seal_upto, sleep_poll_interval,
};
use crate::shard::Shard;
use crate::shard::sealing::compaction::{merge, redactions, rewrites};
use crate::shard::sealing::state_store;
use crate::store::cache::StateCache;
use crate::{Command, Error, Result};

/// If the journal has not released its old files after this many polls, the shards write their journal entries to
/// segments again. Entries appended in the meantime may be keeping those files in use.
const POLLS_BEFORE_SEALING_AGAIN: u32 = 15;

/// The extensions of files that hold records: finished segments, and those being written or received.
const RECORD_FILE_EXTENSIONS: [&str; 2] = [".segment", ".tmp"];

/// Removes erased data from the files of the replicas in `unclean`. This involves all of the node's shards (`shards`),
/// because they share one journal.
pub(super) async fn clean(shards: &ShardsSharingJournal<'_>, journal: &Journal, unclean: &[ReplicaWithErasedData]) {
    let installs: Vec<u64> =
        unclean.iter().map(|one| one.shard.core.sealing().erasure().segment_install_count()).collect();
    let cleaned = rewrite_files_for_erasure(shards, journal, unclean).await;
    journal.zero_recycled(false);
    if let Err(error) = cleaned {
        return tracing::warn!(%error, "cannot remove erased data from this node's files; will retry");
    }
    for (ReplicaWithErasedData { shard, upto }, installs) in unclean.iter().zip(installs) {
        shard.core.tail().forget_upto(*upto);
        shard.core.sealing().erasure().record_segments_cleaned_upto(*upto, installs);
    }
}

async fn rewrite_files_for_erasure(
    shards: &ShardsSharingJournal<'_>,
    journal: &Journal,
    unclean: &[ReplicaWithErasedData],
) -> Result<()> {
    let enter = |stage| unclean.iter().for_each(|one| one.shard.core.sealing().erasure().set_stage(stage));
    enter("seal");
    for ReplicaWithErasedData { shard, upto } in unclean {
        seal_upto(shard, *upto).await?;
    }
    enter("copies");
    for ReplicaWithErasedData { shard, upto } in unclean {
        copies::wait_until_redactions_sealed(shard, *upto).await?;
    }
    enter("segments");
    for ReplicaWithErasedData { shard, .. } in unclean {
        wait_for_rewrites(shard).await?;
        wait_for_obsolete_file_deletion(shard).await?;
        delete_state_store_if_redacted(shard).await?;
    }
    enter("journal");
    wipe_erased_entries_from_journal(shards, journal, unclean).await
}

/// Waits until no segment in the manifest holds erased data. The shard's leader proposes the compactions that remove
/// that data.
async fn wait_for_rewrites(shard: &Shard) -> Result<()> {
    let mut checked = None;
    loop {
        let (manifest, needs_seal) = shard.read(|state, records| {
            let manifest = records.sealed().manifest();
            ((manifest.last(), manifest.carried()), merge::all_merges_wait_for_seal(state.layout(), manifest))
        });
        if checked.replace(manifest) != Some(manifest) {
            let core = shard.core.clone();
            if !run_blocking(shard, move || rewrites::segments_hold_erased_data(&core)).await? {
                return Ok(());
            }
        }
        if needs_seal && shard.leads() {
            execute_on_shard(shard, Command::Seal).await?;
        }
        sleep_poll_interval(shard).await?;
    }
}

/// Waits until the files that are not in the current manifest are deleted. A rewritten segment is deleted when its last
/// reader drops it.
async fn wait_for_obsolete_file_deletion(shard: &Shard) -> Result<()> {
    let mut left = files_not_in_manifest(shard).await?;
    while !left.is_empty() {
        sleep_poll_interval(shard).await?;
        left = &left & &files_not_in_manifest(shard).await?;
    }
    Ok(())
}

async fn files_not_in_manifest(shard: &Shard) -> Result<BTreeSet<String>> {
    let paths = |set: &SegmentSet| set.manifest().segments().iter().map(|info| info.path()).collect::<BTreeSet<_>>();
    let (listed, disk) = (shard.read(|_, records| paths(records.sealed())), shard.journal.disk().clone());
    let dir = shard_dir(shard.id());
    run_blocking(shard, move || {
        let failed = |source| Error::Log(logstore::Error::Io { operation: "list", path: dir.clone(), source });
        let names = disk.list(&dir).map_err(failed)?;
        let files = names.iter().filter(|name| RECORD_FILE_EXTENSIONS.iter().any(|ending| name.ends_with(ending)));
        Ok(files.map(|name| format!("{dir}/{name}")).filter(|path| !listed.contains(path)).collect())
    })
    .await
}

/// Deletes the state store if rows were redacted, because its pages, including free ones, hold their old versions. The
/// store is a cache, which the compaction task rebuilds from the segments.
async fn delete_state_store_if_redacted(shard: &Shard) -> Result<()> {
    let (core, disk) = (shard.core.clone(), shard.journal.disk().clone());
    run_blocking(shard, move || {
        let set = core.read().1.sealed().clone();
        if !redactions::is_any_row_redacted_after(&set, core.sealing().erasure().clean_upto())? {
            return Ok(());
        }
        let _nobody_absorbs = core.sealing().building.write();
        core.rows().lose_store();
        state_store::remove(&disk, core.shard())?;
        core.sealing().segments_published_notifier().notify_waiters();
        match disk.sync_dir(StateCache::DIRECTORY) {
            Err(source) if source.kind() != ErrorKind::NotFound => {
                Err(logstore::Error::Io { operation: "sync", path: StateCache::DIRECTORY.into(), source }.into())
            }
            _ => Ok(()),
        }
    })
    .await
}

/// Waits until every journal file that held an erased log entry has been wiped. That takes several steps. One `Seal`
/// command moves the entry to a segment, and the journal purges the entry at the next `Seal`. The file is released only
/// when every shard has purged its entries in that file.
async fn wipe_erased_entries_from_journal(
    shards: &ShardsSharingJournal<'_>,
    journal: &Journal,
    unclean: &[ReplicaWithErasedData],
) -> Result<()> {
    journal.zero_recycled(true);
    // First wait until the entries with erased data are purged. Until then, the journal could copy them into a newer
    // file.
    let is_purged =
        |one: &ReplicaWithErasedData| journal.shard_log(one.shard.id()).purged.is_some_and(|id| id.index >= one.upto);
    flush_journals_to_segments_until(shards, || unclean.iter().all(is_purged)).await?;
    let newest = journal.newest_file();
    journal.begin_next_file();
    flush_journals_to_segments_until(shards, || journal.oldest_trace() > newest).await
}

/// Moves the journal entries of all shards into segment files, and repeats that periodically until `holds` returns
/// true. Each round flushes twice in a row, so that the entries can be purged from the journal.
async fn flush_journals_to_segments_until(shards: &ShardsSharingJournal<'_>, holds: impl Fn() -> bool) -> Result<()> {
    loop {
        flush_journals_to_segments_twice(&shards.all()).await?;
        for _ in 0..POLLS_BEFORE_SEALING_AGAIN {
            if holds() {
                return Ok(());
            }
            let Some(first) = shards.data.first() else { return Ok(()) };
            sleep_poll_interval(first).await?;
        }
    }
}

/// Makes each shard flush its journal to a segment file two more times, through `Seal` commands. `Seal` commands that
/// other nodes propose to clean up after an erasure count towards the two.
async fn flush_journals_to_segments_twice(shards: &[Arc<Shard>]) -> Result<()> {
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
