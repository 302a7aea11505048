//! Finds the last entry of a shard's log that a point-in-time restore keeps (the cut). This does not require applying
//! the entries, because they contain their own timestamps and the sequence numbers of their cross-shard messages
//! (effects).
//!
//! Invariant: the restore keeps the longest prefix of the log that ends no later than the target time, and applies no
//! cross-shard message beyond the allowed sequence number. Entries that a wrong clock dated later do not end it.

use std::collections::BTreeMap;

use logstore::id::{LogIndex, ShardId, TimeMs};

use super::{EntryRun, entry_summary};
use crate::Error;
use crate::command::batch::idle_ms_of;
use crate::state::{InboxRow, OwnRow, ShardState};

/// For each (target, source) pair of shards, the sequence number of the last effect (a message from the source shard to
/// the target shard) that the restored target may have applied.
pub(super) type MaxEffectSeqByShardPair = BTreeMap<(ShardId, ShardId), u64>;

/// The starting point for restoring a shard: the state in its backed-up segments, without any later log entry. It has
/// the log position, and how far the messages from each other shard were applied (the inboxes).
pub(super) struct BasePosition {
    shard: ShardId,
    applied: LogIndex,
    own: OwnRow,
    inboxes: BTreeMap<ShardId, InboxRow>,
}

/// The point up to which a point-in-time restore keeps a shard's log.
#[derive(Clone)]
pub(super) struct RestoreBoundary {
    /// The last log entry that the restore keeps.
    pub(super) last: LogIndex,
    /// The shard's log time (the latest entry timestamp) as of the log entry `last`.
    pub(super) time: TimeMs,
    /// Whether the shard is restored to a point earlier than the target time. That happens when its next log entry
    /// would apply a message from another shard that, as restored, has not sent that message.
    pub(super) is_lower: bool,
    inboxes: BTreeMap<ShardId, InboxRow>,
}

impl BasePosition {
    /// Captures the log position of `state`, and how far it has applied the cross-shard messages from each of `shards`.
    pub(super) fn from_state(state: &ShardState, shards: &[ShardId]) -> BasePosition {
        let inboxes = shards.iter().filter_map(|from| Some((*from, state.inbox(*from)?))).collect();
        BasePosition { shard: state.shard(), applied: state.applied(), own: state.own_row().clone(), inboxes }
    }
}

impl RestoreBoundary {
    /// Returns the sequence number of the last cross-shard message (effect) from shard `from` that was applied in the
    /// restored part of the log. A shard's sequence numbers can restart, and `incarnation` is the epoch that tells the
    /// sequences apart. Returns 0 if the last applied message is from a different epoch.
    pub(super) fn last_effect_applied_from(&self, from: ShardId, incarnation: u64) -> u64 {
        let row = self.inboxes.get(&from).copied().unwrap_or_default();
        if row.incarnation == incarnation { row.last } else { 0 }
    }
}

/// Finds the last entry of a shard's log to keep when restoring to the time `at`.
pub(super) fn find_boundary<E: From<Error>>(
    base: BasePosition,
    at: TimeMs,
    limits: &MaxEffectSeqByShardPair,
    entries: EntryRun<'_, E>,
) -> Result<RestoreBoundary, E> {
    let BasePosition { shard, applied, mut own, inboxes } = base;
    let mut cut = RestoreBoundary { last: applied, time: own.time, is_lower: false, inboxes };
    // The cut before a jump beyond `at`. It is the result unless log time comes back.
    let mut before_jump = None;
    for entry in entries {
        let entry = entry?;
        let index = cut.last.next();
        if entry.id.index != index {
            return Err(Error::Log(logstore::Error::NoSuchEntry { shard, index }).into());
        }
        if let Some(told) = entry_summary::summarize(&entry) {
            own.follow_clock(told.time, idle_ms_of(&entry.payload));
            if own.time > at && before_jump.is_none() {
                if own.confirmed_time() > at {
                    return Ok(cut);
                }
                before_jump = Some(cut.clone());
            }
            let inboxes = inboxes_after_entry(&cut.inboxes, &told);
            let passes =
                |(from, row): (&ShardId, &InboxRow)| limits.get(&(shard, *from)).is_some_and(|limit| row.last > *limit);
            if inboxes.iter().any(passes) {
                return Ok(before_jump.unwrap_or(RestoreBoundary { is_lower: true, ..cut }));
            }
            before_jump.take_if(|_| own.time <= at);
            cut.time = own.time;
            cut.inboxes.extend(inboxes);
        }
        cut.last = index;
    }
    Ok(before_jump.unwrap_or(cut))
}

/// Returns the inbox rows that a log entry changes, with their new values. Effects (cross-shard messages) that the
/// state machine would refuse are ignored.
fn inboxes_after_entry(
    known: &BTreeMap<ShardId, InboxRow>,
    told: &entry_summary::EntrySummary,
) -> BTreeMap<ShardId, InboxRow> {
    let mut changed = BTreeMap::<ShardId, InboxRow>::new();
    for effects in &told.effects {
        let row = changed.get(&effects.from).or(known.get(&effects.from)).copied().unwrap_or_default();
        if let Ok(Some(row)) = row.after(effects.incarnation, effects.first, effects.count) {
            changed.insert(effects.from, row);
        }
    }
    changed
}
