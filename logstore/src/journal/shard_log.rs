//! The journal's data for one shard: its entries, its vote, and the bounds of its log.

use bytes::Bytes;

use crate::id::{LogId, LogIndex};

/// The type of a journal entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// An empty log entry, which a new Raft leader writes at the start of its term.
    Blank,
    /// An ordinary Raft log entry, which holds a batch of commands.
    Normal,
    /// A log entry that holds a Raft membership configuration.
    Membership,
}

/// One Raft entry, as the journal keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's Raft log id: term, leader and index.
    pub id: LogId,
    /// The kind of data in the log entry's payload.
    pub kind: EntryKind,
    /// The entry's data, which logstore does not interpret.
    pub payload: Bytes,
}

/// A Raft vote, encoded in at most 64 bytes. This crate stores the bytes without interpreting them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vote(pub Bytes);

impl Vote {
    /// The maximum size of an encoded Raft vote, in bytes.
    pub const BYTES_MAX: usize = 64;
}

/// The bounds of a shard's log, and its replica's vote.
#[derive(Clone, Debug, Default)]
pub struct ShardLog {
    /// The last vote saved.
    pub vote: Option<Vote>,
    /// The id of the last committed entry that was saved. It is never above `last`.
    pub committed: Option<LogId>,
    /// The id of the last entry that was purged (removed from the start of the shard's log).
    pub purged: Option<LogId>,
    /// The index of the first log entry that can be read.
    pub first: Option<LogIndex>,
    /// The last entry.
    pub last: Option<LogId>,
}
