//! Keeps a shard's state store up to date with its merged segments.
//!
//! Invariants: the store's `Mark` names the last segment applied to it. The store is trusted only if its `Mark` matches
//! the end of a segment in the manifest. A `Mark` that is ahead of the manifest, or names another segment, was written
//! for a different instance of this shard. The store is only a cache, so any failure is logged and only slows reads
//! down: without the store, rows are read from the segments, each of which holds the rows that changed in it.

use std::io::ErrorKind;
use std::sync::Arc;

use logstore::Manifest;
use logstore::SegmentSet;
use logstore::id::{SegmentOrdinal, ShardId};
use logstore::io::Disk;
use logstore::segment::{Level, Segment, SegmentInfo};

use super::compaction::redactions;
use crate::store::SealedRows;
use crate::store::cache::{Mark, StateCache};
use crate::{Error, Result};

/// Applies the changed rows of the merged segments to the state store. Returns the number of the last `Seal` command
/// that the store then covers. An existing store is also accepted if it matches the previous manifest, `before`. The store
/// is passed to `use_store` as soon as it matches a segment of the current set, `now`. Stops with
/// [`logstore::Error::Cancelled`] when `should_continue` returns false.
pub(super) fn update_store_from_segments(
    disk: &Arc<dyn Disk>,
    rows: &SealedRows,
    before: &Manifest,
    now: &SegmentSet,
    pace: &mut dyn FnMut(u64),
    should_continue: &dyn Fn() -> bool,
    use_store: &dyn Fn(Arc<StateCache>),
) -> Result<SegmentOrdinal> {
    let updated = match apply_segment_deltas(disk, rows, before, now, pace, should_continue) {
        Err(Error::StoreDamaged { what, .. }) => {
            let shard = now.manifest().shard();
            tracing::warn!(shard = shard.0, what, "the state store is damaged; rebuilding it from segments");
            rows.lose_store();
            remove(disk, shard)?;
            apply_segment_deltas(disk, rows, before, now, pace, should_continue)
        }
        done => done,
    };
    let Some(store) = updated? else { return Ok(SegmentOrdinal(0)) };
    let mark = SegmentOrdinal(store.mark().ordinal);
    use_store(store);
    Ok(mark)
}

/// Opens the shard's on-disk state store, if there is one that matches the manifest.
pub(super) fn open_if_matches_manifest(
    disk: &Arc<dyn Disk>,
    manifest: &Manifest,
    memory_bytes: usize,
) -> Result<Option<StateCache>> {
    if manifest.store_mark() == SegmentOrdinal(0) {
        return Ok(None);
    }
    let store = open(disk, manifest.shard(), memory_bytes)?;
    Ok(Some(store)
        .filter(|store| store.mark() != Mark::default() && store_position_matches_manifest(manifest, &store.mark())))
}

fn open(disk: &Arc<dyn Disk>, shard: ShardId, memory_bytes: usize) -> Result<StateCache> {
    let opened = StateCache::open(disk.clone(), &StateCache::path(shard), shard, memory_bytes)?;
    if let Some(what) = opened.discarded {
        tracing::warn!(shard = shard.0, what, "discarded a damaged state store; rebuilding it from segments");
    }
    Ok(opened.cache)
}

/// Deletes the file of a state store that can no longer be trusted. Any handle that is still open then writes to an
/// unlinked file.
pub(crate) fn remove(disk: &Arc<dyn Disk>, shard: ShardId) -> Result<()> {
    let path = StateCache::path(shard);
    match disk.remove(&path) {
        Err(source) if source.kind() != ErrorKind::NotFound => {
            Err(logstore::Error::Io { operation: "remove", path, source }.into())
        }
        _ => Ok(()),
    }
}

fn apply_segment_deltas(
    disk: &Arc<dyn Disk>,
    rows: &SealedRows,
    before: &Manifest,
    now: &SegmentSet,
    pace: &mut dyn FnMut(u64),
    should_continue: &dyn Fn() -> bool,
) -> Result<Option<Arc<StateCache>>> {
    let merged = now.segments().iter().rposition(|segment| segment.span().level > Level(0));
    let Some(newest) = merged else { return Ok(None) };
    let store = matching_or_empty_store(disk, rows, before, now.manifest())?;
    let is_new = |segment: &&Arc<Segment>| segment.span().last.0 > store.mark().ordinal;
    for segment in now.segments()[..=newest].iter().filter(is_new) {
        // Readers find a redacted row in the later segment, and its old text must not reach a page of the store.
        let redacted = redactions::rows_redacted_later(now, segment)?;
        let delta = segment.delta_rows().map(|row| {
            let row = row?;
            if !should_continue() {
                return Err(logstore::Error::Cancelled.into());
            }
            pace((row.key.len() + row.value.as_ref().map_or(0, |value| value.len())) as u64);
            let value = row.value.filter(|_| !redacted.contains(&row.key));
            Ok((row.key, value))
        });
        store.absorb(delta, Mark::of(segment.info()))?;
    }
    Ok(Some(store))
}

/// Returns a usable state store (the on-disk B-tree of state rows). If the existing store holds the state as of the end
/// of one of the shard's current segments, it is kept. Otherwise the result is an empty store.
fn matching_or_empty_store(
    disk: &Arc<dyn Disk>,
    rows: &SealedRows,
    before: &Manifest,
    now: &Manifest,
) -> Result<Arc<StateCache>> {
    let shard = now.shard();
    if rows.has_lost_store() {
        remove(disk, shard)?;
    }
    let store = match rows.store() {
        Some(store) => store,
        None => Arc::new(open(disk, shard, rows.store_memory_bytes())?),
    };
    let mark = store.mark();
    if mark == Mark::default() || store_position_matches_manifest(now, &mark) {
        return Ok(store);
    }
    if store_position_matches_manifest(before, &mark)
        && let Some(info) = segment_ending_at(now, mark.ordinal)
    {
        // The store remembers the last segment that was applied to it. Compaction has since merged that segment with
        // earlier ones, so make the store refer to the merged segment instead.
        store.rename_absorbed(info.identity.0)?;
        return Ok(store);
    }
    tracing::warn!(
        shard = shard.0,
        ?mark,
        "the state store does not match any segment of this shard; rebuilding it from segments"
    );
    rows.lose_store();
    drop(store);
    remove(disk, shard)?;
    Ok(Arc::new(open(disk, shard, rows.store_memory_bytes())?))
}

fn store_position_matches_manifest(manifest: &Manifest, mark: &Mark) -> bool {
    segment_ending_at(manifest, mark.ordinal).is_some_and(|info| Mark::of(info) == *mark)
}

fn segment_ending_at(manifest: &Manifest, ordinal: u64) -> Option<&SegmentInfo> {
    let info = &manifest.segments()[manifest.position(SegmentOrdinal(ordinal))?];
    (info.span.last.0 == ordinal).then_some(info)
}
