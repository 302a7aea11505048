//! Restores a shard's state from its segments at startup.
//!
//! Invariants: startup reads only the rows that always stay in memory, however many conversations there are. Other rows
//! are read on demand: from the state store if it is trusted, and from the changed rows in newer segments. The result
//! is the state, including the dedup window, right after the last `Seal` command whose segment is in the manifest.
//! Later journal entries are then applied like new ones.

use std::sync::Arc;

use logstore::id::{LogIndex, ShardId};
use logstore::io::Disk;
use logstore::segment::BlockCache;
use logstore::{Journal, Manifest, SegmentSet, ShardLog};

use super::state_store;
use crate::raft::checkpoint::Checkpoint;
use crate::shard::sealed_ids;
use crate::state::{Key, Rebuild, ShardState, SharedWindow};
use crate::store::SealedRows;
use crate::{Error, Result};

/// The number of state rows read per batch.
const ROWS_PER_BATCH: usize = 4096;

/// A shard's segment files, and the state loaded from them.
pub(crate) struct RestoredShard {
    pub(crate) state: ShardState,
    pub(crate) sealed: Arc<SegmentSet>,
    pub(crate) rows: Arc<SealedRows>,
    pub(crate) checkpoint: Option<Checkpoint>,
}

/// Opens a shard's segments and reads its state from them. The state is empty if the shard has no segments yet. Reads
/// files, so do not call it on an async worker.
pub(crate) fn restore(
    journal: &Journal,
    shard: ShardId,
    cache: &Arc<BlockCache>,
    store_memory_bytes: usize,
) -> Result<RestoredShard> {
    let sealed = SegmentSet::open(journal.disk(), shard, cache)?;
    let log = journal.shard_log(shard);
    check_journal_continues_segments(shard, sealed.manifest(), &log)?;
    if log.last.is_none() && sealed.segments().is_empty() {
        // Keep partly received segments: an empty replica may have been receiving them from its leader, and will resume
        // that transfer.
        log_removed_leftovers(&sealed.remove_leftovers_except_arriving()?);
        return load_state(journal.disk(), shard, sealed, store_memory_bytes, None);
    }
    load_shard(journal.disk(), shard, sealed, store_memory_bytes)
}

/// Like [`restore`], for a child of a split that this process has just created. It takes its parent's dedup `window`.
pub(crate) fn restore_new_child(
    disk: &Arc<dyn Disk>,
    shard: ShardId,
    cache: &Arc<BlockCache>,
    store_memory_bytes: usize,
    window: SharedWindow,
) -> Result<RestoredShard> {
    load_state(disk, shard, SegmentSet::open(disk, shard, cache)?, store_memory_bytes, Some(window))
}

/// Removes any files left over from a crash, and loads the shard's state from its segments and its state store.
pub(super) fn load_shard(
    disk: &Arc<dyn Disk>,
    shard: ShardId,
    sealed: SegmentSet,
    store_memory_bytes: usize,
) -> Result<RestoredShard> {
    log_removed_leftovers(&sealed.remove_leftovers()?);
    load_state(disk, shard, sealed, store_memory_bytes, None)
}

fn log_removed_leftovers(paths: &[String]) {
    paths.iter().for_each(|path| tracing::info!(path, "removed a file left by a crash"));
}

fn load_state(
    disk: &Arc<dyn Disk>,
    shard: ShardId,
    sealed: SegmentSet,
    store_memory_bytes: usize,
    window: Option<SharedWindow>,
) -> Result<RestoredShard> {
    let checkpoint = sealed.manifest().checkpoint().map(|sealed| {
        Checkpoint::decode(&sealed.state).ok_or_else(|| Error::Raft {
            shard,
            what: "cannot decode the checkpoint in the shard's manifest".to_string(),
        })
    });
    let checkpoint = checkpoint.transpose()?;
    let sealed = Arc::new(sealed);
    let rows = Arc::new(SealedRows::new(sealed.clone(), store_memory_bytes));
    match state_store::open_if_matches_manifest(disk, sealed.manifest(), store_memory_bytes) {
        Ok(store) => store.into_iter().for_each(|store| rows.set_store(Arc::new(store))),
        Err(error) => warn_store_unreadable(shard, &error),
    }
    let state = match (&checkpoint, window) {
        (Some(_), Some(window)) => {
            let mut state = load_state_without_window(shard, &rows)?;
            state.inherit_window(window);
            state
        }
        (Some(_), None) => load_sealed_state(shard, &sealed, &rows)?,
        (None, _) => ShardState::above(shard, rows.clone()),
    };
    Ok(RestoredShard { state, sealed, rows, checkpoint })
}

/// Checks that the journal continues where the segments end, without a gap. This normally holds because a `Seal`
/// command is synced to the journal before its segment is built, and only entries that are in segments are purged. The
/// segments may reach beyond the journal's end only if they were installed from another replica, because an install
/// updates the manifest before the journal. In that case the journal must hold a Raft vote, since a replica stores one
/// before it installs segments.
fn check_journal_continues_segments(shard: ShardId, manifest: &Manifest, log: &ShardLog) -> Result<()> {
    let sealed = manifest.checkpoint().map_or(LogIndex(0), |checkpoint| checkpoint.seal.index);
    let purged = log.purged.map_or(LogIndex(0), |id| id.index);
    let last = log.last.map_or(purged, |id| id.index);
    let is_installed = || manifest.checkpoint().is_some_and(|checkpoint| Checkpoint::is_installed(&checkpoint.state));
    let may_end_below = log.vote.is_some() && is_installed();
    if purged <= sealed && (sealed <= last || may_end_below) {
        Ok(())
    } else {
        Err(Error::Apart { shard, sealed, purged, last })
    }
}

/// Loads the state as of the end of the newest segment. Rows that always stay in memory are read now, and all other
/// rows on demand.
pub(super) fn load_sealed_state(shard: ShardId, sealed: &SegmentSet, rows: &Arc<SealedRows>) -> Result<ShardState> {
    let mut state = load_state_without_window(shard, rows)?;
    restore_dedup_window(&mut state, sealed)?;
    Ok(state)
}

fn load_state_without_window(shard: ShardId, rows: &Arc<SealedRows>) -> Result<ShardState> {
    let mut rebuild = Rebuild::new(shard);
    for prefix in Key::IN_MEMORY_KEY_PREFIXES {
        add_rows_with_prefix(&mut rebuild, rows, &prefix)?;
    }
    Ok(match rebuild.finish_above(rows.clone())? {
        Some(state) => state,
        None => {
            tracing::info!(
                shard = shard.0,
                "the shard's state was sealed (written to segment files) by an earlier version; reading all \
                     rows once"
            );
            let mut state = load_full_state(shard, rows)?;
            state.set_on_disk_state_source(rows.clone());
            state
        }
    })
}

/// Loads a shard's state with every row in memory. The window of recent message ids, used for deduplication, is left
/// empty.
fn load_full_state(shard: ShardId, rows: &SealedRows) -> Result<ShardState> {
    let mut rebuild = Rebuild::new(shard);
    add_rows_with_prefix(&mut rebuild, rows, &[])?;
    rebuild.finish()
}

fn warn_store_unreadable(shard: ShardId, error: &Error) {
    tracing::warn!(
        shard = shard.0,
        %error,
        "cannot read the state store; it is a cache, so rows are read from segments instead"
    );
}

fn add_rows_with_prefix(rebuild: &mut Rebuild, rows: &SealedRows, prefix: &[u8]) -> Result<()> {
    let mut after = None;
    loop {
        let run = rows.scan_raw(prefix, after.as_deref(), ROWS_PER_BATCH)?;
        for (key, value) in &run.rows {
            rebuild.add(key, Some(value))?;
        }
        after = match run.next_after {
            Some(after) => Some(after),
            None => return Ok(()),
        };
    }
}

/// Rebuilds the filters of the deduplication window from segment files.
pub(super) fn restore_dedup_window(state: &mut ShardState, sealed: &SegmentSet) -> Result<()> {
    for part in state.window_parts() {
        state.condense_ids(part.generation, sealed_ids::read_generation(sealed, part)?);
    }
    Ok(())
}
