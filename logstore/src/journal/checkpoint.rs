//! The checkpoint block: the state of every shard at the start of a journal file.
//!
//! Invariant: a checkpoint reflects exactly the frames *before* its file, and excludes operations that are still
//! queued. Earlier files are therefore needed only for their log entries, and can be recycled or removed as soon as
//! those entries are purged.
//!
//! A checkpoint consists of ordinary frames, which are replayed like any other frames. There are up to four per shard:
//! the Raft vote; the id of the last committed entry; the id of the last purged entry, or else of the first entry; and
//! the id of the last entry (encoded as a truncation after it). The first and last ids give the range of entries that
//! earlier journal files hold. Before such a file is deleted, each of its entries must have been purged, truncated, or
//! copied to a later file. A shard whose replica was deleted has only its tombstone.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::id::{LogId, LogIndex, ShardId};

use super::Vote;
use super::batch::{OperationKind, QueuedOperation};
use super::block::BlockBuilder;
use super::frame::{FrameHeader, FrameKind};
use super::state::ShardState;

/// The state of each shard's log that results from the journal frames written so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    shards: BTreeMap<ShardId, ShardCheckpoint>,
}

/// One shard's Raft vote and log positions, as recorded in the journal so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShardCheckpoint {
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    pub purged: Option<LogId>,
    /// The index of the log's first entry. Set only if no entry has ever been purged from the log.
    pub first: Option<LogIndex>,
    pub last: Option<LogId>,
    /// The generation of the deleted replica, until a vote begins the next one.
    pub tombstone: Option<u32>,
}

impl Checkpoint {
    /// Creates a checkpoint from the vote and log bounds of each shard.
    pub fn new(shards: impl Iterator<Item = (ShardId, ShardCheckpoint)>) -> Checkpoint {
        Checkpoint { shards: shards.collect() }
    }

    /// Updates the tracked log state for a queued operation that has been written to the journal.
    pub fn note(&mut self, work: &QueuedOperation) {
        let marks = self.shards.entry(work.shard).or_default();
        match &work.what {
            OperationKind::Append { first, last, .. } => marks.append(*first, *last),
            OperationKind::Nothing => {}
            OperationKind::Vote(vote) => marks.save_vote(vote.clone()),
            OperationKind::Truncate(last) => marks.truncate_after(*last),
            OperationKind::Purge(upto) => marks.purge_upto(*upto),
            OperationKind::Tombstone(generation) => *marks = ShardCheckpoint::deleted(*generation),
        }
    }

    /// Records a shard's latest committed log id, once that id has been written to the journal.
    pub fn record_committed(&mut self, shard: ShardId, committed: Option<LogId>) {
        self.shards.entry(shard).or_default().committed = committed;
    }

    /// Encodes the checkpoint as the frames of a block.
    pub fn block(&self) -> BlockBuilder {
        let mut block = BlockBuilder::new();
        for (shard, marks) in &self.shards {
            if let Some(generation) = marks.tombstone {
                block.add(&FrameHeader::tombstone(*shard, generation), Bytes::new());
                continue;
            }
            if let Some(vote) = &marks.vote {
                block.add(&FrameHeader::vote(*shard, vote.0.len()), vote.0.clone());
            }
            block.add(&FrameHeader::mark(FrameKind::Committed, *shard, marks.committed), Bytes::new());
            if marks.purged.is_some() {
                block.add(&FrameHeader::mark(FrameKind::Purge, *shard, marks.purged), Bytes::new());
            } else if marks.first.is_some() {
                let first = marks.first.map(|index| LogId { index, ..LogId::default() });
                block.add(&FrameHeader::mark(FrameKind::First, *shard, first), Bytes::new());
            }
            block.add(&FrameHeader::mark(FrameKind::Truncate, *shard, marks.last), Bytes::new());
        }
        block
    }
}

impl ShardCheckpoint {
    /// Returns the checkpoint state (vote, committed id and log bounds) of a shard that has just been recovered.
    pub fn of(shard: &ShardState) -> ShardCheckpoint {
        let ShardState { vote, committed, purged, last, index, tombstone, .. } = shard;
        let held = index.range();
        let first = (!held.is_empty()).then_some(held.start);
        ShardCheckpoint {
            vote: vote.clone(),
            committed: *committed,
            purged: *purged,
            first,
            last: *last,
            tombstone: *tombstone,
        }
    }

    /// The state of a shard whose replica with this generation was deleted.
    pub fn deleted(generation: u32) -> ShardCheckpoint {
        ShardCheckpoint { tombstone: Some(generation), ..ShardCheckpoint::default() }
    }

    /// Records a vote. After a tombstone, the vote begins a new replica.
    pub fn save_vote(&mut self, vote: Vote) {
        (self.vote, self.tombstone) = (Some(vote), None);
    }

    /// Updates the shard's first and last entry after the entries from `first` to `last` were appended.
    pub fn append(&mut self, first: LogIndex, last: LogId) {
        self.first = self.first.or(Some(first));
        self.last = Some(last);
    }

    /// Removes the entries after `last`.
    pub fn truncate_after(&mut self, last: Option<LogId>) {
        let held = self.last.map(|held| held.index);
        if held > last.map(|last| last.index) {
            self.last = last.or(self.purged);
            self.first = self.first.filter(|first| last.is_some_and(|last| *first <= last.index));
        }
    }

    /// Removes the entries up to `upto`.
    pub fn purge_upto(&mut self, upto: LogId) {
        if self.purged.is_none_or(|purged| purged.index < upto.index) {
            self.purged = Some(upto);
        }
        if self.last.is_none_or(|last| last.index < upto.index) {
            self.last = Some(upto);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::LogIndex;

    fn id(index: u64) -> LogId {
        LogId { index: LogIndex(index), ..LogId::default() }
    }

    #[test]
    fn the_first_entry_tracks_changes_to_the_log() {
        let mut marks = ShardCheckpoint::default();
        (5..9).for_each(|index| marks.append(LogIndex(index), id(index)));
        marks.truncate_after(Some(id(6)));
        assert_eq!((marks.first, marks.last), (Some(LogIndex(5)), Some(id(6))));
        marks.truncate_after(Some(id(3)));
        marks.append(LogIndex(4), id(4));
        assert_eq!((marks.first, marks.last), (Some(LogIndex(4)), Some(id(4))));
        marks.truncate_after(None);
        marks.append(LogIndex(1), id(1));
        assert_eq!((marks.first, marks.last), (Some(LogIndex(1)), Some(id(1))));
    }
}
