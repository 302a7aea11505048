//! Reapplies erasures made after a backup to its restored segments, before a node starts on them.
//!
//! ```text
//!   erasure notes of later backups ---> this backup's segments, without those bodies; the newest gets the notes too
//! ```
//!
//! Invariants:
//!
//! - The source segments are not changed.
//! - No resulting segment contains the body of a message by an erased user, or a copy of such a body.
//! - Record headers are kept, so that a client that resends a message still gets the original seq_id.
//! - The resulting segments record the erasures, so a backup of them includes the erasures too.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::{LogIndex, TimeMs, UserId};
use logstore::io::Disk;
use logstore::merge::{DropRules, MergePlan, MergeRun, run_merge_with_edits};
use logstore::segment::{BuildOptions, DeltaRow, Item, Segment, SegmentInfo};

use crate::redaction::{RedactionRules, search};
use crate::state::{ErasedRow, Key};
use crate::store::Row;
use crate::{Error, Redaction, Result};

pub use crate::redaction::Erased;

/// Reads from disk the user erasures that are recorded in a segment.
pub fn noted(segment: &Arc<Segment>) -> Result<Erased> {
    let shard = segment.span().shard;
    let mut erased = Erased::new();
    for row in segment.delta_rows_from(&Key::Erased(UserId(0)).encode()) {
        let row = row?;
        let bad = |bad: crate::Malformed| {
            let key = format!("{:02x?}", row.key);
            Error::Row { shard, key, offset: bad.offset, what: bad.what }
        };
        let key = Key::decode(&row.key).map_err(bad)?;
        match key {
            Key::Erased(user) => {
                let value = row.value.as_deref().unwrap_or_default();
                if let Row::Erased(one) = Row::decode(&key, value).map_err(bad)? {
                    erased.insert(user, one);
                }
            }
            // Iteration starts at a block boundary, so skip any rows that sort before the erasure rows.
            key if key < Key::Erased(UserId(0)) => {}
            _ => break,
        }
    }
    Ok(erased)
}

/// Returns each user's latest erasure that a shard's segments record. Reads files.
pub(super) fn erasures_recorded_in_segments(set: &SegmentSet) -> Result<Erased> {
    let mut recorded = Erased::new();
    for segment in set.segments() {
        recorded.extend(noted(segment)?);
    }
    Ok(recorded)
}

/// Returns the index of the last log entry whose timestamp is at or before `time`. Only entries that left data in
/// segment files are considered. Reads from disk.
pub fn last_entry_at(set: &SegmentSet, time: TimeMs) -> Result<LogIndex> {
    let mut last = LogIndex(0);
    for (place, segment) in set.segments().iter().enumerate() {
        if segment.info().log_time <= time {
            last = segment.span().upto;
            continue;
        }
        for item in segment.items() {
            match item? {
                Item::Record(record) if record.time <= time => last = last.max(record.index),
                Item::Record(_) | Item::Trimmed(_) => {}
            }
        }
        let is_set_back = set.segments()[place..].iter().any(|later| later.info().log_time < segment.info().log_time);
        if !is_set_back {
            break;
        }
    }
    Ok(last)
}

/// Writes a copy of every segment that holds erased message bodies to another disk, leaving those bodies out. The
/// newest segment is also rewritten if any erasure is not recorded in the segments yet. Returns the new segments. Each
/// replaces the old segment that covers the same range of segment numbers. Reads every record.
pub fn rewrite(disk: &Arc<dyn Disk>, set: &SegmentSet, erased: &Erased) -> Result<Vec<SegmentInfo>> {
    let missing = missing_erasures(set, erased)?;
    let (copies, rows) = plan_redactions(set, &missing)?;
    let in_newest = RedactionRules { records: copies.records.clone(), ..RedactionRules::default() };
    let erasures: BTreeMap<_, _> = erased.iter().map(|(user, one)| (*user, one.upto)).collect();
    let rules = DropRules { erasures, ..DropRules::default() };
    let mut rewritten = Vec::new();
    for (place, segment) in set.segments().iter().enumerate() {
        let is_newest = place + 1 == set.segments().len();
        let (copies, rows) = if is_newest { (&in_newest, &rows[..]) } else { (&copies, &[][..]) };
        if !rows.is_empty() || copies.affects(segment)? || has_data_to_drop(segment, &rules)? {
            rewritten.push(rewrite_segment(disk, set, segment, (rules.clone(), copies), rows)?);
        }
    }
    Ok(rewritten)
}

/// Returns the user erasures in `erased` that were requested after these segments were written, and so are not recorded
/// in them. An erasure that the segments do record is either finished or resumes when a node starts.
fn missing_erasures(set: &SegmentSet, erased: &Erased) -> Result<Erased> {
    let known = erasures_recorded_in_segments(set)?;
    let is_missing = |(user, one): &(&UserId, &ErasedRow)| known.get(*user).is_none_or(|known| known.asked < one.asked);
    Ok(erased.iter().filter(is_missing).map(|(user, one)| (*user, *one)).collect())
}

/// Plans the removal of copies of these users' text. Returns the rules that drop the copies, and the rows to add to the
/// newest segment, in key order. Some added rows record the erasures. The others are the current versions of rows whose
/// older versions are dropped. No `Key::Redacted` row is written, so this works at any format level.
fn plan_redactions(set: &SegmentSet, erased: &Erased) -> Result<(RedactionRules, Vec<DeltaRow>)> {
    let mut copies = RedactionRules::default();
    if erased.is_empty() {
        return Ok((copies, Vec::new()));
    }
    let found = search(set, erased, &|| true)?;
    for step in found.steps {
        match step {
            Redaction::Record { conversation, seq, part } => {
                copies.records.entry((conversation, seq)).or_default().insert(part);
            }
            Redaction::Row { key, .. } => copies.rows.extend([key.encode()]),
            Redaction::Searched { .. } => {}
            other => unreachable!("a restore cannot apply {other:?}"),
        }
    }
    let mut rows = found.rows;
    copies.rows.extend(rows.keys().map(Key::encode));
    rows.extend(erased.iter().map(|(user, one)| (Key::Erased(*user), Row::Erased(*one))));
    Ok((copies, rows.iter().map(|(key, row)| DeltaRow { key: key.encode(), value: Some(row.encode()) }).collect()))
}

fn has_data_to_drop(segment: &Arc<Segment>, rules: &DropRules) -> Result<bool> {
    for item in segment.items() {
        let item = item?;
        if rules.apply(item.clone()) != item {
            return Ok(true);
        }
    }
    Ok(false)
}

fn rewrite_segment(
    disk: &Arc<dyn Disk>,
    set: &SegmentSet,
    segment: &Segment,
    (rules, copies): (DropRules, &RedactionRules),
    rows: &[DeltaRow],
) -> Result<SegmentInfo> {
    let (manifest, first) = (set.manifest(), segment.span().first);
    let plan = MergePlan::rewrite(manifest, first, rules, segment.span().upto);
    let plan = plan.ok_or_else(|| Error::Raft {
        shard: manifest.shard(),
        what: format!("no segment contains seal {first} (a numbered flush of the journal)"),
    })?;
    let options = BuildOptions::default();
    Ok(run_merge_with_edits(
        &plan,
        MergeRun { disk, set, options: &options, pace: &mut |_| {} },
        rows,
        copies,
        &|| true,
    )?)
}
