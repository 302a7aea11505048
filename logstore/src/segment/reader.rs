//! The segment reader. A segment file is verified when it is opened. Queries read only the blocks they need, through
//! the block cache.
//!
//! Invariants:
//!
//! - The header, the footer and all indexes, filters and tables are read and verified before any lookup.
//! - No length or offset from the file is used before it is checked.
//! - Lookups may read from disk (see `paged.rs`), so they are not made on async workers.
//! - The file is kept until its last user is gone, and is then deleted if it was marked for removal.

use std::io::ErrorKind;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::block::{self, BLOCK_HEADER_BYTES, Block, BlockKind, UNCOMPRESSED_BLOCK_BYTES_MAX};
use super::cache::{BlockCache, BlockId};
use super::delta::DeltaRows;
use super::directory::{DirectoryRow, HeadRow};
use super::filter;
use super::footer::{Footer, corruption};
use super::format::{FOOTER_BYTES, HEADER_BYTES, Section, Span};
use super::index::{BlockIndex, BlockLocation, DeltaIndex};
use super::info::SegmentInfo;
use super::paged::{PagedSection, SegmentFile};
use super::quarantine::Quarantine;
use super::record::Item;
use super::records::{ConversationRunReader, MalformedData, RecordBlock};
use super::table::ConversationTable;
use crate::id::{ConversationId, SeqId};
use crate::io::{Context, DataFile, Disk, read_full};
use crate::{Error, Result};

/// An open segment file. Wrap it in an `Arc` to share it.
pub struct Segment {
    disk: Arc<dyn Disk>,
    origin: Arc<SegmentFile>,
    footer: Footer,
    info: SegmentInfo,
    seed: u64,
    blocks: BlockIndex,
    delta: DeltaIndex,
    directory: ConversationTable,
    heads: ConversationTable,
    /// The file to delete when this segment is dropped, if any.
    obsolete_path: OnceLock<String>,
}

impl Segment {
    /// Opens a segment file and verifies everything except its data blocks, which are verified as they are read.
    pub fn open(disk: &Arc<dyn Disk>, path: &str, cache: &Arc<BlockCache>) -> Result<Segment> {
        let file = disk.open(path).context("open", path)?;
        let file_bytes = file.len().context("measure", path)?;
        let (span, footer) = read_header_and_footer(&*file, path, file_bytes)?;
        let seed = span.seed();
        let (cache, number) = (cache.clone(), cache.allocate_segment_number());
        let quarantine = Quarantine::default();
        let origin = Arc::new(SegmentFile { path: path.to_owned(), file, span, cache, number, quarantine });
        let paged = |section| PagedSection::open(&origin, footer.section(section), seed);
        let index = PagedSection::open_with_page_size(
            &origin,
            footer.section(Section::BlockIndex),
            seed,
            BlockIndex::PAGE_BYTES,
        )?;
        let mut records = ContiguityCheck::for_section(&footer, Section::Records);
        let segment = Segment {
            disk: disk.clone(),
            info: SegmentInfo::new(&footer, file_bytes),
            seed,
            blocks: BlockIndex::new(index, paged(Section::IdFilter)?, |entry| records.add(entry.place))?,
            delta: DeltaIndex::new(
                paged(Section::DeltaIndex)?,
                paged(Section::DeltaRestarts)?,
                paged(Section::DeltaFilter)?,
            ),
            directory: ConversationTable::new(paged(Section::Directory)?, paged(Section::DirectoryRestarts)?),
            heads: ConversationTable::new(paged(Section::Heads)?, paged(Section::HeadsRestarts)?),
            footer,
            origin,
            obsolete_path: OnceLock::new(),
        };
        segment.check_indexes(&records)?;
        Ok(segment)
    }

    /// The segment's metadata.
    pub fn info(&self) -> &SegmentInfo {
        &self.info
    }

    /// The range of the shard's log that the segment covers.
    pub fn span(&self) -> Span {
        self.info.span
    }

    /// The path of the segment file, relative to the data directory.
    pub fn path(&self) -> &str {
        &self.origin.path
    }

    /// Reads raw bytes of the file at `offset`, for copying it. Returns fewer than requested only at the end of the
    /// file.
    pub fn read_file(&self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        read_full(&*self.origin.file, buffer, offset).context("read", &self.origin.path)
    }

    /// The sections between header and footer, as (section, offset, length).
    pub fn sections(&self) -> impl Iterator<Item = (Section, u64, u64)> + '_ {
        self.footer.sections.iter().map(|placed| (placed.section, placed.offset, placed.len))
    }

    /// Marks the file for removal once the last reference to this segment is dropped.
    pub fn remove_when_unused(&self) {
        self.remove_renamed_when_unused(self.origin.path.clone());
    }

    /// Like [`Segment::remove_when_unused`], for a file that has been renamed to `path` since it was opened.
    pub(crate) fn remove_renamed_when_unused(&self, path: String) {
        self.obsolete_path.get_or_init(|| path);
    }

    /// The file's quarantine state. A file is quarantined (suspected of corruption) when a read from it fails.
    pub fn quarantine(&self) -> &Quarantine {
        &self.origin.quarantine
    }

    /// Looks up a conversation in the segment's directory, which gives the range and location of its records.
    pub fn find(&self, conversation: ConversationId) -> Result<Option<DirectoryRow>> {
        self.directory.find(conversation, |fields| self.directory_row(conversation, fields))
    }

    /// The rows of the segment's conversation directory, one per conversation, in (bucket, conversation) order.
    pub fn directory(&self) -> impl Iterator<Item = Result<DirectoryRow>> + '_ {
        let mut rows = self.directory.iter();
        std::iter::from_fn(move || rows.next(|conversation, fields| self.directory_row(conversation, fields)))
    }

    /// Whether the segment has a heads table, which lists the newest record of every conversation.
    pub fn has_heads(&self) -> bool {
        self.info.counts.heads.is_some()
    }

    /// A conversation's newest record as of the end of this segment. Returns `None` if the segment has no table of
    /// newest records (heads table), or if the conversation has no record.
    pub fn head(&self, conversation: ConversationId) -> Result<Option<HeadRow>> {
        self.heads.find(conversation, |fields| HeadRow::decode(conversation, fields))
    }

    /// Iterates over the heads table, which holds each conversation's newest record. Rows are sorted by the
    /// conversation's hash bucket, then by its id. Yields nothing if the segment has no such table.
    pub fn heads(&self) -> impl Iterator<Item = Result<HeadRow>> + '_ {
        let mut rows = self.heads.iter();
        std::iter::from_fn(move || rows.next(HeadRow::decode))
    }

    /// Looks up a key among this segment's state rows. Returns `None` if the key is absent, and `Some(None)` if its row
    /// was deleted. At most one block is read.
    pub fn delta_get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>> {
        let block = self.delta.block_of(key).ok_or_else(|| self.undecodable_section_error(Section::DeltaIndex))?;
        let Some(number) = block else { return Ok(None) };
        if !self.delta.may_hold(number, filter::key_hash(key))? {
            return Ok(None);
        }
        let entry = self.delta.get(number).ok_or_else(|| self.undecodable_section_error(Section::DeltaIndex))?;
        let block = self.cached_block(BlockKind::Delta, number, entry.place)?;
        let found = DeltaRows::new(block).find(key);
        found.map_err(|MalformedData| self.corrupt_block_error_at(entry.place, Section::Delta))
    }

    /// Whether this segment may contain a state row with this key. Returns `false` only if it certainly does not. Uses
    /// only data in memory and performs no I/O.
    pub fn delta_may_hold(&self, key: &[u8]) -> bool {
        match self.delta.block_of(key) {
            Some(Some(block)) => self.delta.may_contain_without_io(block, filter::key_hash(key)),
            Some(None) => false,
            None => true,
        }
    }

    pub(super) fn block_index(&self) -> &BlockIndex {
        &self.blocks
    }

    pub(super) fn delta_index(&self) -> &DeltaIndex {
        &self.delta
    }

    /// Reads a block of records through the cache.
    pub(super) fn record_block(&self, number: u32) -> Result<RecordBlock> {
        let place = self.record_block_location(number)?;
        let block = self.cached_block(BlockKind::Records, number, place)?;
        self.parse_record_block(block, place)
    }

    /// Reads a block of records, bypassing the cache.
    pub(super) fn scan_record_block(&self, number: u32) -> Result<RecordBlock> {
        let place = self.record_block_location(number)?;
        self.origin.cache.count_scanned_block();
        self.parse_record_block(self.read_block(BlockKind::Records, place)?, place)
    }

    /// Reads a block of state rows, bypassing the cache.
    pub(super) fn scan_delta_block(&self, number: u32) -> Result<DeltaRows> {
        let entry =
            self.delta_index().get(number).ok_or_else(|| self.undecodable_section_error(Section::DeltaIndex))?;
        self.origin.cache.count_scanned_block();
        self.read_block(BlockKind::Delta, entry.place).map(DeltaRows::new)
    }

    /// Reads a block of state rows through the cache.
    pub(super) fn cached_delta_block(&self, number: u32) -> Result<DeltaRows> {
        let entry =
            self.delta_index().get(number).ok_or_else(|| self.undecodable_section_error(Section::DeltaIndex))?;
        self.cached_block(BlockKind::Delta, number, entry.place).map(DeltaRows::new)
    }

    /// Returns a reader for one conversation's records in a block. The records start at the directory row's offset in
    /// the conversation's first block, and at the beginning of each later block.
    pub(super) fn run<'a>(
        &self,
        row: &DirectoryRow,
        number: u32,
        block: &'a RecordBlock,
        from: SeqId,
    ) -> Result<ConversationRunReader<'a>> {
        let at = if number == row.block { row.offset as usize } else { block.first_run_offset() };
        let run = block.run(at, from).filter(|run| run.conversation() == row.conversation);
        run.ok_or_else(|| self.corrupt_record_block_error(number))
    }

    /// The error for a block of records that passes its checksum but is malformed.
    pub(super) fn corrupt_record_block_error(&self, number: u32) -> Error {
        match self.record_block_location(number) {
            Ok(place) => self.corrupt_block_error_at(place, Section::Records),
            Err(error) => error,
        }
    }

    /// The error for a block of state rows that passes its checksum but is malformed.
    pub(super) fn corrupt_delta_block_error(&self, number: u32) -> Error {
        match self.delta_index().get(number) {
            Some(entry) => self.corrupt_block_error_at(entry.place, Section::Delta),
            None => self.undecodable_section_error(Section::DeltaIndex),
        }
    }

    /// Whether the block that holds `item` may contain a message id with this `hash`, according to the block's Bloom
    /// filter.
    pub(super) fn id_filter_matches(&self, item: &Item, hash: u64, row: Option<DirectoryRow>) -> Result<bool> {
        let Some(row) = row else { return Ok(false) };
        let block = self.blocks.block_of(row.conversation, row.block, item.first())?;
        self.blocks.may_hold(block, hash)
    }

    fn directory_row(&self, conversation: ConversationId, fields: &[u8]) -> Option<DirectoryRow> {
        DirectoryRow::decode(conversation, fields, &self.info.span, self.info.log_time)
    }

    fn record_block_location(&self, number: u32) -> Result<BlockLocation> {
        let entry = self.blocks.get(number)?;
        entry.map(|entry| entry.place).ok_or_else(|| self.undecodable_section_error(Section::BlockIndex))
    }

    fn parse_record_block(&self, block: Block, place: BlockLocation) -> Result<RecordBlock> {
        let records = RecordBlock::new(block, self.info.span.shard);
        records.ok_or_else(|| self.corrupt_block_error_at(place, Section::Records))
    }

    fn cached_block(&self, kind: BlockKind, number: u32, place: BlockLocation) -> Result<Block> {
        let section = if kind == BlockKind::Records { Section::Records } else { Section::Delta };
        let id = BlockId { segment: self.origin.number, section, number };
        self.origin.cache.get(id, place.bytes, || self.read_block(kind, place))
    }

    fn read_block(&self, kind: BlockKind, place: BlockLocation) -> Result<Block> {
        self.read_block_from_file(kind, place).or_else(|error| {
            let verify = |copy: Bytes| block::open(kind, (self.seed, place.offset), &copy);
            self.origin.quarantine.quarantine_and_read_intact_copy((place.offset, place.bytes as usize), error, verify)
        })
    }

    fn read_block_from_file(&self, kind: BlockKind, place: BlockLocation) -> Result<Block> {
        let mut bytes = vec![0; place.bytes as usize];
        let SegmentFile { path, file, .. } = &*self.origin;
        let read = read_full(&**file, &mut bytes, place.offset).context("read", path)?;
        let section = if kind == BlockKind::Records { Section::Records } else { Section::Delta };
        let block = block::open(kind, (self.seed, place.offset), &bytes[..read]);
        block.ok_or_else(|| self.corrupt_block_error_at(place, section))
    }

    /// Checks that the length of each index matches its entry count, and that the blocks exactly fill their file
    /// sections. After this check, every block location in an index is within the file.
    fn check_indexes(&self, records: &ContiguityCheck) -> Result<()> {
        let mut rows = ContiguityCheck::for_section(&self.footer, Section::Delta);
        let delta = (0..self.delta.len()).map(|number| self.delta.get(number));
        let are_places = delta.into_iter().all(|entry| entry.is_some_and(|entry| rows.add(entry.place)));
        let restarts = self.footer.section(Section::DeltaRestarts).count;
        if !records.covers_whole_section(self.footer.section(Section::BlockIndex).count) {
            Err(self.undecodable_section_error(Section::BlockIndex))
        } else if restarts != u64::from(self.delta.len()) {
            Err(self.undecodable_section_error(Section::DeltaRestarts))
        } else if !are_places || !rows.covers_whole_section(restarts) {
            Err(self.undecodable_section_error(Section::DeltaIndex))
        } else {
            Ok(())
        }
    }

    /// Builds the error to return when a section's contents turn out to be corrupt.
    pub(super) fn corruption(&self, section: Section, what: &str) -> Error {
        corruption(&self.origin.path, self.info.span, self.footer.section(section).offset, section, what)
    }

    pub(super) fn undecodable_section_error(&self, section: Section) -> Error {
        self.corruption(section, "the checksum is valid, but the content cannot be decoded")
    }

    fn corrupt_block_error_at(&self, place: BlockLocation, section: Section) -> Error {
        corruption(&self.origin.path, self.info.span, place.offset, section, "a block fails verification")
    }
}

impl Drop for Segment {
    fn drop(&mut self) {
        let Some(path) = self.obsolete_path.get() else { return };
        // Evict the segment's blocks from the cache. The segment may hold erased data, which must be gone from both
        // disk and memory once the segment has no readers.
        self.origin.cache.evict_section_blocks(self.origin.number, Section::Records, self.blocks.len());
        if let Err(error) = self.disk.remove(path)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(
                path,
                %error,
                "cannot remove an obsolete segment; it will be removed at the next start"
            );
        }
    }
}

/// Checks that each block of a segment starts where the previous block ends.
struct ContiguityCheck {
    end: u64,
    section_end: u64,
    blocks: u64,
}

impl ContiguityCheck {
    fn for_section(footer: &Footer, blocks: Section) -> ContiguityCheck {
        let placed = footer.section(blocks);
        ContiguityCheck { end: placed.offset, section_end: placed.offset + placed.len, blocks: 0 }
    }

    /// Accounts for the next block, and returns whether it has a plausible length and starts where the previous block
    /// ended.
    fn add(&mut self, place: BlockLocation) -> bool {
        let fits = place.offset == self.end && is_plausible_block_length(place.bytes);
        self.end += u64::from(place.bytes);
        self.blocks += 1;
        fits
    }

    /// Whether exactly `blocks` blocks were added and they fill the section.
    fn covers_whole_section(&self, blocks: u64) -> bool {
        self.end == self.section_end && self.blocks == blocks
    }
}

/// Whether a block's length is plausible. The minimum is the size of a block header. The maximum is twice the limit on
/// uncompressed content, which leaves room for the message ids.
fn is_plausible_block_length(bytes: u32) -> bool {
    (BLOCK_HEADER_BYTES..=2 * UNCOMPRESSED_BLOCK_BYTES_MAX).contains(&(bytes as usize))
}

fn read_header_and_footer(file: &dyn DataFile, path: &str, file_bytes: u64) -> Result<(Span, Footer)> {
    let mut header = [0; HEADER_BYTES];
    if read_full(file, &mut header, 0).context("read", path)? < HEADER_BYTES {
        let what = if file_bytes == 0 { "the file is empty" } else { "the file is shorter than a segment header" };
        return Err(Error::NotOurs { path: path.to_owned(), what: what.to_owned() });
    }
    let span = Span::from_header(path, &header)?;
    let cut = || corruption(path, span, file_bytes, Section::Footer, "the file is truncated");
    let footer_at = file_bytes.checked_sub((HEADER_BYTES + FOOTER_BYTES) as u64).ok_or_else(cut)? + HEADER_BYTES as u64;
    let mut footer = [0; FOOTER_BYTES];
    if read_full(file, &mut footer, footer_at).context("read", path)? < FOOTER_BYTES {
        return Err(cut());
    }
    Ok((span, Footer::decode(path, span, file_bytes, &footer)?))
}
