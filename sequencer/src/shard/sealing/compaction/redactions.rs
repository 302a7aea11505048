//! Reads the redaction notes in segments. These rows say which erased text compaction must remove. They are used to
//! build a compaction's redaction rules, and to find the segments that must be rewritten.
//!
//! Invariant: each compaction plan names a `Seal` command (a point at which log entries were moved to a segment). The
//! compaction applies only the redactions, and other removals of data, that were recorded up to that command. A
//! redacted row is dropped only from segments that end before the redaction's log entry, because the segment with that
//! entry holds the row's current version.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::{LogIndex, SegmentOrdinal};
use logstore::segment::Segment;

use super::drops::{self, SegmentAwaitingRewrite};
use crate::Result;
use crate::redaction::RedactionRules;
use crate::state::{Key, Layout, MergedSpan, RedactionTarget};
use crate::store::Row;

/// Builds the rules that say which copies of erased text a compaction must remove. Rules that affect none of its input
/// segments are left out. This function reads files.
pub(in crate::shard::sealing) fn build_redaction_rules(set: &SegmentSet, span: &MergedSpan) -> Result<RedactionRules> {
    let within = |segment: &&Arc<Segment>| segment.span().last >= span.first && segment.span().first <= span.last;
    let inputs: Vec<_> = set.segments().iter().filter(within).collect();
    let mut rules = RedactionRules::default();
    for noted in set.segments().iter().filter(|segment| segment.span().last <= span.drops) {
        add_redaction_rules(&mut rules, noted, LogIndex(0), &inputs)?;
    }
    Ok(rules)
}

/// Adds to `found` the segments that still hold text which a `Redact` command after log index `after` has ordered
/// removed. Reads from disk.
pub(in crate::shard::sealing) fn add_segments_with_redacted_data(
    set: &SegmentSet,
    layout: &Layout,
    after: LogIndex,
    found: &mut BTreeMap<SegmentOrdinal, SegmentAwaitingRewrite>,
) -> Result<()> {
    for noted in set.segments().iter().filter(|segment| segment.span().upto > after) {
        if !any_applied_redaction_matches(noted, |_, index| index > after)? {
            continue;
        }
        let last = noted.span().last;
        for segment in set.segments().iter().take_while(|segment| segment.span().first <= last) {
            let first = segment.span().first;
            if layout.drops_of(first) >= last || found.get(&first).is_some_and(|known| known.erasure) {
                continue;
            }
            let mut rules = RedactionRules::default();
            add_redaction_rules(&mut rules, noted, after, &[segment])?;
            if rules.affects(segment)? {
                drops::mark_segment_for_erasure(found, segment);
            }
        }
    }
    Ok(())
}

/// Whether a log entry with an index above `after` removed an erased user's text from any state row. Reads files.
pub(crate) fn is_any_row_redacted_after(set: &SegmentSet, after: LogIndex) -> Result<bool> {
    for noted in set.segments().iter().filter(|segment| segment.span().upto > after) {
        if any_applied_redaction_matches(noted, |note, index| matches!(note, RedactionTarget::Row(_)) && index > after)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads the redactions (removals of copies of an erased user's text) that are recorded in the segment `noted`. Adds to
/// `rules` those that come from log entries above the index `after` and affect the consecutive segments `inputs`.
fn add_redaction_rules(
    rules: &mut RedactionRules,
    noted: &Arc<Segment>,
    after: LogIndex,
    inputs: &[&Arc<Segment>],
) -> Result<()> {
    let inputs_upto = inputs.last().map_or(LogIndex(0), |input| input.span().upto);
    for note in read_redaction_notes(noted) {
        match note? {
            (_, index) if index <= after => {}
            (RedactionTarget::Record(conversation, seq, part), _)
                if drops::any_segment_has_records(inputs, conversation, seq, seq.next())? =>
            {
                rules.records.entry((conversation, seq)).or_default().insert(part);
            }
            (RedactionTarget::Row(key), index) if inputs_upto < index => {
                let key = Some(key.encode()).filter(|key| inputs.iter().any(|input| input.delta_may_hold(key)));
                rules.rows.extend(key);
            }
            _ => {}
        }
    }
    Ok(())
}

fn any_applied_redaction_matches(
    segment: &Arc<Segment>,
    is: impl Fn(&RedactionTarget, LogIndex) -> bool,
) -> Result<bool> {
    for note in read_redaction_notes(segment) {
        let (note, index) = note?;
        if is(&note, index) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn read_redaction_notes(segment: &Arc<Segment>) -> impl Iterator<Item = Result<(RedactionTarget, LogIndex)>> {
    drops::read_delta_rows(segment, Key::redaction_key_range()).map(|row| match row? {
        (Key::Redacted(note), Row::Redacted(index)) => Ok((*note, index)),
        (key, row) => unreachable!("a row's type must match its key: {key:?}, {row:?}"),
    })
}
