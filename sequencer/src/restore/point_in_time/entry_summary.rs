//! Reads a log entry's time and the sequence numbers of the cross-shard messages (effects) that it delivers. Also
//! rewrites an entry's acknowledgements, so that they cover only messages that the restored target shards have applied.

use logstore::id::{ShardId, TimeMs};
use logstore::{Entry, EntryKind};

use crate::Command;
use crate::command::Batch;
use crate::command::batch::{self, CommandView};

/// The timestamp of a log entry that holds commands, and the cross-shard effects that it delivers.
pub(super) struct EntrySummary {
    /// The timestamp that the proposing node gave the entry.
    pub(super) time: TimeMs,
    /// The effects (messages from other shards) that the entry delivers to this shard.
    pub(super) effects: Vec<CrossShardMessageRange>,
}

/// A batch of consecutively numbered cross-shard messages (effects) that one shard sent.
pub(super) struct CrossShardMessageRange {
    pub(super) from: ShardId,
    pub(super) incarnation: u64,
    /// The sequence number of the first effect (cross-shard message) in the range.
    pub(super) first: u64,
    pub(super) count: u64,
}

/// Extracts an entry's time and cross-shard effects. `None` if it carries no commands, or if the state machine would
/// reject it as malformed.
pub(super) fn summarize(entry: &Entry) -> Option<EntrySummary> {
    let batch = batch::check(&entry.payload).ok().filter(|_| entry.kind == EntryKind::Normal)?;
    let time = batch.time;
    let effects = batch.filter_map(|(_, view)| match view {
        CommandView::Other(Command::Effects { from, incarnation, first, effects }) => {
            Some(CrossShardMessageRange { from, incarnation, first, count: effects.len() as u64 })
        }
        _ => None,
    });
    Some(EntrySummary { time, effects: effects.collect() })
}

/// Rewrites the log entry's `AckEffects` commands, so that they acknowledge only the effects (cross-shard messages)
/// that the target shard has applied. The callback `query_applied_index` takes the target shard and the outbox's incarnation
/// number, and returns the sequence number of the last effect that the target has applied.
pub(super) fn cap_acks_to_applied_effects(entry: Entry, applied_by: &impl Fn(ShardId, u64) -> u64) -> Entry {
    if entry.kind != EntryKind::Normal || !acknowledges_unapplied_effect(&entry, applied_by) {
        return entry;
    }
    let Ok(Batch { time, mut commands }) = Batch::decode(&entry.payload) else { return entry };
    for command in &mut commands {
        if let Command::AckEffects { to, incarnation, upto } = command {
            *upto = (*upto).min(applied_by(*to, *incarnation));
        }
    }
    // Records refer to message bodies by their offset in the payload. Re-encoding keeps those offsets, because the
    // changed fields have fixed sizes.
    Entry { payload: Batch { time, commands }.encode_after(batch::idle_ms_of(&entry.payload)), ..entry }
}

fn acknowledges_unapplied_effect(entry: &Entry, applied_by: &impl Fn(ShardId, u64) -> u64) -> bool {
    let Ok(mut batch) = batch::check(&entry.payload) else { return false };
    batch.any(|(_, view)| match view {
        CommandView::Other(Command::AckEffects { to, incarnation, upto }) => upto > applied_by(to, incarnation),
        _ => false,
    })
}
