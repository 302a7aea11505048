//! Finds the segments that still hold removed data, and builds the drop rules for a compaction plan.
//!
//! Each `Seal` command writes a segment, and stores "removal notes" among that segment's changed state rows. These
//! notes list what was trimmed, recalled or erased since the previous `Seal`. They are sorted, stored separately, and
//! never held in memory.
//!
//! Invariant: every replica finds the same removal notes for a compaction plan, whenever it runs the plan. Each plan
//! names the last `Seal` whose notes it applies. Only a later plan can produce a segment that mixes notes from before
//! and after that `Seal`, and plans run in log order.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use logstore::SegmentSet;
use logstore::id::{ConversationId, ConversationName, LogIndex, SegmentOrdinal, SeqId, TimeMs, UserId};
use logstore::merge::DropRules;
use logstore::segment::{SealedRecord, Segment};
use parking_lot::Mutex;

use super::expiry;
use crate::redaction::any_record_with_body;
use crate::state::{Erasure, Key, Layout, OwnRow};
use crate::store::Row;
use crate::{Error, Result};

/// A segment that still contains deleted data. Compaction must rewrite it without that data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentAwaitingRewrite {
    /// Identifies the segment by the number of the first `Seal` command whose data it holds.
    pub(crate) segment: SegmentOrdinal,
    /// The age of the oldest removed data that is still in this segment, given as the log timestamp of the `Seal`
    /// command that recorded its removal.
    pub(crate) since: TimeMs,
    /// Whether an erasure is pending. An erasure does not wait to be batched with other removals.
    pub(crate) erasure: bool,
}

/// The segments in which some erased users have no record, not even where they were never members. Finding that out
/// reads much of a segment, so it is done only once.
#[derive(Clone, Default)]
pub(crate) struct CleanSegments {
    erasures: BTreeMap<UserId, LogIndex>,
    segments: Vec<Weak<Segment>>,
}

/// A row that tells compaction which data was removed. It is stored in the next segment written after the removal, and
/// in the segments that this one is merged into.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RemovalTombstone {
    Trimmed(ConversationId, SeqId),
    Recalled(ConversationId, SeqId),
    Erased(UserId, LogIndex),
}

/// Builds the rules that say which data to drop when the segments numbered `first..=last` are merged or rewritten. The
/// rules come from the removals recorded in the segments numbered up to `upto`. Rules that affect no conversation in
/// `first..=last` are omitted. This function reads files.
pub(crate) fn build_drop_rules(
    set: &SegmentSet,
    (first, last): (SegmentOrdinal, SegmentOrdinal),
    upto: SegmentOrdinal,
    heads_above: LogIndex,
) -> Result<DropRules> {
    let mut rules = DropRules { heads_above: Some(heads_above), ..DropRules::default() };
    let within = |segment: &&Arc<Segment>| segment.span().last >= first && segment.span().first <= last;
    let inputs: Vec<_> = set.segments().iter().filter(within).collect();
    for noted in set.segments().iter().filter(|segment| segment.span().last <= upto) {
        for note in read_removal_markers(noted) {
            add_drop_rule(&mut rules, note?, &inputs)?;
        }
    }
    rules.lifetimes = expiry::filter_lifetimes_to_segments(&inputs, expiry::read_lifetimes(set, upto)?)?;
    rules.now = expiry::confirmed_time_of_seal(set, upto)?;
    Ok(rules)
}

fn add_drop_rule(rules: &mut DropRules, note: RemovalTombstone, inputs: &[&Arc<Segment>]) -> Result<()> {
    match note {
        RemovalTombstone::Trimmed(conversation, before)
            if any_segment_has_records(inputs, conversation, SeqId(0), before)? =>
        {
            let kept = rules.trims.entry(conversation).or_default();
            *kept = before.max(*kept);
        }
        RemovalTombstone::Recalled(conversation, seq)
            if any_segment_has_records(inputs, conversation, seq, seq.next())? =>
        {
            rules.recalls.insert((conversation, seq));
        }
        RemovalTombstone::Erased(user, upto) => {
            let kept = rules.erasures.entry(user).or_default();
            *kept = upto.max(*kept);
        }
        RemovalTombstone::Trimmed(..) | RemovalTombstone::Recalled(..) => {}
    }
    Ok(())
}

/// Whether any of the segments holds a record of the conversation with a seq_id in `[from, before)`.
pub(in crate::shard::sealing) fn any_segment_has_records(
    inputs: &[&Arc<Segment>],
    conversation: ConversationId,
    from: SeqId,
    before: SeqId,
) -> Result<bool> {
    for input in inputs {
        if input.find(conversation)?.is_some_and(|row| row.first < before && row.last >= from) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the segments that still hold removed data that no compaction plan has dropped yet, oldest first. This reads
/// files.
///
/// The callback `of_user` returns the conversations in which a given user has a member row. `open` lists the unfinished
/// erasures. The other conversations are searched only for those erasures.
pub(crate) fn find_pending_drops(
    set: &SegmentSet,
    layout: &Layout,
    (open, clean): (&[Erasure], &Mutex<CleanSegments>),
    of_user: &dyn Fn(UserId) -> Result<Vec<ConversationId>>,
) -> Result<BTreeMap<SegmentOrdinal, SegmentAwaitingRewrite>> {
    let mut found = BTreeMap::<SegmentOrdinal, SegmentAwaitingRewrite>::new();
    let mut users = BTreeMap::new();
    for noted in set.segments() {
        // Select the segments that may still hold data whose removal is recorded in the segment `noted`. A removal
        // affects only data written before it, so skip segments later than `noted`. Also skip segments from which a
        // planned compaction already drops everything removed up to the end of `noted`.
        let behind = |segment: &&Arc<Segment>| {
            segment.span().first <= noted.span().last && layout.drops_of(segment.span().first) < noted.span().last
        };
        let behind: Vec<_> = set.segments().iter().filter(behind).collect();
        if behind.is_empty() {
            continue;
        }
        for note in read_removal_markers(noted) {
            let note = note?;
            if let RemovalTombstone::Erased(user, _) = note
                && let Entry::Vacant(unknown) = users.entry(user)
            {
                unknown.insert(of_user(user)?);
            }
            for segment in &behind {
                let first = segment.span().first;
                let erasure = matches!(note, RemovalTombstone::Erased(..));
                let is_known = found.get(&first).is_some_and(|known| known.erasure || !erasure);
                if !is_known && segment_has_removed_body(segment, note, &users)? {
                    mark_segment(&mut found, segment, time_of_notes(set, noted)).erasure |= erasure;
                }
            }
        }
    }
    let known = clean.lock().clone();
    *clean.lock() = add_segments_with_records_of_non_members(set, open, known, &mut found)?;
    Ok(found)
}

/// Returns the first seq_id that is kept of each trimmed conversation. Reads files.
pub(super) fn read_trims(set: &SegmentSet) -> Result<BTreeMap<ConversationId, SeqId>> {
    let mut trims = BTreeMap::<ConversationId, SeqId>::new();
    for note in set.segments().iter().flat_map(read_removal_markers) {
        if let RemovalTombstone::Trimmed(conversation, before) = note? {
            let known = trims.entry(conversation).or_default();
            *known = before.max(*known);
        }
    }
    Ok(trims)
}

/// Whether a segment that ends after log index `after` records a removal, or a conversation whose messages expire.
/// Reads files.
pub(crate) fn is_any_removal_noted_after(set: &SegmentSet, after: LogIndex) -> Result<bool> {
    let removals = [Key::removal_keys_start(), Key::removal_keys_end()];
    let tables = [removals, Key::lifetime_key_range(), Key::redaction_key_range()];
    let segments = set.segments().iter().filter(|segment| segment.span().upto > after);
    let mut notes = segments.flat_map(|segment| tables.iter().flat_map(|keys| read_delta_rows(segment, keys.clone())));
    Ok(notes.next().transpose()?.is_some())
}

/// Adds to `found` the segments with records that erased users wrote where they have no member row: notifications in
/// other users' system logs, and messages to a group from a watcher or from a plain import.
fn add_segments_with_records_of_non_members(
    set: &SegmentSet,
    open: &[Erasure],
    mut known: CleanSegments,
    found: &mut BTreeMap<SegmentOrdinal, SegmentAwaitingRewrite>,
) -> Result<CleanSegments> {
    let sealed_upto = set.segments().last().map_or(LogIndex(0), |segment| segment.span().upto);
    let noted: BTreeMap<_, _> =
        open.iter().filter(|erasure| erasure.upto <= sealed_upto).map(|erasure| (erasure.user, erasure.upto)).collect();
    let (newest, mut segments) = (noted.values().max().copied().unwrap_or_default(), Vec::new());
    if noted.iter().any(|(user, upto)| known.erasures.get(user) != Some(upto)) {
        known.segments.clear();
    }
    let is_erased = |record: &SealedRecord| {
        !record.kind.is_made() && noted.get(&record.sender).is_some_and(|upto| record.index <= *upto)
    };
    for segment in set.segments().iter().filter(|segment| segment.span().after < newest) {
        if found.get(&segment.span().first).is_some_and(|waiting| waiting.erasure) {
            continue;
        }
        let is_known = known.segments.iter().any(|clean| clean.as_ptr() == Arc::as_ptr(segment));
        if is_known || !any_record_outside_directs_matches(segment, &is_erased)? {
            segments.push(Arc::downgrade(segment));
        } else {
            mark_segment_for_erasure(found, segment);
        }
    }
    Ok(CleanSegments { erasures: noted, segments })
}

/// Records that a segment must be rewritten to remove an erased user's data.
pub(in crate::shard::sealing) fn mark_segment_for_erasure(
    found: &mut BTreeMap<SegmentOrdinal, SegmentAwaitingRewrite>,
    segment: &Segment,
) {
    mark_segment(found, segment, segment.info().log_time).erasure = true;
}

/// The time from which the removals that a segment records have waited. A merged segment has the time of its last seal,
/// so that of the segment before it counts.
pub(super) fn time_of_notes(set: &SegmentSet, noted: &Segment) -> TimeMs {
    if noted.span().first == noted.span().last {
        return noted.info().log_time;
    }
    let before = set.segment(SegmentOrdinal(noted.span().first.0 - 1));
    before.map_or(noted.info().first_time, |before| before.info().log_time)
}

/// Records that a segment holds data that was removed at the time `since`.
pub(super) fn mark_segment<'a>(
    found: &'a mut BTreeMap<SegmentOrdinal, SegmentAwaitingRewrite>,
    segment: &Segment,
    since: TimeMs,
) -> &'a mut SegmentAwaitingRewrite {
    let first = segment.span().first;
    let waiting = found.entry(first).or_insert(SegmentAwaitingRewrite { segment: first, since, erasure: false });
    waiting.since = waiting.since.min(since);
    waiting
}

fn any_record_outside_directs_matches(segment: &Segment, of: &dyn Fn(&SealedRecord) -> bool) -> Result<bool> {
    for row in segment.directory() {
        let row = row?;
        let is_direct = matches!(row.conversation.name(), Some(ConversationName::Direct(..)));
        if !is_direct && any_record_with_body(segment, row.conversation, (row.first, row.last), of)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the segment still holds a message body that should be dropped because of `note`, which describes a trim,
/// recall or erasure.
fn segment_has_removed_body(
    segment: &Segment,
    note: RemovalTombstone,
    users: &BTreeMap<UserId, Vec<ConversationId>>,
) -> Result<bool> {
    match note {
        RemovalTombstone::Trimmed(conversation, before) => {
            any_record_with_body(segment, conversation, (SeqId(1), SeqId(before.0.saturating_sub(1))), &|_| true)
        }
        RemovalTombstone::Recalled(conversation, seq) => {
            any_record_with_body(segment, conversation, (seq, seq), &|_| true)
        }
        RemovalTombstone::Erased(user, upto) => {
            let is_theirs =
                |record: &SealedRecord| record.sender == user && record.index <= upto && !record.kind.is_made();
            let conversations = users.get(&user).map(Vec::as_slice).unwrap_or_default();
            for conversation in conversations {
                if any_record_with_body(segment, *conversation, (SeqId(1), SeqId(u64::MAX)), &is_theirs)? {
                    return Ok(true);
                }
            }
            Ok(false)
        }
    }
}

/// Reads the state rows of a segment that record which data was trimmed, recalled or erased.
fn read_removal_markers(segment: &Arc<Segment>) -> impl Iterator<Item = Result<RemovalTombstone>> {
    read_delta_rows(segment, [Key::removal_keys_start(), Key::removal_keys_end()]).map(|row| match row? {
        (Key::Trimmed(_, conversation), Row::Trimmed(before)) => Ok(RemovalTombstone::Trimmed(conversation, before)),
        (Key::Recalled(_, conversation, seq), Row::Recalled) => Ok(RemovalTombstone::Recalled(conversation, seq)),
        (Key::Erased(user), Row::Erased(erased)) => Ok(RemovalTombstone::Erased(user, erased.upto)),
        (key, row) => unreachable!("a row's type must match its key: {key:?}, {row:?}"),
    })
}

/// Reads the shard's own row, as it was at the segment's last seal.
pub(super) fn read_own_row(segment: &Arc<Segment>) -> Result<Option<OwnRow>> {
    let key = Key::Shard.encode();
    let after_key = [&key[..], &[0]].concat().into();
    Ok(match read_delta_rows(segment, [key, after_key]).next().transpose()? {
        Some((_, Row::Shard(row))) => Some(row.own),
        _ => None,
    })
}

/// Iterates over the changed state rows stored in a segment (its state delta) whose keys are in `[first, end)`.
/// Tombstones are skipped.
pub(in crate::shard::sealing) fn read_delta_rows(
    segment: &Arc<Segment>,
    [first, end]: [Bytes; 2],
) -> impl Iterator<Item = Result<(Key, Row)>> {
    let shard = segment.span().shard;
    let rows = segment.delta_rows_from(&first);
    let rows = rows.take_while(move |row| row.as_ref().map_or(true, |row| row.key < end));
    rows.filter(move |row| row.as_ref().map_or(true, |row| row.key >= first && row.value.is_some())).map(move |row| {
        let row = row?;
        let bad = |bad: crate::Malformed| Error::Row {
            shard,
            key: format!("{:02x?}", row.key),
            offset: bad.offset,
            what: bad.what,
        };
        let key = Key::decode(&row.key).map_err(bad)?;
        let value = row.value.as_deref().unwrap_or_default();
        let decoded = Row::decode(&key, value).map_err(bad)?;
        Ok((key, decoded))
    })
}
