//! Merge planning. A plan says which segments are merged and how, and can be printed, replicated and compared.
//!
//! Invariants: the choice depends only on the manifest and the policy. The oldest sufficiently long run of segments is
//! chosen, so merges proceed from old to new and no segment waits forever.

use std::fmt;
use std::ops::{Range, RangeInclusive};

use super::DropRules;
use crate::id::{LogIndex, SegmentOrdinal, ShardId};
use crate::manifest::Manifest;
use crate::segment::{Level, SegmentId, SegmentInfo, Span};

/// The thresholds at which a merge is worth its write cost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergePolicy {
    /// The minimum number of consecutive level 0 (unmerged) segments that are merged into a level 1 segment.
    pub seals_min: usize,
    /// The maximum number of level 0 (unmerged) segments in one merge.
    pub seals_max: usize,
    /// The number of consecutive merged segments of the same level that are merged into one segment of the next level.
    pub merges_min: usize,
    /// The highest compaction level to which large segments are merged. Each additional level means that all data is
    /// rewritten once more.
    pub level_max: Level,
    /// Segments at `level_max` or above are still merged if the result is at most this many bytes, because keeping many
    /// small files costs more than rewriting them.
    pub small_bytes: u64,
    /// The maximum size in bytes of one merge, at any compaction level.
    pub bytes_max: u64,
}

impl Default for MergePolicy {
    fn default() -> Self {
        MergePolicy {
            seals_min: 16,
            seals_max: 64,
            merges_min: 8,
            level_max: Level(2),
            small_bytes: 256 << 20,
            bytes_max: 64 << 30,
        }
    }
}

/// A merge that every replica of a shard performs identically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergePlan {
    /// The shard whose segments are merged.
    pub shard: ShardId,
    /// The consecutive input segments, oldest first.
    pub inputs: Vec<SegmentId>,
    /// The compaction level of the merged segment.
    pub level: Level,
    /// The rules that determine which data the merge drops.
    pub rules: DropRules,
    /// The log index up to which trim, recall and erasure commands are reflected in `rules`, which say what data the
    /// merge drops.
    pub as_of: LogIndex,
    /// Whether the merged segment gets a heads table (the newest record of each conversation). This is true if no later
    /// segment has a heads table.
    pub has_heads: bool,
    /// Whether the merge may drop tombstones (deletion markers). It may if no older version of the deleted data
    /// remains.
    pub drops_tombstones: bool,
}

impl MergePolicy {
    /// Returns the plan for the next segment merge, or `None` if no merge is needed.
    pub fn plan(&self, manifest: &Manifest, rules: DropRules, as_of: LogIndex) -> Option<MergePlan> {
        let (places, level) = self.choose(manifest.segments())?;
        Some(MergePlan::plan_for_segment_range(manifest, places, level, rules, as_of))
    }

    /// The range of `segments` to merge, if any, and the level of the output.
    pub fn choose(&self, segments: &[SegmentInfo]) -> Option<(Range<usize>, Level)> {
        let mut at = 0;
        for run in segments.chunk_by(|a, b| a.span.level == b.span.level) {
            if let Some((start, count)) = self.find_segments_to_merge(run) {
                let first = at + start;
                return Some((first..first + count, Level(run[0].span.level.0 + 1)));
            }
            at += run.len();
        }
        None
    }

    /// Finds the oldest segments in `run` that are due for merging, and returns their start index and count. `run` is a
    /// sequence of adjacent segments of one compaction level.
    fn find_segments_to_merge(&self, run: &[SegmentInfo]) -> Option<(usize, usize)> {
        let level = run[0].span.level;
        let (min, max) =
            if level.0 == 0 { (self.seals_min, self.seals_max) } else { (self.merges_min, self.merges_min) };
        let bytes_max = if level < self.level_max { self.bytes_max } else { self.small_bytes.min(self.bytes_max) };
        if level.0 == u8::MAX {
            return None;
        }
        (0..run.len()).find_map(|start| {
            let mut bytes = 0;
            let fits = run[start..].iter().take(max).take_while(|info| {
                bytes += info.file_bytes;
                bytes <= bytes_max
            });
            Some((start, fits.count())).filter(|(_, count)| *count >= min.max(2))
        })
    }
}

impl MergePlan {
    /// Plans the rewrite of a single segment to remove the data that `rules` drops. Erasure of user data uses this when
    /// no merge is due.
    pub fn rewrite(
        manifest: &Manifest,
        segment: SegmentOrdinal,
        rules: DropRules,
        as_of: LogIndex,
    ) -> Option<MergePlan> {
        let place = manifest.position(segment)?;
        let level = manifest.segments()[place].span.level;
        Some(MergePlan::plan_for_segment_range(manifest, place..place + 1, level, rules, as_of))
    }

    /// Plans a merge of the segments that hold the data of the `Seal` commands numbered `seals`. (Each `Seal` writes
    /// one segment.) Returns `None` unless the range starts and ends exactly at segment boundaries.
    pub fn of_seals(
        manifest: &Manifest,
        seals: RangeInclusive<SegmentOrdinal>,
        level: Level,
        rules: DropRules,
        as_of: LogIndex,
    ) -> Option<MergePlan> {
        let (first, last) = (manifest.position(*seals.start())?, manifest.position(*seals.end())?);
        let segments = manifest.segments().get(first..=last)?;
        let held = (segments.first()?.span.first, segments.last()?.span.last);
        (held == seals.into_inner())
            .then(|| MergePlan::plan_for_segment_range(manifest, first..last + 1, level, rules, as_of))
    }

    fn plan_for_segment_range(
        manifest: &Manifest,
        places: Range<usize>,
        level: Level,
        rules: DropRules,
        as_of: LogIndex,
    ) -> MergePlan {
        let (inputs, later) = (&manifest.segments()[places.clone()], &manifest.segments()[places.end..]);
        let was_merged = level.0 > 0;
        MergePlan {
            shard: manifest.shard(),
            inputs: inputs.iter().map(SegmentInfo::id).collect(),
            level,
            rules,
            as_of,
            has_heads: was_merged && later.iter().all(|info| info.counts.heads.is_none()),
            drops_tombstones: was_merged && places.start == 0,
        }
    }

    /// The log range that the merged segment covers, given the ranges of the first and last input segments.
    pub(super) fn span(&self, first: &Span, last: &Span) -> Span {
        Span { last: last.last, level: self.level, upto: last.upto, ..*first }
    }
}

impl fmt::Display for MergePlan {
    /// Formats the plan as one line, for example: `shard 3: seals 1-16 (16 segments) -> L1, heads, no tombstones, drops
    /// nothing as of entry 900`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seals = (self.inputs.first().map(|id| id.first.0), self.inputs.last().map(|id| id.last.0));
        let (first, last) = (seals.0.unwrap_or(0), seals.1.unwrap_or(0));
        let (shard, count, level) = (self.shard, self.inputs.len(), self.level);
        write!(f, "shard {shard}: seals {first}-{last} ({count} segments) -> {level}")?;
        if self.has_heads {
            f.write_str(", heads")?;
        }
        if self.drops_tombstones {
            f.write_str(", no tombstones")?;
        }
        write!(f, ", drops {} as of entry {}", self.rules, self.as_of)
    }
}
