//! Iterates over the conversations in a shard's segments by merging the segments' directories (their per-conversation
//! indexes).
//!
//! Invariants: only one row of each segment's conversation directory is in memory at a time. Conversations are ordered
//! by hash bucket, then by conversation id.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use logstore::id::{ConversationId, Ordinal, SeqId};
use logstore::segment::DirectoryRow;
use logstore::{Result, SegmentSet};

/// Summary of a conversation's records in the segment files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SealedRecordsSummary {
    /// Number of seq_ids, including trimmed ones.
    pub seqs: u64,
    pub conversation: ConversationId,
    /// Number of segments that contain records of this conversation.
    pub segments: u64,
    /// The newest seq_id.
    pub last: SeqId,
    /// Number of countable messages (those that count as unread) up to the newest record.
    pub ordinal: Ordinal,
}

/// Calls `show` for every conversation.
pub fn visit(set: &SegmentSet, mut show: impl FnMut(SealedRecordsSummary)) -> Result<()> {
    let mut directories: Vec<_> = set.segments().iter().map(|segment| segment.directory()).collect();
    let mut heads: Vec<Option<DirectoryRow>> = Vec::with_capacity(directories.len());
    let mut order = BinaryHeap::new();
    for (place, directory) in directories.iter_mut().enumerate() {
        let row = directory.next().transpose()?;
        order.extend(row.map(|row| Reverse((sort_key(&row), place))));
        heads.push(row);
    }
    let mut open: Option<SealedRecordsSummary> = None;
    while let Some(Reverse((_, place))) = order.pop() {
        let Some(row) = heads[place] else { continue };
        match &mut open {
            Some(held) if held.conversation == row.conversation => held.add_directory_row(&row),
            _ => {
                open.replace(SealedRecordsSummary::from_directory_row(&row)).into_iter().for_each(&mut show);
            }
        }
        heads[place] = directories[place].next().transpose()?;
        order.extend(heads[place].map(|row| Reverse((sort_key(&row), place))));
    }
    open.into_iter().for_each(show);
    Ok(())
}

fn sort_key(row: &DirectoryRow) -> (u16, ConversationId) {
    (row.conversation.bucket().0, row.conversation)
}

impl SealedRecordsSummary {
    fn from_directory_row(row: &DirectoryRow) -> SealedRecordsSummary {
        SealedRecordsSummary {
            seqs: seq_id_count(row),
            conversation: row.conversation,
            segments: 1,
            last: row.last,
            ordinal: row.ordinal,
        }
    }

    fn add_directory_row(&mut self, row: &DirectoryRow) {
        self.seqs += seq_id_count(row);
        self.segments += 1;
        self.last = self.last.max(row.last);
        self.ordinal = self.ordinal.max(row.ordinal);
    }
}

fn seq_id_count(row: &DirectoryRow) -> u64 {
    row.last.0 - row.first.0 + 1
}
