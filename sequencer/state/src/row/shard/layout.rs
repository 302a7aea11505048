//! The segment layout: the segment merges that the replicated log has requested. Each flush of journal entries to a
//! segment (a seal) gets a number. A merge is a range of those numbers whose data must end up in one segment.
//!
//! Invariants: the ranges are in ascending order and do not overlap. A new range never splits an earlier range or an
//! unmerged segment, so a replica that has run only some of the merges can still run the rest. Only replicated commands
//! change the layout, so every replica eventually has the same segments.

use logstore::id::{LogIndex, SegmentOrdinal};
use logstore::segment::Level;

use crate::Refusal;

/// A range of seals (numbered flushes of the journal to a segment) whose data must be merged into one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MergedSpan {
    /// The sequence number of the first segment to merge.
    pub first: SegmentOrdinal,
    /// The sequence number of the last segment to merge.
    pub last: SegmentOrdinal,
    /// The compaction level of the merged segment: one more than that of its inputs. Merging segments that were written
    /// directly from the journal gives level 1.
    pub level: Level,
    /// The index of the log entry that requested the merge.
    pub asked_at: LogIndex,
    /// Selects what the merge removes: the data that had already been trimmed, recalled or erased when the segment with
    /// this number was written. If 0, the merge removes nothing.
    pub drops: SegmentOrdinal,
    /// Trimmed records that come from log entries after this index keep their headers. When the merge was requested,
    /// those records were still in the dedup window (the recent period in which retries are recognized).
    pub heads_above: LogIndex,
}

impl MergedSpan {
    /// Whether this range of segments to merge is valid. A range may be a single segment, which is then just rewritten.
    fn is_valid(&self) -> bool {
        let has_range = if self.level == Level(0) { self.first == self.last } else { self.first < self.last };
        let drops = if self.level == Level(0) || self.drops.0 > 0 { self.drops >= self.last } else { true };
        self.first.0 > 0 && has_range && drops
    }
}

/// The plan of which segment files a shard merges. Each `Seal` command writes one numbered segment. The plan lists
/// ranges of these numbers, and each range is merged into one segment. Segments outside the ranges stay separate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Layout {
    spans: Vec<MergedSpan>,
}

impl Layout {
    /// Maximum number of merged segment ranges in a layout. From half of it on, the leader also merges large
    /// segments again, so a shard holds tens of terabytes before it reaches the limit. At the limit, the ranges occupy
    /// 100 KiB of the shard's metadata row.
    pub const SPANS_MAX: usize = 4096;
    /// Maximum number of input segments of one merge.
    pub const INPUTS_MAX: u64 = 64;

    /// Builds a layout from the ranges of segments to merge. Returns `None` if the ranges are invalid, unsorted or too
    /// many.
    pub fn of(spans: Vec<MergedSpan>) -> Option<Layout> {
        let fits = spans.len() <= Layout::SPANS_MAX && spans.iter().all(MergedSpan::is_valid);
        let ascends = spans.windows(2).all(|pair| pair[0].last < pair[1].first);
        (fits && ascends).then_some(Layout { spans })
    }

    /// The ranges of segments that are each merged into one segment, oldest first.
    pub fn spans(&self) -> &[MergedSpan] {
        &self.spans
    }

    /// Returns [`MergedSpan::drops`] for the merge that includes the segment numbered `seal`. The result is a segment
    /// number: the merge drops the data that had already been removed when that segment was written. 0 means that
    /// nothing is dropped.
    pub fn drops_of(&self, seal: SegmentOrdinal) -> SegmentOrdinal {
        let place = self.spans.partition_point(|span| span.last < seal);
        self.spans.get(place).filter(|span| span.first <= seal).map_or(SegmentOrdinal(0), |span| span.drops)
    }

    /// Adds a compaction to the segment layout. `new` either merges whole segments into one segment of the next
    /// compaction level, or rewrites one segment to drop more removed data. No segment number in `new` may exceed
    /// `sealed`, the number of the newest segment. Repeating an earlier request succeeds. A request can never bring
    /// back data that was already dropped.
    pub fn merge(&mut self, new: MergedSpan, sealed: SegmentOrdinal) -> Result<(), Refusal> {
        if !new.is_valid() || new.last > sealed || new.drops > sealed {
            return Err(Refusal::MergeMisfit);
        }
        let from = self.spans.partition_point(|span| span.last < new.first);
        let to = self.spans.partition_point(|span| span.first <= new.last);
        let same = |span: &MergedSpan| (span.first, span.last, span.level) == (new.first, new.last, new.level);
        if let [known] = &mut self.spans[from..to]
            && same(known)
        {
            if new.drops > known.drops {
                *known = new;
            }
            return Ok(());
        }
        if self.spans[from..to].iter().any(|span| span.drops > new.drops) {
            return Err(Refusal::MergeMisfit);
        }
        match count_input_segments(&new, &self.spans[from..to]) {
            Some(1) if new.level == Level(0) => {}
            Some(2..=Layout::INPUTS_MAX) => {}
            _ => return Err(Refusal::MergeMisfit),
        }
        if self.spans.len() + 1 - (to - from) > Layout::SPANS_MAX {
            return Err(Refusal::LimitReached);
        }
        self.spans.splice(from..to, [new]);
        Ok(())
    }
}

/// The number of input segments of the merge `new`. Returns `None` unless the merge's range is exactly covered by
/// segments of the next lower compaction level. `overlapped` lists all existing merge ranges that overlap `new`.
fn count_input_segments(new: &MergedSpan, overlapped: &[MergedSpan]) -> Option<u64> {
    if new.level <= Level(1) {
        // The inputs are segments that have never been merged. An overlapping range at compaction level 0 is allowed,
        // because it is only a rewrite of one such segment.
        return overlapped.iter().all(|span| span.level == Level(0)).then_some(new.last.0 - new.first.0 + 1);
    }
    let below = Level(new.level.0 - 1);
    let (first, last) = (overlapped.first()?, overlapped.last()?);
    let is_whole = (first.first, last.last) == (new.first, new.last);
    let is_below = overlapped.iter().all(|span| span.level == below);
    let follows = overlapped.windows(2).all(|pair| pair[0].last.next() == pair[1].first);
    (is_whole && is_below && follows).then_some(overlapped.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEWEST_SEGMENT: SegmentOrdinal = SegmentOrdinal(100);

    fn sample_merged_span(first: u64, last: u64, level: u8) -> MergedSpan {
        let [first, last] = [first, last].map(SegmentOrdinal);
        let (drops, heads_above) = (SegmentOrdinal(0), LogIndex(0));
        MergedSpan { first, last, level: Level(level), asked_at: LogIndex(7), drops, heads_above }
    }

    fn layout(spans: &[(u64, u64, u8)]) -> Layout {
        let mut layout = Layout::default();
        for (first, last, level) in spans {
            layout.merge(sample_merged_span(*first, *last, *level), NEWEST_SEGMENT).unwrap();
        }
        layout
    }

    #[test]
    fn merges_cover_whole_segments_at_every_level() {
        let layout = layout(&[(1, 4, 1), (9, 12, 1), (5, 8, 1), (1, 8, 2)]);
        assert_eq!(layout.spans(), [sample_merged_span(1, 8, 2), sample_merged_span(9, 12, 1)]);
        assert_eq!(Layout::of(layout.spans().to_vec()), Some(layout));
    }

    #[test]
    fn a_merge_with_an_invalid_segment_range_leaves_the_layout_unchanged() {
        let before = layout(&[(3, 6, 1), (7, 10, 1), (12, 15, 1)]);
        let misfits = [
            (0, 2, 1),    // seals count from 1
            (1, 1, 1),    // nothing to merge
            (2, 1, 1),    // backwards
            (99, 101, 1), // not sealed yet
            (20, 84, 1),  // more than 64
            (1, 3, 1),    // part of a merge
            (3, 11, 2),   // a seal among merges
            (7, 15, 2),   // a hole between merges
            (3, 10, 3),   // not of the level below
            (3, 10, 0),   // a seal is no merge
            (3, 6, 2),    // one input
        ];
        for (first, last, level) in misfits {
            let mut layout = before.clone();
            let refused = layout.merge(sample_merged_span(first, last, level), NEWEST_SEGMENT);
            assert_eq!((refused, layout), (Err(Refusal::MergeMisfit), before.clone()), "{first}-{last} L{level}");
        }
    }

    fn merge_range_with_deletions_upto(first: u64, last: u64, level: u8, drops: u64) -> MergedSpan {
        MergedSpan { drops: SegmentOrdinal(drops), ..sample_merged_span(first, last, level) }
    }

    #[test]
    fn a_segment_is_rewritten_when_a_merge_applies_newer_deletions() {
        let mut layout = layout(&[(1, 4, 1)]);
        for (new, drops) in [
            (merge_range_with_deletions_upto(1, 4, 1, 9), 9),
            (merge_range_with_deletions_upto(1, 4, 1, 7), 9),
            (merge_range_with_deletions_upto(1, 4, 1, 12), 12),
        ] {
            layout.merge(new, NEWEST_SEGMENT).unwrap();
            assert_eq!(layout.drops_of(SegmentOrdinal(3)), SegmentOrdinal(drops));
        }
        layout.merge(merge_range_with_deletions_upto(6, 6, 0, 12), NEWEST_SEGMENT).unwrap();
        assert_eq!([4, 5, 6, 7].map(|seal| layout.drops_of(SegmentOrdinal(seal)).0), [12, 0, 12, 0]);
        assert_eq!(Layout::of(layout.spans().to_vec()), Some(layout.clone()));
        layout.merge(merge_range_with_deletions_upto(5, 8, 1, 12), NEWEST_SEGMENT).unwrap();
        assert_eq!(
            layout.spans(),
            [merge_range_with_deletions_upto(1, 4, 1, 12), merge_range_with_deletions_upto(5, 8, 1, 12)]
        );
    }

    #[test]
    fn a_merge_cannot_restore_dropped_records() {
        let mut layout = layout(&[(1, 4, 1), (5, 8, 1)]);
        layout.merge(merge_range_with_deletions_upto(5, 8, 1, 20), NEWEST_SEGMENT).unwrap();
        let before = layout.clone();
        let misfits = [
            merge_range_with_deletions_upto(1, 8, 2, 19), // drops less than one of its inputs
            sample_merged_span(1, 8, 2),                  // nothing
            merge_range_with_deletions_upto(9, 12, 1, 11), // not all of its own
            merge_range_with_deletions_upto(9, 12, 1, 101),
            merge_range_with_deletions_upto(9, 9, 0, 0),
            merge_range_with_deletions_upto(9, 10, 0, 20),
            merge_range_with_deletions_upto(5, 5, 0, 20), // part of a merge
        ];
        for misfit in misfits {
            assert_eq!(
                (layout.merge(misfit, NEWEST_SEGMENT), &layout),
                (Err(Refusal::MergeMisfit), &before),
                "{misfit:?}"
            );
        }
        layout.merge(merge_range_with_deletions_upto(1, 8, 2, 20), NEWEST_SEGMENT).unwrap();
    }

    #[test]
    fn a_repeated_merge_request_changes_nothing() {
        let mut layout = layout(&[(1, 4, 1)]);
        layout.merge(MergedSpan { asked_at: LogIndex(9), ..sample_merged_span(1, 4, 1) }, NEWEST_SEGMENT).unwrap();
        assert_eq!(layout.spans(), [sample_merged_span(1, 4, 1)], "as of the first time");
    }

    #[test]
    fn a_layout_is_bounded() {
        let spans = (0..Layout::SPANS_MAX as u64).map(|n| sample_merged_span(2 * n + 1, 2 * n + 2, 1)).collect();
        let mut layout = Layout::of(spans).unwrap();
        let sealed = SegmentOrdinal(1 << 20);
        assert_eq!(layout.merge(sample_merged_span(1 << 19, (1 << 19) + 1, 1), sealed), Err(Refusal::LimitReached));
        layout.merge(sample_merged_span(1, 8, 2), sealed).unwrap();
        layout.merge(sample_merged_span(1 << 19, (1 << 19) + 1, 1), sealed).unwrap();
    }

    #[test]
    fn overlapping_spans_are_rejected() {
        assert_eq!(Layout::of(vec![sample_merged_span(1, 4, 1), sample_merged_span(4, 8, 1)]), None);
        assert_eq!(Layout::of(vec![sample_merged_span(5, 8, 1), sample_merged_span(1, 4, 1)]), None);
        assert_eq!(Layout::of(vec![sample_merged_span(1, 4, 0)]), None);
    }
}
