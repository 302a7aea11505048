//! Restores a shard from its intact segments, for read-only recovery mode.
//!
//! Invariants: the restored state is the complete state right after some `Seal` command. If an unreadable segment has
//! rows that are missing from the state store, the shard is restored to the last `Seal` before that segment, and
//! nothing newer is served. Journal entries after the last `Seal` are applied only if the state that they originally
//! followed was restored, including the deduplication window that they need.

use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::{LogIndex, SegmentOrdinal, ShardId};
use logstore::io::Disk;
use logstore::segment::{BlockCache, Segment};

use super::{restore, state_store};
use crate::Result;
use crate::raft::checkpoint::Checkpoint;
use crate::state::{Rebuild, ShardState};
use crate::store::cache::StateCache;

/// The size of redb's cache for a store that is scanned once.
const STORE_MEMORY_BYTES: usize = 1 << 20;
/// How many bytes of rows are read from the state store per batch.
const SCAN_BYTES: usize = 1 << 20;

/// The intact data recovered from a shard's segment files.
pub(crate) struct SalvagedShard {
    pub(crate) state: ShardState,
    pub(crate) sealed: Arc<SegmentSet>,
    /// Descriptions of the shard's data that is corrupt or unreadable.
    pub(crate) damage: Vec<String>,
    /// Whether the recovered state includes the shard's newest segment. Only then can the journal's entries be applied
    /// on top of it.
    pub(crate) is_newest: bool,
    /// Whether this node has always been the only voter, in which case every entry in the journal is committed.
    pub(crate) is_alone: bool,
}

/// Restores the readable part of a shard. `disk` must accept and discard writes, because opening the state store writes
/// to it. Reads files, so do not call it on an async worker.
pub(crate) fn salvage_shard(disk: &Arc<dyn Disk>, shard: ShardId, cache: &Arc<BlockCache>) -> SalvagedShard {
    let (sealed, found) = SegmentSet::open_around_damage(disk, shard, cache);
    let has_manifest = sealed.manifest().checkpoint().is_some() || found.is_empty();
    let mut damage: Vec<String> = found.iter().map(ToString::to_string).collect();
    match rebuild_state_at_last_seal(disk, shard, &sealed) {
        Ok(mut state) => {
            let window = restore::restore_dedup_window(&mut state, &sealed);
            let is_newest = window.is_ok() && has_manifest;
            damage.extend(
                window.err().map(|error| format!("records that are not yet in a segment are not served: {error}")),
            );
            let is_alone = has_single_voter(&sealed);
            SalvagedShard { state, sealed: Arc::new(sealed), damage, is_newest, is_alone }
        }
        Err(error) => {
            damage.push(error.to_string());
            salvage_readable_prefix(shard, &sealed, damage)
        }
    }
}

/// Rebuilds the shard's state as of its last `Seal` command (the last flush of the journal to a segment).
fn rebuild_state_at_last_seal(disk: &Arc<dyn Disk>, shard: ShardId, sealed: &SegmentSet) -> Result<ShardState> {
    if sealed.manifest().checkpoint().is_none() {
        return Ok(ShardState::new(shard));
    }
    match state_store::open_if_matches_manifest(disk, sealed.manifest(), STORE_MEMORY_BYTES) {
        Ok(Some(store)) if store.mark().ordinal >= sealed.left_out_upto().0 => {
            match collect_store_and_segment_rows(shard, sealed, &store) {
                Ok(rebuild) => return rebuild.finish(),
                Err(error) => {
                    tracing::warn!(shard = shard.0, %error, "cannot use the state store; reading state from segments")
                }
            }
        }
        Ok(_) => {}
        Err(error) => {
            tracing::warn!(shard = shard.0, %error, "cannot use the state store; reading state from segments")
        }
    }
    if sealed.left_out_upto() > SegmentOrdinal(0) {
        let what = "the shard's state is served as of the last segment before the first unreadable one".to_owned();
        return Err(crate::Error::Rows { shard, what });
    }
    let mut rebuild = Rebuild::new(shard);
    add_changed_rows_from_segments(&mut rebuild, sealed, SegmentOrdinal(0))?;
    rebuild.finish()
}

/// Rebuilds a shard's state from its oldest segments, stopping before the first segment that cannot be read.
fn salvage_readable_prefix(shard: ShardId, sealed: &SegmentSet, mut damage: Vec<String>) -> SalvagedShard {
    let whole = &sealed.segments()[..sealed.whole_prefix()];
    let mut sound = whole.iter().take_while(|segment| has_intact_state_rows(segment)).count();
    let made = loop {
        let first = sealed.first(sound);
        let mut rebuild = Rebuild::new(shard);
        let state = match sound {
            0 => Ok(ShardState::new(shard)),
            _ => {
                add_changed_rows_from_segments(&mut rebuild, &first, SegmentOrdinal(0)).and_then(|()| rebuild.finish())
            }
        };
        match state {
            Ok(state) => break (state, first),
            Err(error) => damage.push(error.to_string()),
        }
        sound -= 1;
    };
    let (state, sealed) = (made.0, Arc::new(made.1));
    let upto = sealed.manifest().checkpoint().map_or(LogIndex(0), |checkpoint| checkpoint.seal.index);
    damage.push(format!("the shard is served as of entry {upto}; newer data is unavailable"));
    SalvagedShard { state, sealed, damage, is_newest: false, is_alone: true }
}

/// Collects the rows of the state store, and the rows of the segments that have not been applied to the store yet.
fn collect_store_and_segment_rows(shard: ShardId, sealed: &SegmentSet, store: &StateCache) -> Result<Rebuild> {
    let mut rebuild = Rebuild::new(shard);
    add_changed_rows_from_segments(&mut rebuild, sealed, SegmentOrdinal(store.mark().ordinal))?;
    let mut after = None;
    loop {
        let rows = store.scan(&[], after.as_deref(), SCAN_BYTES)?;
        for (key, value) in &rows {
            rebuild.add(key, Some(value))?;
        }
        match rows.into_iter().next_back() {
            Some((key, _)) => after = Some(key),
            None => return Ok(rebuild),
        }
    }
}

/// Adds to `rebuild` the changed state rows of every segment that ends after segment number `after`, newest segment
/// first.
fn add_changed_rows_from_segments(rebuild: &mut Rebuild, sealed: &SegmentSet, after: SegmentOrdinal) -> Result<()> {
    for segment in sealed.segments().iter().rev().take_while(|segment| segment.span().last > after) {
        for row in segment.delta_rows() {
            let row = row?;
            rebuild.add(&row.key, row.value.as_deref())?;
        }
    }
    Ok(())
}

fn has_intact_state_rows(segment: &Arc<Segment>) -> bool {
    segment.delta_rows().all(|row| row.is_ok())
}

fn has_single_voter(sealed: &SegmentSet) -> bool {
    let Some(checkpoint) = sealed.manifest().checkpoint() else { return true };
    let decoded = Checkpoint::decode(&checkpoint.state);
    decoded.is_some_and(|checkpoint| checkpoint.membership.membership().voter_ids().count() <= 1)
}
