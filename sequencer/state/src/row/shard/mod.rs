//! Per-shard state that is not in any table: the shard's metadata row and the bounds of its dedup window (the period in
//! which retries are recognized). The `Seal` command writes this state to a segment file.

pub(super) mod calls;
pub(super) mod clock;
pub(super) mod encrypted;
pub(super) mod erasures;
pub(super) mod followers;
pub(super) mod layout;
pub(super) mod mailbox;
pub(super) mod metadata;
pub(super) mod own;
pub(super) mod split;
pub(super) mod streams;
pub(super) mod table;
pub(super) mod terms;
pub(super) mod trimmed;
pub(super) mod unfinished;

use logstore::id::{LogIndex, TimeMs};

use crate::row::OwnRow;

/// The row in a segment that describes the shard itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardRow {
    /// The log index of the `Seal` command that wrote this row to a segment file. The stored rows hold the state just
    /// after that whole log entry was applied.
    pub applied: LogIndex,
    /// The number of the journal generation (the entries between two `Seal` commands) that ended when this row was
    /// written.
    pub generation: u64,
    /// The shard's hash buckets, its log time and its id counters.
    pub own: OwnRow,
    /// The log time of the last entry before the dedup window (the recent period whose message ids are kept to
    /// recognize retries). `None` if the window covers the whole log.
    pub floor: Option<TimeMs>,
    /// The completed generations that are still in the deduplication window, oldest first. A generation is the log
    /// entries between two `Seal` commands. The last one has the number in this row's `generation` field.
    pub window: Vec<EndedGeneration>,
}

/// Counters over all rows of a shard, kept to avoid scanning them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Figures {
    /// The number of conversations that have a row in the shard's state.
    pub conversations: u64,
}

/// An ended journal generation (the entries between two `Seal` commands) that is still in the dedup window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndedGeneration {
    /// The sequence number of this generation (the log entries between two `Seal` commands).
    pub number: u64,
    /// The log index just before the first entry of this journal generation (the entries between two `Seal` commands).
    pub after: LogIndex,
    /// The log timestamp of the `Seal` command that ended this journal generation, so that its entries could be moved
    /// to a segment file.
    pub ended: TimeMs,
}
