//! Writes the records of a segment: the blocks, their index and filters, and the directory.
//!
//! Invariants:
//!
//! - A conversation is split across blocks only if its records in the segment fill more than half a block. A history
//!   page smaller than half a block therefore costs one read per segment, or two if the page crosses a block boundary
//!   within a long conversation.
//! - A block exceeds its size limit only if a single record does.

use std::sync::Arc;

use super::BuildOptions;
use super::block::{BlockKind, BlockWriter};
use super::directory::DirectoryRow;
use super::filter;
use super::footer::{Counts, SectionExtent};
use super::format::{Section, Span, key};
use super::index::{BlockEntry, BlockLocation};
use super::input::InputError;
use super::output::{SequentialFileWriter, Spool};
use super::record::Item;
use super::records::RecordBlockWriter;
use super::table::TableWriter;
use crate::Result;
use crate::id::{SegmentOrdinal, TimeMs};
use crate::io::{Context, Disk};

pub(super) struct RecordSection {
    span: Span,
    seed: u64,
    log_time: TimeMs,
    block_bytes: (usize, usize),
    block: RecordBlockWriter,
    envelope: BlockWriter,
    /// The index entry of the block that is being filled. It describes the block's first item.
    begins: Option<BlockEntry>,
    hashes: Vec<u64>,
    /// The directory row of the conversation that is being written.
    row: Option<DirectoryRow>,
    index: Spool,
    filter: Spool,
    directory: TableWriter,
}

impl RecordSection {
    pub(super) fn new(
        disk: &Arc<dyn Disk>,
        path: &str,
        span: Span,
        log_time: TimeMs,
        options: &BuildOptions,
    ) -> Result<RecordSection> {
        let spool = |section| Spool::new(disk, path, section, span.seed(), options.spool_bytes);
        Ok(RecordSection {
            span,
            seed: span.seed(),
            log_time,
            block_bytes: (options.block_bytes / 2, options.block_bytes),
            block: RecordBlockWriter::new(span.shard),
            envelope: BlockWriter::new(options.zstd_level).context("create a compressor for", path)?,
            begins: None,
            hashes: Vec::new(),
            row: None,
            index: spool(Section::BlockIndex),
            filter: spool(Section::IdFilter),
            directory: TableWriter::new(spool(Section::Directory), spool(Section::DirectoryRestarts)),
        })
    }

    /// Whether `item` belongs to a different conversation than the previous item, and so starts a new one.
    pub(super) fn begins_conversation(&self, item: &Item) -> bool {
        self.row.is_none_or(|row| row.conversation != item.conversation())
    }

    /// Ends the current conversation and returns its row, which must then be passed to [`RecordSection::push_row`].
    pub(super) fn end_conversation(&mut self) -> Option<DirectoryRow> {
        self.block.end_conversation_run();
        self.row.take()
    }

    /// Adds a conversation's row to the segment's directory of conversations.
    pub(super) fn push_row(&mut self, row: &DirectoryRow) -> Result<()> {
        if row.previous_segment >= self.span.first {
            let (conversation, previous) = (row.conversation, row.previous_segment);
            return Err(InputError::NotBefore { conversation, previous }.into());
        }
        let (span, log_time) = (self.span, self.log_time);
        self.directory.push(row.conversation, |out| row.encode(&span, log_time, out))
    }

    /// Adds the next record or trimmed range, in (bucket, conversation, seq) order.
    pub(super) fn push(&mut self, item: &Item, out: &mut SequentialFileWriter<'_>, counts: &mut Counts) -> Result<()> {
        self.flush_block_if_full(item, out, counts)?;
        if self.row.is_none() {
            self.begin_conversation(item);
        } else if self.block.is_empty() {
            self.begin_run(item);
        }
        self.block.push(item);
        if let Item::Record(record) = item {
            self.hashes.push(filter::id_hash(record.conversation, record.sender, record.client_msg_id));
        }
        if let Some(row) = &mut self.row {
            (row.last, row.ordinal) = (item.last(), item.ordinal());
            (row.last_index, row.last_time) = (item.index(), item.time());
        }
        Ok(())
    }

    /// Writes the current block unless it is empty.
    pub(super) fn flush(&mut self, out: &mut SequentialFileWriter<'_>, counts: &mut Counts) -> Result<()> {
        self.block.end_conversation_run();
        let Some(mut entry) = self.begins.take() else { return Ok(()) };
        let offset = out.offset();
        let place = (self.seed, offset);
        let bytes = self.envelope.encode_block(BlockKind::Records, place, &self.block.ids, &self.block.raw);
        let bytes = bytes.context("compress", "a block")?;
        out.write(bytes)?;
        entry.place = BlockLocation { offset, bytes: bytes.len() as u32 };
        entry.ids = self.hashes.len() as u32;
        counts.record_blocks += 1;
        counts.record_raw_bytes += self.block.len() as u64;
        self.add_block_to_index(&entry)?;
        self.block.clear();
        Ok(())
    }

    /// Writes the block index and the Bloom filters, then the conversation directory and its sparse index (restart
    /// points).
    pub(super) fn finish(self, out: &mut SequentialFileWriter<'_>) -> Result<[SectionExtent; 4]> {
        Ok([
            self.index.finish(out)?,
            self.filter.finish(out)?,
            self.directory.rows.finish(out)?,
            self.directory.restarts.finish(out)?,
        ])
    }

    fn flush_block_if_full(
        &mut self,
        item: &Item,
        out: &mut SequentialFileWriter<'_>,
        counts: &mut Counts,
    ) -> Result<()> {
        let (half, whole) = self.block_bytes;
        let is_full =
            self.block.estimated_len_with_item(item) > whole || (self.row.is_none() && self.block.len() >= half);
        if is_full { self.flush(out, counts) } else { Ok(()) }
    }

    fn begin_conversation(&mut self, item: &Item) {
        let offset = self.begin_run(item);
        self.row = Some(DirectoryRow {
            conversation: item.conversation(),
            first: item.first(),
            last: item.last(),
            ordinal_before: item.ordinal_before(),
            ordinal: item.ordinal(),
            last_index: item.index(),
            first_time: item.time(),
            last_time: item.time(),
            block: self.index.count as u32,
            offset: offset as u32,
            previous_segment: SegmentOrdinal(0),
        });
    }

    fn begin_run(&mut self, item: &Item) -> usize {
        let begins = || BlockEntry {
            key: key(item.conversation()),
            first: item.first(),
            time: item.time(),
            place: BlockLocation { offset: 0, bytes: 0 },
            ids: 0,
            filter_line: 0,
        };
        self.begins.get_or_insert_with(begins);
        self.block.begin_run(item)
    }

    fn add_block_to_index(&mut self, entry: &BlockEntry) -> Result<()> {
        const BLOCKS_MAX: u64 = u32::MAX as u64;
        if self.index.count >= BLOCKS_MAX {
            let bytes = self.index.count + 1;
            return Err(InputError::TooLarge { what: "a segment's block count", bytes, limit: BLOCKS_MAX }.into());
        }
        let filter_line = self.filter.count as u32;
        self.index.push(&BlockEntry { filter_line, ..*entry }.encode())?;
        self.index.count += 1;
        let lines = filter::build(&self.hashes);
        self.filter.count += (lines.len() / filter::BLOOM_FILTER_LINE_BYTES) as u64;
        self.hashes.clear();
        self.filter.push(&lines)
    }
}
