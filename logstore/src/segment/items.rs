//! Full scans of a segment, for verification, merges, export and rebuilds.
//!
//! Invariants: one block is in memory at a time, and the cache is bypassed. The iteration ends after an error.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;

use super::Segment;
use super::delta::{self, DeltaRow};
use super::format::Section;
use super::record::Item;
use super::records::MalformedData;
use crate::Result;
use crate::id::{Bucket, SeqId};

impl Segment {
    /// All records and trimmed ranges (placeholders for removed old records), sorted by (hash bucket, conversation,
    /// seq).
    pub fn items(self: &Arc<Self>) -> Items {
        let blocks = self.block_index().len();
        Items { segment: self.clone(), blocks, next_block: 0, queue: VecDeque::new(), buckets: None }
    }

    /// Like [`Segment::items`], for the conversations in `buckets`. Skips the blocks of the other conversations.
    #[doc(hidden)]
    pub fn items_in(self: &Arc<Self>, buckets: &RangeInclusive<Bucket>) -> Result<Items> {
        let (all, mut first) = (self.items(), None);
        let mut blocks = all.blocks;
        for row in self.directory() {
            let row = row?;
            let bucket = row.conversation.bucket();
            if bucket > *buckets.end() {
                blocks = blocks.min(row.block.saturating_add(1));
                break;
            }
            if bucket >= *buckets.start() {
                first.get_or_insert(row.block);
            }
        }
        Ok(Items { blocks, next_block: first.unwrap_or(blocks), buckets: Some(buckets.clone()), ..all })
    }

    /// Iterates in key order over all state rows stored in this segment.
    pub fn delta_rows(self: &Arc<Self>) -> DeltaRows {
        self.delta_rows_from(&[])
    }

    /// Iterates over this segment's state rows, starting at the block that would hold `key`. This yields all rows from
    /// that key on, and at most one block of earlier rows.
    pub fn delta_rows_from(self: &Arc<Self>, key: &[u8]) -> DeltaRows {
        let blocks = self.delta_index().len();
        // A malformed index is not reported here. The scan then begins at the first block, and detects the corruption
        // itself.
        let first = self.delta_index().block_of(key).flatten().unwrap_or(0);
        DeltaRows { segment: self.clone(), blocks, next_block: first, rows: None, from: Bytes::new(), cached: false }
    }

    /// Iterates in key order over this segment's state rows with keys at or above `from`. Blocks are read through the
    /// cache.
    pub fn delta_rows_at(self: &Arc<Self>, from: &[u8]) -> Result<DeltaRows> {
        let index = self.delta_index();
        let block = index.block_of(from).ok_or_else(|| self.undecodable_section_error(Section::DeltaIndex))?;
        let (blocks, next_block) = (index.len(), block.unwrap_or(0));
        let from = Bytes::copy_from_slice(from);
        Ok(DeltaRows { segment: self.clone(), blocks, next_block, rows: None, from, cached: true })
    }

    fn items_of_block(&self, number: u32) -> Result<VecDeque<Item>> {
        let block = self.scan_record_block(number)?;
        let mut items = VecDeque::new();
        let mut at = Some(block.first_run_offset());
        while let Some(start) = at {
            let corruption = |_: MalformedData| self.corrupt_record_block_error(number);
            let mut run = block.run(start, SeqId(0)).ok_or(MalformedData).map_err(corruption)?;
            while let Some(item) = run.next().map_err(corruption)? {
                items.push_back(item);
            }
            at = run.next_conversation_offset();
        }
        Ok(items)
    }
}

/// An iterator over a segment's records and trimmed ranges. See [`Segment::items`].
pub struct Items {
    segment: Arc<Segment>,
    blocks: u32,
    next_block: u32,
    queue: VecDeque<Item>,
    /// The buckets to return, unless all are.
    buckets: Option<RangeInclusive<Bucket>>,
}

impl Iterator for Items {
    type Item = Result<Item>;

    fn next(&mut self) -> Option<Result<Item>> {
        while self.queue.is_empty() && self.next_block < self.blocks {
            let number = self.next_block;
            self.next_block += 1;
            match self.segment.items_of_block(number) {
                Ok(items) => self.queue = items,
                Err(error) => {
                    self.next_block = self.blocks;
                    return Some(Err(error));
                }
            }
            if let Some(buckets) = &self.buckets {
                self.queue.retain(|item| buckets.contains(&item.conversation().bucket()));
            }
        }
        self.queue.pop_front().map(Ok)
    }
}

/// An iterator over a segment's state rows. See [`Segment::delta_rows`] and [`Segment::delta_rows_from`].
pub struct DeltaRows {
    segment: Arc<Segment>,
    blocks: u32,
    next_block: u32,
    rows: Option<delta::DeltaRows>,
    /// The first key to return. Rows with lower keys, which can occur only in the first block, are skipped.
    from: Bytes,
    cached: bool,
}

impl DeltaRows {
    /// The number of the block that holds the most recently returned row.
    pub(super) fn block(&self) -> u32 {
        self.next_block.saturating_sub(1)
    }

    fn read_next_row(&mut self) -> Result<Option<DeltaRow>> {
        loop {
            if let Some(rows) = &mut self.rows
                && let Some(row) =
                    rows.next().map_err(|MalformedData| self.segment.corrupt_delta_block_error(self.next_block - 1))?
            {
                if row.key < self.from {
                    continue;
                }
                return Ok(Some(row));
            }
            if self.next_block == self.blocks {
                return Ok(None);
            }
            self.next_block += 1;
            self.rows = Some(match self.cached {
                true => self.segment.cached_delta_block(self.next_block - 1)?,
                false => self.segment.scan_delta_block(self.next_block - 1)?,
            });
        }
    }
}

impl Iterator for DeltaRows {
    type Item = Result<DeltaRow>;

    fn next(&mut self) -> Option<Result<DeltaRow>> {
        let row = self.read_next_row();
        if row.is_err() {
            (self.rows, self.next_block) = (None, self.blocks);
        }
        row.transpose()
    }
}
