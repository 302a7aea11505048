//! Drops the bodies of expired messages. Determines the time against which compaction checks expiry, and finds the
//! segments that hold expired bodies.
//!
//! Invariants:
//!
//! - Each `Seal` command (which moves recent log entries to a segment file) records the message lifetime settings of
//!   the conversations that were active since the previous `Seal`.
//! - A compaction plan names a `Seal` command and drops the messages that had expired by then, using the lifetimes
//!   recorded up to that `Seal`. Every replica therefore drops the same data.
//! - Expiry is judged by confirmed time, so a jump of the clock drops nothing.
//! - A segment is not rewritten each time a message expires, but once the first of them has waited for a batch.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::id::{ConversationId, SegmentOrdinal, SeqId, TimeMs};
use logstore::segment::{DirectoryRow, SealedRecord, Segment};
use logstore::{Lifetime, SegmentSet};

use super::drops::{SegmentAwaitingRewrite, any_segment_has_records, mark_segment, read_delta_rows, read_own_row};
use crate::Result;
use crate::redaction::any_record_with_body;
use crate::state::{Key, Layout};
use crate::store::Row;

/// While a conversation's messages are still expiring, an operator's compaction leaves a segment alone that was rewritten
/// this recently. It would otherwise never end.
const REWRITE_INTERVAL_MIN_MS: u64 = 10 * 60 * 1000;

/// The message lifetimes of each conversation that has expiring messages.
pub(in crate::shard::sealing) type Lifetimes = BTreeMap<ConversationId, Vec<Lifetime>>;

/// Reads the message lifetimes that were recorded up to `Seal` command number `upto`. Does file I/O.
pub(in crate::shard::sealing) fn read_lifetimes(set: &SegmentSet, upto: SegmentOrdinal) -> Result<Lifetimes> {
    let mut noted = Lifetimes::new();
    for segment in set.segments().iter().filter(|segment| segment.span().last <= upto) {
        for row in read_delta_rows(segment, Key::lifetime_key_range()) {
            if let (Key::Lifetimes(conversation), Row::Lifetimes(lifetimes)) = row? {
                noted.insert(conversation, lifetimes);
            }
        }
    }
    Ok(noted)
}

/// Returns the message lifetimes from `noted` for only those conversations that have records in the segments `inputs`.
pub(in crate::shard::sealing) fn filter_lifetimes_to_segments(
    inputs: &[&Arc<Segment>],
    noted: Lifetimes,
) -> Result<Lifetimes> {
    let mut held = Lifetimes::new();
    for (conversation, lifetimes) in noted {
        if any_segment_has_records(inputs, conversation, SeqId(0), SeqId(u64::MAX))? {
            held.insert(conversation, lifetimes);
        }
    }
    Ok(held)
}

/// Returns the confirmed time at the given seal (a numbered flush of the journal to a segment). A merged segment records
/// only the time of its last seal. For its other seals, this returns the time of an earlier segment, or 0 if there is
/// none. Does file I/O.
pub(in crate::shard::sealing) fn confirmed_time_of_seal(set: &SegmentSet, seal: SegmentOrdinal) -> Result<TimeMs> {
    let Some(last) = set.segments().iter().rev().find(|segment| segment.span().last <= seal) else {
        return Ok(TimeMs(0));
    };
    Ok(read_own_row(last)?.map_or(last.info().log_time, |own| own.confirmed_time()))
}

/// Adds to `found` the segments that still hold bodies of messages that had expired by the time `overdue`. For an
/// operator's compaction, it also adds those with messages that had expired by the newest `Seal`. Does file I/O.
pub(in crate::shard::sealing) fn add_segments_with_expired_bodies(
    set: &SegmentSet,
    layout: &Layout,
    overdue: TimeMs,
    found: &mut BTreeMap<SegmentOrdinal, SegmentAwaitingRewrite>,
) -> Result<()> {
    let Some(newest) = set.segments().last() else { return Ok(()) };
    let noted = read_lifetimes(set, newest.span().last)?;
    let all = || noted.values().flatten().map(|lifetime| lifetime.ms).filter(|ms| *ms > 0);
    let (Some(shortest), Some(longest)) = (all().min(), all().max()) else { return Ok(()) };
    let sealed = confirmed_time_of_seal(set, newest.span().last)?;
    for segment in set.segments() {
        let (info, first) = (segment.info(), segment.span().first);
        let times = ExpiryTimes { dropped: confirmed_time_of_seal(set, layout.drops_of(first))?, overdue, sealed };
        let is_done = add_millis(info.last_time, longest) <= times.dropped;
        if is_done || add_millis(info.first_time, shortest) > sealed.max(overdue) {
            continue;
        }
        for (conversation, lifetimes) in &noted {
            // Only an earlier expiry than the known one matters.
            let before = found.get(&first).map_or(TimeMs(u64::MAX), |known| known.since);
            if let Some(since) = first_expiry(segment, *conversation, lifetimes, times, before)? {
                mark_segment(found, segment, since);
            }
        }
    }
    Ok(())
}

#[derive(Clone, Copy)]
struct ExpiryTimes {
    /// The messages that had expired by this time are dropped from the segment, or a plan will drop them.
    dropped: TimeMs,
    overdue: TimeMs,
    /// The confirmed time of the newest `Seal`.
    sealed: TimeMs,
}

/// When the first of a conversation's messages expired for which a segment must be rewritten, if that was `before`.
fn first_expiry(
    segment: &Arc<Segment>,
    conversation: ConversationId,
    lifetimes: &[Lifetime],
    ExpiryTimes { dropped, overdue, sealed }: ExpiryTimes,
    before: TimeMs,
) -> Result<Option<TimeMs>> {
    let Some(row) = segment.find(conversation)? else { return Ok(None) };
    let Some((shortest, longest)) = lifetime_range_ms(&row, lifetimes) else { return Ok(None) };
    // Records that are dated after their segment were written under a wrong clock, so the row's times do not bound them.
    let (built, latest) = (segment.info().log_time, segment.info().last_time);
    let earliest = add_millis(row.first_time.min(row.last_time).min(built), shortest).max(dropped);
    let last = add_millis(row.last_time.min(built), longest);
    let is_worthwhile = last <= sealed || add_millis(dropped, REWRITE_INTERVAL_MIN_MS) <= sealed;
    let upto = if is_worthwhile { sealed.max(overdue) } else { overdue };
    if earliest > upto || earliest >= before || (last <= dropped && latest <= built) {
        return Ok(None);
    }
    let expired = Cell::new(None);
    let is_over = |record: &SealedRecord| {
        let end = Lifetime::end_at(lifetimes, record.seq, record.time);
        expired.set((record.kind.expires_itself() && dropped < end && end <= upto).then_some(end));
        expired.get().is_some()
    };
    any_record_with_body(segment, conversation, (row.first, row.last), &is_over)?;
    Ok(expired.get())
}

/// The shortest and the longest lifetime of the expiring messages in one conversation's row of a segment's directory.
fn lifetime_range_ms(row: &DirectoryRow, lifetimes: &[Lifetime]) -> Option<(u64, u64)> {
    let all = Lifetime::within(lifetimes, row.first, row.last).iter().map(|lifetime| lifetime.ms).filter(|ms| *ms > 0);
    all.clone().min().zip(all.max())
}

fn add_millis(time: TimeMs, ms: u64) -> TimeMs {
    TimeMs(time.0.saturating_add(ms))
}
