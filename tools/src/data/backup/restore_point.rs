//! Point-in-time restore: restores the preceding backup and replays the entries that followed it.
//!
//! ```text
//! segments of the save --> entries up to the moment applied, sealed --> bodies of erased messages left out
//! ```
//!
//! Invariants: every backed-up file of log entries is fully verified before anything is created. Messages that were
//! erased after the restore point are in the data directory during the replay, as they are in the backups. Once the
//! restore is done, no file in the directory contains them.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context;
use logstore::id::{ShardId, TimeMs};
use logstore::segment::BlockCache;
use logstore::{Manifest, SegmentSet};
use sequencer::erased_again::{self, Erased};
use sequencer::points::{self, EntryRun, Reached};

use super::entries::{self, EntryChain};
use super::erased::KnownErasures;
use super::metadata::Save;
use super::restore::{RestoreDestination, RestoredShards, copy_segments, start_segment_progress};
use super::store::Store;
use crate::common::progress::Progress;

/// The size of the cache of segment file blocks. Scans bypass this cache.
const BLOCK_CACHE_BYTES: u64 = 8 << 20;

/// A point in time to which a cluster can be restored, with the backups that are needed to do so.
pub(super) struct RestorePoint {
    at: TimeMs,
    /// The base backup, followed by the backups that contain the log entries to replay.
    saves: Vec<Save>,
}

impl RestorePoint {
    /// Finds the backups needed to restore the time `at` and verifies their log entries. If `at` cannot be restored,
    /// the error names the nearest times that can.
    pub(super) fn find_verified_restore_point(store: &Store, at: TimeMs) -> anyhow::Result<RestorePoint> {
        let saves = super::chain_to(store, at)?;
        for save in &saves[1..] {
            entries::verify(store, None, save, true).with_context(|| format!("backup {}", save.save))?;
        }
        Ok(RestorePoint { at, saves })
    }

    /// Returns the first backup in the chain, whose segments the restore starts from.
    pub(super) fn base_backup(&self) -> &Save {
        &self.saves[0]
    }

    fn entry_chains(&self, store: &Store) -> anyhow::Result<BTreeMap<ShardId, EntryChain>> {
        let shards = self.base_backup().shards.iter().enumerate();
        shards.map(|(place, shard)| Ok((ShardId(shard.shard), EntryChain::of(store, &self.saves, place)?))).collect()
    }
}

/// Restores the shards of the base backup and replays them up to `moment`.
pub(super) fn restore_shards(
    store: &Store,
    moment: &RestorePoint,
    sets: &[Arc<SegmentSet>],
    known: &KnownErasures,
    place: &RestoreDestination<'_>,
) -> anyhow::Result<RestoredShards> {
    let progress = start_segment_progress(sets);
    let copy_segments = |set: &Arc<SegmentSet>| copy_segments(set, &Erased::new(), store, place, &progress);
    let bases = sets.iter().map(copy_segments).collect::<anyhow::Result<Vec<Manifest>>>()?;
    let trails = moment.entry_chains(store)?;
    // The progress total is doubled because the log entries are read twice: first to find the entry at which each
    // shard's replay must stop, then to apply them.
    let replayed = Progress::begin("replayed", 2 * entries::count_entries_in_chain(&moment.saves));
    let entries = |shard| -> anyhow::Result<EntryRun<'_, anyhow::Error>> {
        let entries =
            trails.get(&shard).context("the backup has no log entries for a shard that is being restored")?.entries();
        Ok(Box::new(entries.inspect(|_| replayed.add(1))))
    };
    let reached = points::replay_to(place.disk, &bases, moment.at, &entries)?;
    let mut laid_out = RestoredShards::default();
    for Reached { planted, time, is_cut_lower, .. } in reached {
        laid_out.log_time = laid_out.log_time.max(time);
        laid_out.cut_lower += usize::from(is_cut_lower);
        laid_out.add_shard(&rewrite_without_erased_messages(planted.shard, moment, known, place)?, place)?;
    }
    for shard in laid_out.shards.iter().copied() {
        // Delete the original files of the segments that were rewritten.
        SegmentSet::open(place.disk, shard, &Arc::new(BlockCache::new(BLOCK_CACHE_BYTES)))?.remove_leftovers()?;
    }
    Ok(laid_out)
}

/// Rewrites the segments that contain bodies of erased messages.
fn rewrite_without_erased_messages(
    shard: ShardId,
    moment: &RestorePoint,
    known: &KnownErasures,
    place: &RestoreDestination<'_>,
) -> anyhow::Result<Manifest> {
    let set = SegmentSet::open(place.disk, shard, &Arc::new(BlockCache::new(BLOCK_CACHE_BYTES)))?;
    let erased = known.erasures_for_shard(moment.base_backup().history_id()?, &set)?;
    let rewritten = if erased.is_empty() { Vec::new() } else { erased_again::rewrite(place.disk, &set, &erased)? };
    let begin = set.manifest().clone();
    Ok(rewritten.into_iter().try_fold(begin, |manifest, info| manifest.merged(info))?)
}
