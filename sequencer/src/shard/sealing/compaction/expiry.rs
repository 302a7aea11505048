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
//! - A segment is not rewritten each time a message expires. For each conversation, the rewrite waits until all of its
//!   expiring messages in that segment have expired.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::id::{ConversationId, SegmentOrdinal, SeqId, TimeMs};
use logstore::segment::{DirectoryRow, SealedRecord, Segment};
use logstore::{Lifetime, SegmentSet};

use super::drops::{SegmentAwaitingRewrite, any_segment_has_records, read_delta_rows};
use crate::Result;
use crate::redaction::any_record_with_body;
use crate::state::{Key, Layout};
use crate::store::Row;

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
    let key = Key::Shard.encode();
    let after_key = [&key[..], &[0]].concat().into();
    Ok(match read_delta_rows(last, [key, after_key]).next().transpose()? {
        Some((_, Row::Shard(row))) => row.own.confirmed_time(),
        _ => last.info().log_time,
    })
}

/// Adds to `found` the segments that still hold bodies of expired messages. Expiry is judged at the time of the newest
/// `Seal` command. Does file I/O.
pub(in crate::shard::sealing) fn add_segments_with_expired_bodies(
    set: &SegmentSet,
    layout: &Layout,
    found: &mut BTreeMap<SegmentOrdinal, SegmentAwaitingRewrite>,
) -> Result<()> {
    let Some(newest) = set.segments().last() else { return Ok(()) };
    let noted = read_lifetimes(set, newest.span().last)?;
    let all = || noted.values().flatten().map(|lifetime| lifetime.ms).filter(|ms| *ms > 0);
    let (Some(shortest), Some(longest)) = (all().min(), all().max()) else { return Ok(()) };
    let now = confirmed_time_of_seal(set, newest.span().last)?;
    for segment in set.segments() {
        let (info, first) = (segment.info(), segment.span().first);
        let dropped = confirmed_time_of_seal(set, layout.drops_of(first))?;
        let is_done = add_millis(info.last_time, longest) <= dropped;
        if is_done || add_millis(info.first_time, shortest) > now {
            continue;
        }
        for (conversation, lifetimes) in &noted {
            if let Some(since) = time_when_all_messages_expired(segment, *conversation, lifetimes, (dropped, now))? {
                let one =
                    found.entry(first).or_insert(SegmentAwaitingRewrite { segment: first, since, erasure: false });
                one.since = one.since.min(since);
            }
        }
    }
    Ok(())
}

/// The time at which the last of a conversation's disappearing messages in a segment expired. `None` if some have not
/// expired yet, or if their bodies are already dropped.
fn time_when_all_messages_expired(
    segment: &Arc<Segment>,
    conversation: ConversationId,
    lifetimes: &[Lifetime],
    (dropped, now): (TimeMs, TimeMs),
) -> Result<Option<TimeMs>> {
    let Some(row) = segment.find(conversation)? else { return Ok(None) };
    let Some(longest) = longest_lifetime_ms(&row, lifetimes) else { return Ok(None) };
    // Records that are dated after their segment were written under a wrong clock, and get a rewrite of their own.
    let (sealed, latest) = (segment.info().log_time, segment.info().last_time);
    let times = [row.last_time.min(sealed)].into_iter().chain((latest > sealed).then_some(latest));
    let mut ends = times.map(|time| add_millis(time, longest));
    let Some(end) = ends.find(|end| dropped < *end && *end <= now) else { return Ok(None) };
    let is_over = |record: &SealedRecord| record.kind.expires_itself() && Lifetime::ms_at(lifetimes, record.seq) > 0;
    Ok(any_record_with_body(segment, conversation, (row.first, row.last), &is_over)?.then_some(end))
}

/// The longest lifetime among the expiring messages in `row`, which is one conversation's row in a segment's directory.
fn longest_lifetime_ms(row: &DirectoryRow, lifetimes: &[Lifetime]) -> Option<u64> {
    Lifetime::within(lifetimes, row.first, row.last).iter().map(|lifetime| lifetime.ms).max().filter(|ms| *ms > 0)
}

fn add_millis(time: TimeMs, ms: u64) -> TimeMs {
    TimeMs(time.0.saturating_add(ms))
}
