//! Drops the quoted texts that replies were stored with below format level 12. Readers ignore those texts.
//!
//! Invariants: a compaction drops them all if the `Seal` that its plan names was applied at level 12 or later, so every
//! replica drops the same. Only the segment in which the shard reached that level is searched. The older ones are all
//! rewritten, because a search that finds nothing leaves no trace, and would read them again after every start.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::SegmentOrdinal;
use logstore::segment::{Item, Segment};

use super::drops::{self, SegmentAwaitingRewrite};
use crate::redaction::without_quoted_text;
use crate::state::Layout;
use crate::{Level, Result};

/// Whether a plan that names this seal drops quoted texts. Reads files.
pub(super) fn are_dropped_at(set: &SegmentSet, seal: SegmentOrdinal) -> Result<bool> {
    let Some(segment) = set.segments().iter().rev().find(|segment| segment.span().last <= seal) else {
        return Ok(false);
    };
    Ok(drops::read_own_row(segment)?.is_some_and(|own| own.level >= Level::TWELFTH))
}

/// Adds to `found` the segments that may hold quoted texts which no plan drops yet. Returns true once there can be no more such
/// segments. Reads files.
pub(super) fn add_segments_with_quoted_texts(
    set: &SegmentSet,
    layout: &Layout,
    found: &mut BTreeMap<SegmentOrdinal, SegmentAwaitingRewrite>,
) -> Result<bool> {
    let Some(upgraded) = first_upgraded_segment(set)? else { return Ok(false) };
    let (since, mut is_done) = (drops::time_of_notes(set, &set.segments()[upgraded]), true);
    for (position, segment) in set.segments()[..=upgraded].iter().enumerate() {
        if are_dropped_at(set, layout.drops_of(segment.span().first))? {
            continue;
        }
        match if position < upgraded { Ok(true) } else { has_quoted_text(segment) } {
            Ok(false) => continue,
            Ok(true) => _ = drops::mark_segment(found, segment, since),
            // The segment is searched again after its repair. Other removals must not wait for that.
            Err(error) if error.is_damage() => {}
            Err(error) => return Err(error),
        }
        is_done = false;
    }
    Ok(is_done)
}

/// The position of the segment in which the shard reached level 12.
fn first_upgraded_segment(set: &SegmentSet) -> Result<Option<usize>> {
    for (position, segment) in set.segments().iter().enumerate() {
        if are_dropped_at(set, segment.span().last)? {
            return Ok(Some(position));
        }
    }
    Ok(None)
}

fn has_quoted_text(segment: &Arc<Segment>) -> Result<bool> {
    for item in segment.items() {
        if let Item::Record(record) = item?
            && record.body.kept().is_some_and(|body| without_quoted_text(record.kind, body).is_some())
        {
            return Ok(true);
        }
    }
    Ok(false)
}
