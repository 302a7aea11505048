//! Executes a merge plan.
//!
//! Invariants: only one block of each input segment is in memory at a time. Records are written in order of their
//! conversation's hash bucket, then its id. A conversation's records are taken from the oldest segment first, which
//! puts them in seq_id order. The input segments are not modified.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::iter::Peekable;
use std::sync::Arc;

use super::k_way::{KWayMerge, SortedRowSource};
use super::plan::MergePlan;
use super::{DropRules, heads};
use crate::id::{Bucket, ConversationId, SegmentOrdinal};
use crate::io::Disk;
use crate::segment::{
    BuildOptions, DeltaRow, Item, Items, NewSegment, Pace, Segment, SegmentBuilder, SegmentId, SegmentInfo,
};
use crate::segment_set::SegmentSet;
use crate::{Error, Result};

/// The context that a merge needs besides its plan.
pub struct MergeRun<'a> {
    /// The disk to which the new segment is written.
    pub disk: &'a Arc<dyn Disk>,
    /// The segments of the shard.
    pub set: &'a SegmentSet,
    /// Size options for the segment's blocks and buffers. The segment's content does not depend on them.
    pub options: &'a BuildOptions,
    /// A callback that limits the merge's write rate. It is called before each write, with the number of bytes to be
    /// written.
    pub pace: &'a mut Pace<'a>,
}

/// A hook that lets the caller transform the records and state rows that a merge writes, after the plan's drop rules
/// were applied. Logstore itself never interprets a record body or a state row.
///
/// Both methods must be pure functions, or the replicas would end up with different segments.
pub trait MergeEdit {
    /// Returns the item to write in place of `item`. Its conversation and seq must not change.
    fn item(&self, item: Item) -> Item {
        item
    }

    /// Lets a merge rewrite a state row. Given the row's newest version, returns the row to write to the merged
    /// segment. The key must not change.
    fn row(&self, row: DeltaRow) -> DeltaRow {
        row
    }
}

/// A [`MergeEdit`] that changes nothing.
struct NoOpMergeEdit;

impl MergeEdit for NoOpMergeEdit {}

/// Writes the merged segment. No manifest lists it yet; see [`crate::Manifest::merged`].
pub fn run(plan: &MergePlan, with: MergeRun<'_>) -> Result<SegmentInfo> {
    run_while(plan, with, &|| true)
}

/// Like [`run`], but fails with [`Error::Cancelled`] once the callback `goes_on` returns false. The callback is called
/// for each conversation and each state row.
pub fn run_while(plan: &MergePlan, with: MergeRun<'_>, goes_on: &dyn Fn() -> bool) -> Result<SegmentInfo> {
    run_merge_with_edits(plan, with, &[], &NoOpMergeEdit, goes_on)
}

/// Like [`run`], with additional state rows, sorted by key, that override those of the inputs.
pub fn run_with_rows(plan: &MergePlan, with: MergeRun<'_>, rows: &[DeltaRow]) -> Result<SegmentInfo> {
    run_merge_with_edits(plan, with, rows, &NoOpMergeEdit, &|| true)
}

/// Runs a merge with every option: additional state rows as in [`run_with_rows`], cancellation as in [`run_while`], and
/// the caller's changes to the data ([`MergeEdit`]).
pub fn run_merge_with_edits(
    plan: &MergePlan,
    with: MergeRun<'_>,
    rows: &[DeltaRow],
    edit: &dyn MergeEdit,
    goes_on: &dyn Fn() -> bool,
) -> Result<SegmentInfo> {
    let MergeRun { disk, set, options, pace } = with;
    let inputs = plan.inputs.iter().map(|id| find_input_segment(set, plan, id)).collect::<Result<Vec<_>>>()?;
    let (Some(first), Some(last)) = (inputs.first(), inputs.last()) else {
        return Err(Error::BadPlan { plan: plan.to_string(), what: "the plan has no input segments".to_owned() });
    };
    if inputs.windows(2).any(|pair| pair[0].span().last.next() != pair[1].span().first) {
        return Err(Error::BadPlan {
            plan: plan.to_string(),
            what: "the input segments are not consecutive".to_owned(),
        });
    }
    let span = plan.span(&first.span(), &last.span());
    let new = NewSegment {
        disk,
        span,
        log_time: last.info().log_time,
        options,
        previous: &|conversation| find_previous_segment(&inputs, conversation),
        heads: plan.has_heads.then(|| heads::inherited_newest_record_rows(set, span.first, span.last)).transpose()?,
        pace,
    };
    let mut builder = SegmentBuilder::create(new)?.allowing_time_to_fall();
    merge_records(&inputs, &plan.rules, edit, &mut builder, goes_on)?;
    push_delta(&inputs, rows, plan.drops_tombstones, edit, &mut builder, goes_on)?;
    builder.finish()
}

fn find_input_segment(set: &SegmentSet, plan: &MergePlan, id: &SegmentId) -> Result<Arc<Segment>> {
    let segment =
        set.segment(id.first).filter(|segment| segment.info().id() == *id && segment.span().shard == plan.shard);
    let missing = || Error::BadPlan { plan: plan.to_string(), what: format!("there is no segment {id}") };
    segment.cloned().ok_or_else(missing)
}

/// Returns the link from the merged segment to the previous segment that holds the conversation. The link is copied
/// from the oldest input segment that contains the conversation.
fn find_previous_segment(inputs: &[Arc<Segment>], conversation: ConversationId) -> Result<Option<SegmentOrdinal>> {
    for input in inputs {
        if let Some(row) = input.find(conversation)? {
            return Ok(Some(row.previous_segment).filter(|previous| previous.0 > 0));
        }
    }
    Ok(None)
}

fn check_cancelled(goes_on: &dyn Fn() -> bool) -> Result<()> {
    if goes_on() { Ok(()) } else { Err(Error::Cancelled) }
}

fn merge_records(
    inputs: &[Arc<Segment>],
    rules: &DropRules,
    edit: &dyn MergeEdit,
    builder: &mut SegmentBuilder<'_>,
    goes_on: &dyn Fn() -> bool,
) -> Result<()> {
    let mut sources: Vec<_> = inputs.iter().map(|input| input.items().peekable()).collect();
    let mut turns = BinaryHeap::new();
    for (place, source) in sources.iter_mut().enumerate() {
        turns.extend(next_heap_key(place, source)?);
    }
    while let Some(Reverse((key, place))) = turns.pop() {
        check_cancelled(goes_on)?;
        let source = &mut sources[place];
        while let Some(item) = source.next_if(|item| item.as_ref().map_or(true, |item| sort_key(item) == key)) {
            builder.push(edit.item(rules.apply(item?)))?;
        }
        turns.extend(next_heap_key(place, source)?);
    }
    Ok(())
}

/// A key in the merge heap: the next conversation of an input segment, and that input's index. For the same
/// conversation, the oldest input comes first.
type HeapKey = Reverse<((Bucket, ConversationId), usize)>;

fn next_heap_key(place: usize, source: &mut Peekable<Items>) -> Result<Option<HeapKey>> {
    match source.next_if(Result::is_err) {
        Some(Err(error)) => Err(error),
        _ => Ok(source.peek().and_then(|item| item.as_ref().ok()).map(|item| Reverse((sort_key(item), place)))),
    }
}

fn sort_key(item: &Item) -> (Bucket, ConversationId) {
    (item.conversation().bucket(), item.conversation())
}

fn push_delta(
    inputs: &[Arc<Segment>],
    rows: &[DeltaRow],
    drops_tombstones: bool,
    edit: &dyn MergeEdit,
    builder: &mut SegmentBuilder<'_>,
    goes_on: &dyn Fn() -> bool,
) -> Result<()> {
    let sources = inputs.iter().map(|input| Box::new(input.delta_rows()) as SortedRowSource<'_, DeltaRow>);
    let newest = Box::new(rows.iter().cloned().map(Ok)) as SortedRowSource<'_, DeltaRow>;
    for row in KWayMerge::new(sources.chain([newest]), |row: &DeltaRow| row.key.clone())? {
        let row = edit.row(row?);
        check_cancelled(goes_on)?;
        if row.value.is_some() || !drops_tombstones {
            builder.push_delta(&row)?;
        }
    }
    Ok(())
}
