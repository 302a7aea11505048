//! A batch: the operations that are written as one block.
//!
//! Invariant: the operations' frames are contiguous in the block, in the order of the operations. Callers encode the
//! frames and their CRCs outside the lock, so the writer only adds the header and the block's own CRC.

use std::ops::Range;

use crate::id::{LogId, LogIndex, ShardId};

use super::block::{BLOCK_HEADER_BYTES, BlockBuilder};
use super::frame::{self, FrameHeader, FrameKind, frame_len};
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
    pub fn encode_frame(&self, shard: ShardId) -> EncodedFrames {
        let mut framed = EncodedFrames::default();
        match self {
            OperationKind::Vote(vote) => framed.add(&FrameHeader::vote(shard, vote.0.len()), &vote.0),
            OperationKind::Truncate(last) => framed.add(&FrameHeader::mark(FrameKind::Truncate, shard, *last), &[]),
            OperationKind::Purge(upto) => framed.add(&FrameHeader::mark(FrameKind::Purge, shard, Some(*upto)), &[]),
            OperationKind::Tombstone(generation) => framed.add(&FrameHeader::tombstone(shard, *generation), &[]),
            OperationKind::Append { .. } | OperationKind::Nothing => {}
        }
        framed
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

/// Encoded journal frames that have not been packed into a journal block yet.
#[derive(Default)]
pub(crate) struct EncodedFrames {
    pub bytes: Vec<u8>,
    pub count: u32,
}

impl EncodedFrames {
    /// Encodes log entries as journal frames.
    pub fn entries(shard: ShardId, entries: &[Entry]) -> EncodedFrames {
        let bytes = entries.iter().map(|entry| frame_len(entry.payload.len())).sum();
        let mut framed = EncodedFrames { bytes: Vec::with_capacity(bytes), count: 0 };
        for Entry { id, kind, payload } in entries {
            framed.add(&FrameHeader::entry(shard, *id, *kind, payload.len()), payload);
        }
        framed
    }

    fn add(&mut self, head: &FrameHeader, payload: &[u8]) {
        frame::encode(&mut self.bytes, head, payload);
        self.count += 1;
    }
}

/// A batch of journal operations that are written together, and the block that holds their encoded frames.
pub(crate) struct Batch {
    pub block: BlockBuilder,
    pub works: Vec<QueuedOperation>,
}

impl Batch {
    pub fn new() -> Batch {
        Batch { block: BlockBuilder::new(BLOCK_HEADER_BYTES), works: Vec::new() }
    }

    /// Empties the batch, keeping its buffers.
    pub fn clear(&mut self) {
        self.block.clear();
        self.works.clear();
    }

    /// Whether `bytes` more bytes of frames fit within `bytes_max`. An empty batch accepts any size.
    pub fn fits(&self, bytes: usize, bytes_max: usize) -> bool {
        self.works.is_empty() || self.block.len() - BLOCK_HEADER_BYTES + bytes <= bytes_max
    }

    /// Adds a journal operation to the batch. `frames` holds its encoded frames, and `count` is their number.
    pub fn add(&mut self, work: QueuedOperation, frames: &[u8], count: u32) {
        let start = self.block.add_frames(frames, count);
        self.works.push(QueuedOperation { frames: start..start + frames.len() as u32, ..work });
    }

    /// Moves all operations and frames of `other` into this batch.
    pub fn append(&mut self, other: &mut Batch) {
        let by = self.block.add_frames(other.block.frames(), other.block.count()) - BLOCK_HEADER_BYTES as u32;
        let moved =
            |work: QueuedOperation| QueuedOperation { frames: work.frames.start + by..work.frames.end + by, ..work };
        self.works.extend(other.works.drain(..).map(moved));
        other.clear();
    }
}
