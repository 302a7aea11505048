//! One compaction step, which merges segments or rewrites one. The replicated state says which segments a shard should
//! have, and each step brings the shard's files closer to that.
//!
//! ```text
//!   layout of the state ----> plan ----> segment, directory synced ----> manifest synced ----> readers look there
//! ```
//!
//! Invariants: a merge request is stored in a state row, and the merge runs only after that row is in a published
//! segment. So the state restored from segments after a crash includes the request for every completed merge. A crash
//! leaves either the old segments or the new one, complete in both cases.

use std::collections::BTreeSet;
use std::sync::Arc;

use logstore::id::{LogIndex, SegmentOrdinal};
use logstore::io::Disk;
use logstore::merge::{DropRules, MergePlan, MergeRun};
use logstore::segment::{BuildOptions, SegmentInfo};
use logstore::{Manifest, SegmentSet};

use super::{drops, redactions};
use crate::state::{Layout, MergedSpan};
use crate::{Error, Result};

/// Returns the oldest merge or rewrite in `layout` that is ready to run. It is ready if the log entry that requested it
/// is already in a published segment, and its output is not yet in the manifest.
pub(in crate::shard::sealing) fn next_runnable_merge(layout: &Layout, manifest: &Manifest) -> Option<MergedSpan> {
    let known = manifest.checkpoint()?.seal.index;
    // A planned merge must cover whole segments. If its boundaries do not match the segments, then the segments do not
    // belong to this shard, and the merge is skipped.
    let fits = |span: &&MergedSpan| span.asked_at <= known && covers_whole_segments(manifest, span);
    unfinished_merges(layout, manifest).filter(fits).min_by_key(|span| span.asked_at).copied()
}

/// The merges and segment rewrites that the log has requested (`layout`), but whose output is not in this replica's
/// manifest yet.
pub(in crate::shard::sealing) fn unfinished_merges<'a>(
    layout: &'a Layout,
    manifest: &'a Manifest,
) -> impl Iterator<Item = &'a MergedSpan> {
    let has = |span: &MergedSpan| {
        let place = manifest.position(span.first);
        place.is_some_and(|place| manifest.segments()[place].span.last >= span.last)
    };
    let is_carried = |span: &MergedSpan| span.drops.0 == 0 || span.asked_at <= manifest.carried();
    layout.spans().iter().filter(move |span| !has(span) || !is_carried(span))
}

/// Whether all pending compactions must wait for the next `Seal` command. A compaction can run only once its plan is
/// stored in a segment file, which a `Seal` writes. False if none is pending.
pub(crate) fn all_merges_wait_for_seal(layout: &Layout, manifest: &Manifest) -> bool {
    let known = manifest.checkpoint().map_or(LogIndex(0), |checkpoint| checkpoint.seal.index);
    unfinished_merges(layout, manifest).map(|span| span.asked_at).min().is_some_and(|oldest| oldest > known)
}

/// Returns the completed part of `layout`: the requested segment merges and rewrites whose output is already in the
/// manifest.
pub(in crate::shard::sealing) fn layout_of_finished_merges(layout: &Layout, manifest: &Manifest) -> Layout {
    let missing: BTreeSet<_> = unfinished_merges(layout, manifest).map(|span| span.first).collect();
    let spans = layout.spans().iter().filter(|span| !missing.contains(&span.first));
    Layout::of(spans.copied().collect()).unwrap_or_default()
}

fn covers_whole_segments(manifest: &Manifest, span: &MergedSpan) -> bool {
    plan_with_drop_rules(manifest, span, DropRules::default()).is_some()
}

fn plan_with_drop_rules(manifest: &Manifest, span: &MergedSpan, rules: DropRules) -> Option<MergePlan> {
    MergePlan::of_seals(manifest, span.first..=span.last, span.level, rules, span.asked_at)
}

/// Builds the plan for merging the range of segment numbers in `span`, including the rules for dropping removed data.
/// Reads files.
pub(in crate::shard::sealing) fn build_merge_plan(set: &SegmentSet, span: &MergedSpan) -> Result<MergePlan> {
    let rules = match span.drops {
        SegmentOrdinal(0) => DropRules::default(),
        upto => drops::build_drop_rules(set, (span.first, span.last), upto, span.heads_above)?,
    };
    let shard = set.manifest().shard();
    plan_with_drop_rules(set.manifest(), span, rules).ok_or_else(|| Error::Raft {
        shard,
        what: format!(
            "seals {} to {} do not match any run of segments (each seal writes one segment, and a merge must \
             cover whole segments)",
            span.first, span.last
        ),
    })
}

/// Writes the merged segment, without adding it to the manifest. Stops with [`logstore::Error::Cancelled`] when
/// `should_continue` returns false.
pub(in crate::shard::sealing) fn write_merged_segment(
    disk: &Arc<dyn Disk>,
    set: &SegmentSet,
    (plan, span): (&MergePlan, &MergedSpan),
    pace: &mut dyn FnMut(u64),
    should_continue: &dyn Fn() -> bool,
) -> Result<SegmentInfo> {
    let options = BuildOptions::default();
    let mut pace = |bytes| pace(bytes);
    let with = MergeRun { disk, set, options: &options, pace: &mut pace };
    Ok(logstore::merge::run_merge_with_edits(
        plan,
        with,
        &[],
        &redactions::build_redaction_rules(set, span)?,
        should_continue,
    )?)
}
