//! Builds the heads table (the newest record of each conversation) that a merged segment inherits from older segments.
//!
//! The merged segment inherits the newest such table among the merge's inputs. If no input has one, it inherits the
//! table of the newest earlier segment that has one, updated with the conversation lists of the segments in between.
//! The inherited table and the inputs together cover every conversation up to the end of the merged segment.

use super::k_way::{KWayMerge, SortedRowSource};
use crate::Result;
use crate::id::SegmentOrdinal;
use crate::segment::{CarriedHeads, HeadRow, Segment};
use crate::segment_set::SegmentSet;

/// Returns each conversation's newest record according to the existing segments. The merge of the segments numbered
/// `first` to `last` starts from these rows, and updates them to build its own table of newest records.
pub(super) fn inherited_newest_record_rows<'a>(
    set: &'a SegmentSet,
    first: SegmentOrdinal,
    last: SegmentOrdinal,
) -> Result<CarriedHeads<'a>> {
    let upto = set.segments().iter().filter(|segment| segment.span().last <= last);
    let upto: Vec<_> = upto.map(|segment| &**segment).collect();
    let base = upto.iter().rposition(|segment| segment.has_heads());
    let table = base.map(|place| Box::new(upto[place].heads()) as SortedRowSource<'a, HeadRow>);
    let between = upto[base.map_or(0, |place| place + 1)..].iter().filter(|segment| segment.span().last < first);
    let sources = table.into_iter().chain(between.map(|segment| head_rows_from_directory(segment)));
    let sort_key = |row: &HeadRow| (row.conversation.bucket(), row.conversation);
    Ok(Box::new(KWayMerge::new(sources, sort_key)?))
}

fn head_rows_from_directory(segment: &Segment) -> SortedRowSource<'_, HeadRow> {
    let last = segment.span().last;
    Box::new(segment.directory().map(move |row| row.map(|row| row.head(last))))
}
