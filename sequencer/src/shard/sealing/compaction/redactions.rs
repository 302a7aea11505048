//! Reads the redaction notes in segments. These rows say which text compaction must remove. They are used to
//! build a compaction's redaction rules, and to find the segments that must be rewritten.
//!
//! Invariant: each compaction plan names a `Seal` command (a point at which log entries were moved to a segment). The
//! compaction applies only the redactions, and other removals of data, that were recorded up to that command. A
//! redacted row is dropped only from segments that end before the redaction's log entry, because the segment with that
//! entry holds the row's current version.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use logstore::SegmentSet;
use logstore::id::{LogIndex, SegmentOrdinal};
use logstore::segment::Segment;

use super::drops::{self, SegmentAwaitingRewrite};
use super::quotes;
use crate::Result;
use crate::redaction::{RedactionRules, redacted_records};
use crate::state::{Key, Layout, MergedSpan, RedactionTarget};
use crate::store::Row;

/// Builds the rules that say which copies of erased text a compaction must remove. Rules that affect none of its input
/// segments are left out. This function reads files.
pub(in crate::shard::sealing) fn build_redaction_rules(set: &SegmentSet, span: &MergedSpan) -> Result<RedactionRules> {
    let within = |segment: &&Arc<Segment>| segment.span().last >= span.first && segment.span().first <= span.last;
    let inputs: Vec<_> = set.segments().iter().filter(within).collect();
    let drops_quoted_texts = quotes::are_dropped_at(set, span.drops)?;
    let mut rules = RedactionRules { drops_quoted_texts, ..RedactionRules::default() };
    for noted in set.segments().iter().filter(|segment| segment.span().last <= span.drops) {
        add_redaction_rules(&mut rules, noted, LogIndex(0), &inputs)?;
    }
    Ok(rules)
}

/// Adds to `found` the segments that still hold text which a command after log index `after` has ordered removed.
/// Returns the index up to which no redaction needs a rewrite. Reads from disk.
pub(in crate::shard::sealing) fn add_segments_with_redacted_data(
    set: &SegmentSet,
    layout: &Layout,
    after: LogIndex,
    is_erasure: bool,
    found: &mut BTreeMap<SegmentOrdinal, SegmentAwaitingRewrite>,
) -> Result<LogIndex> {
    let (mut done_upto, mut is_any_found) = (after, false);
    for noted in set.segments().iter().filter(|segment| segment.span().upto > after) {
        if any_applied_redaction_matches(noted, |_, index| index > after)? {
            is_any_found |= add_segments_redacted_by(noted, set, layout, (after, is_erasure), found)?;
        }
        if !is_any_found {
            done_upto = noted.span().upto;
        }
    }
    Ok(done_upto)
}

/// Adds the segments that the redactions in the segment `noted` affect. Returns false if they surely affect none.
fn add_segments_redacted_by(
    noted: &Arc<Segment>,
    set: &SegmentSet,
    layout: &Layout,
    (after, is_erasure): (LogIndex, bool),
    found: &mut BTreeMap<SegmentOrdinal, SegmentAwaitingRewrite>,
) -> Result<bool> {
    let (last, since, mut is_any_found) = (noted.span().last, drops::time_of_notes(set, noted), false);
    let earlier = set.segments().iter().take_while(|segment| segment.span().first <= last);
    for segment in earlier.filter(|segment| layout.drops_of(segment.span().first) < last) {
        let is_known = |known: &SegmentAwaitingRewrite| known.erasure || (!is_erasure && known.since <= since);
        if found.get(&segment.span().first).is_some_and(is_known) {
            is_any_found = true;
            continue;
        }
        let mut rules = RedactionRules::default();
        add_redaction_rules(&mut rules, noted, after, &[segment])?;
        if rules.affects(segment)? {
            drops::mark_segment(found, segment, since).erasure |= is_erasure;
            is_any_found = true;
        }
    }
    Ok(is_any_found)
}

/// The encoded keys of the rows whose versions in `segment` are redacted by a later segment. Reads files.
pub(in crate::shard::sealing) fn rows_redacted_later(
    set: &SegmentSet,
    segment: &Arc<Segment>,
) -> Result<BTreeSet<Bytes>> {
    let mut keys = BTreeSet::new();
    let later = set.segments().iter().filter(|noted| noted.span().first > segment.span().last);
    for note in later.flat_map(read_redaction_notes) {
        if let (RedactionTarget::Row(key), _) = note? {
            keys.extend(Some(key.encode()).filter(|key| segment.delta_may_hold(key)));
        }
    }
    Ok(keys)
}

/// Whether a log entry with an index above `after` removed text from any state row. Reads files.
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
            (RedactionTarget::Row(key), index) if inputs_upto < index => {
                let key = Some(key.encode()).filter(|key| inputs.iter().any(|input| input.delta_may_hold(key)));
                rules.rows.extend(key);
            }
            (target, _) => {
                if let Some((conversation, first, last)) = redacted_records(&target)
                    && drops::any_segment_has_records(inputs, conversation, first, last.next())?
                {
                    rules.add_for_records(&target);
                }
            }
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
