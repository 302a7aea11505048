//! Changes a shard's manifest on behalf of a repair.
//!
//! Invariant: nothing else changes the manifest at the same time, whether by writing a new segment, merging segments or
//! installing another replica's segments.

use std::sync::Arc;

use logstore::segment::SegmentInfo;
use logstore::{Journal, Manifest, SegmentSet};

use crate::shard::core::ShardCore;

/// Calls `prepare` to obtain a repaired segment. In the manifest, that segment then replaces the segments that cover
/// the same part of the log. Does nothing if `prepare` returns `None`. This blocks the calling thread, and must be
/// called while compaction is paused.
pub(crate) fn publish_repaired_segment(
    core: &ShardCore,
    prepare: impl FnOnce(&SegmentSet) -> logstore::Result<Option<SegmentInfo>>,
) -> logstore::Result<()> {
    let _alone = core.sealing().building.write();
    if core.is_stopped() {
        return Err(logstore::Error::Cancelled);
    }
    let before = core.read().1.sealed().clone();
    let Some(info) = prepare(&before)? else { return Ok(()) };
    let after = Arc::new(before.publish_repaired(&info)?);
    let absorbed = core.rows().store().map_or(0, |store| store.mark().ordinal);
    let is_same_segment = before.manifest().segments().iter().any(|listed| listed.id() == info.id());
    if !is_same_segment && (info.span.first.0..=info.span.last.0).contains(&absorbed) {
        // The state store (the on-disk B-tree of state rows) refers to a segment that is no longer in the manifest, so
        // the compaction task must rebuild the store.
        core.rows().lose_store();
    }
    core.switch_to_compacted_segments(after);
    Ok(())
}

/// Rewrites the manifest file from memory if it is corrupt or missing, and returns what was wrong with it. This blocks
/// the calling thread.
pub(crate) fn rewrite_manifest_if_corrupt(core: &ShardCore, journal: &Journal) -> logstore::Result<Option<String>> {
    let _nobody_installs = core.sealing().building.read();
    let _one_at_a_time = core.sealing().publishing.lock();
    if core.is_stopped() {
        // The manifest of a stopped replica may have been deleted on purpose.
        return Ok(None);
    }
    let set = core.read().1.sealed().clone();
    let reason = match Manifest::load(&**journal.disk(), core.shard()) {
        Ok(None) if set.manifest().checkpoint().is_some() => "the file is missing".to_string(),
        Ok(_) => return Ok(None),
        Err(error) => error.to_string(),
    };
    set.manifest().store(&**journal.disk()).inspect_err(|error| {
        if let logstore::Error::Io { operation: "sync", .. } = error {
            journal.fail(error);
        }
    })?;
    Ok(Some(reason))
}
