//! A batch: the operations that are written as one block.
//!
//! Invariant: the operations' frames are contiguous in the block, in the order of the operations. Callers compute the
//! frames' CRCs outside the lock, and no payload is copied. The writer only adds the header and the block's own CRC.

use std::ops::Range;

use bytes::Bytes;

use crate::id::{LogId, LogIndex, ShardId};

use super::block::{BLOCK_HEADER_BYTES, BlockBuilder};
use super::frame::{EncodedFrame, FrameHeader, FrameKind};
use super::{Completion, Entry, Vote};

/// A journal operation that is waiting to be written, and its completion callback.
pub(crate) struct QueuedOperation {
    pub shard: ShardId,
    pub what: OperationKind,
    /// The byte range of the operation's frames in the batch's block.
    pub frames: Range<u32>,
    pub done: Option<Completion>,
}

/// The kind of a write operation on the journal.
#[derive(Clone)]
pub(crate) enum OperationKind {
    /// An append of the entries `first..=last`. `round` counts how often the shard's log had been truncated before this
    /// append.
    Append {
        first: LogIndex,
        last: LogId,
        round: u32,
    },
    /// An append of zero entries. It completes once the shard's earlier operations have completed.
    Nothing,
    Vote(Vote),
    Truncate(Option<LogId>),
    Purge(LogId),
    /// The deletion of the shard's replica with this generation.
    Tombstone(u32),
}

impl OperationKind {
    /// Creates the operation that appends `entries`.
    pub fn append(entries: &[Entry], round: u32) -> OperationKind {
        match (entries.first(), entries.last()) {
            (Some(first), Some(last)) => OperationKind::Append { first: first.id.index, last: last.id, round },
            _ => OperationKind::Nothing,
        }
    }

    /// Encodes the frame of an operation other than an append.
    pub fn encode_frame(&self, shard: ShardId) -> Option<EncodedFrame> {
        let (head, payload) = match self {
            OperationKind::Vote(vote) => (FrameHeader::vote(shard, vote.0.len()), vote.0.clone()),
            OperationKind::Truncate(last) => (FrameHeader::mark(FrameKind::Truncate, shard, *last), Bytes::new()),
            OperationKind::Purge(upto) => (FrameHeader::mark(FrameKind::Purge, shard, Some(*upto)), Bytes::new()),
            OperationKind::Tombstone(generation) => (FrameHeader::tombstone(shard, *generation), Bytes::new()),
            OperationKind::Append { .. } | OperationKind::Nothing => return None,
        };
        Some(EncodedFrame::new(&head, payload))
    }

    /// Whether the operation removes entries from the log.
    pub fn removes_entries(&self) -> bool {
        matches!(self, OperationKind::Truncate(_) | OperationKind::Purge(_) | OperationKind::Tombstone(_))
    }
}

impl QueuedOperation {
    /// The number of bytes that this journal write operation occupies in a journal block.
    pub fn bytes(&self) -> usize {
        self.frames.len()
    }
}

/// A batch of journal operations that are written together, and the block that holds their encoded frames.
pub(crate) struct Batch {
    pub block: BlockBuilder,
    pub works: Vec<QueuedOperation>,
    /// The ids of the shards' last committed entries that the block records. The writer adds them after the operations.
    pub committed: Vec<(ShardId, Option<LogId>)>,
}

impl Batch {
    pub fn new() -> Batch {
        Batch { block: BlockBuilder::new(), works: Vec::new(), committed: Vec::new() }
    }

    /// Empties the batch, keeping its buffers.
    pub fn clear(&mut self) {
        self.block.clear();
        self.works.clear();
        self.committed.clear();
    }

    /// Whether `bytes` more bytes of frames fit within `bytes_max`. An empty batch accepts any size.
    pub fn fits(&self, bytes: usize, bytes_max: usize) -> bool {
        self.works.is_empty() || self.block.len() - BLOCK_HEADER_BYTES + bytes <= bytes_max
    }

    /// Adds a journal operation and its frames to the batch.
    pub fn add(&mut self, work: QueuedOperation, frames: &[EncodedFrame]) {
        self.works.push(QueuedOperation { frames: self.block.add_encoded(frames), ..work });
    }

    /// Adds the frames of the committed ids, which must follow those of all operations.
    pub fn add_committed_frames(&mut self) {
        for (shard, committed) in &self.committed {
            self.block.add(&FrameHeader::mark(FrameKind::Committed, *shard, *committed), Bytes::new());
        }
    }

    /// Moves all operations and frames of `other` into this batch.
    pub fn append(&mut self, other: &mut Batch) {
        for work in other.works.drain(..) {
            let frames = other.block.at(&work.frames);
            self.add(work, frames);
        }
        other.clear();
    }
}
