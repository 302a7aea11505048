//! Paged access to the index, filter and table sections of a segment file. Each of these sections is verified in full
//! when the file is opened, and later read one page at a time (docs/decisions/0006).
//!
//! Invariants:
//!
//! - Nothing is memory-mapped, so a truncated file or a failing device causes an ordinary read error that names the
//!   file and offset.
//! - A CRC of each page is computed when its section of the file is verified. Every later read of the page is checked
//!   against that CRC, so later corruption is detected too.
//!
//! For a section that is read page by page, only a four-byte CRC per page always stays in memory. The pages themselves
//! are kept in the block cache as space allows. Small sections, and those that index another section, stay in memory
//! entirely.

use std::sync::Arc;

use bytes::Bytes;

use super::cache::{BlockCache, BlockId};
use super::footer::{SectionExtent, corruption};
use super::format::{Level, Section, Span};
use super::output::section_crc;
use super::quarantine::Quarantine;
use crate::io::{Context, DataFile, read_full};
use crate::{Error, Result};

/// The default page size.
const PAGE_BYTES: usize = 4096;
/// Sections of a segment file up to this size stay in memory entirely. For a small segment, that takes about as much
/// memory as caching its blocks would.
const IN_MEMORY_SECTION_BYTES_MAX: u64 = 16 << 10;
/// The read size for verifying or scanning a section.
const READ_CHUNK_BYTES: usize = 256 << 10;

/// An open segment file, shared by the readers of its sections.
pub(super) struct SegmentFile {
    pub(super) path: String,
    pub(super) file: Arc<dyn DataFile>,
    pub(super) span: Span,
    pub(super) cache: Arc<BlockCache>,
    /// The segment file's id in the block cache.
    pub(super) number: u64,
    pub(super) quarantine: Quarantine,
}

/// An index, filter or table section of a segment file, which is read one page at a time unless it is kept in memory.
pub(super) struct PagedSection {
    origin: Arc<SegmentFile>,
    placed: SectionExtent,
    page_bytes: usize,
    kept: SectionStorage,
}

enum SectionStorage {
    Whole(Box<[u8]>),
    /// The CRC of each page.
    Crcs(Box<[u32]>),
}

impl PagedSection {
    /// Reads a whole section and checks its CRC.
    pub(super) fn open(origin: &Arc<SegmentFile>, placed: SectionExtent, seed: u64) -> Result<PagedSection> {
        PagedSection::open_with_page_size(origin, placed, seed, PAGE_BYTES)
    }

    /// Like `open`, but uses pages of `page_bytes`, which must be at most 4 KiB.
    pub(super) fn open_with_page_size(
        origin: &Arc<SegmentFile>,
        placed: SectionExtent,
        seed: u64,
        page_bytes: usize,
    ) -> Result<PagedSection> {
        debug_assert!(page_bytes <= PAGE_BYTES);
        let is_whole = placed.len <= IN_MEMORY_SECTION_BYTES_MAX || stays_in_memory(placed.section, origin.span.level);
        let kept = if is_whole { SectionStorage::Whole(Box::default()) } else { SectionStorage::Crcs(Box::default()) };
        let mut paged = PagedSection { origin: origin.clone(), placed, page_bytes, kept };
        let (mut whole, mut crcs) = (Vec::new(), Vec::new());
        let mut crc = section_crc(placed.section, seed);
        let piece_bytes = READ_CHUNK_BYTES / page_bytes * page_bytes;
        let mut piece = vec![0; placed.len.min(piece_bytes as u64) as usize];
        let mut at = 0;
        while at < placed.len {
            let piece = &mut piece[..(placed.len - at).min(piece_bytes as u64) as usize];
            paged.read(at, piece)?;
            crc.update(piece);
            match is_whole {
                true => whole.extend_from_slice(piece),
                false => crcs.extend(piece.chunks(page_bytes).map(crc32fast::hash)),
            }
            at += piece.len() as u64;
        }
        if crc.finalize() != placed.crc {
            return Err(paged.corruption(0, "the section has a checksum mismatch"));
        }
        paged.kept = if is_whole { SectionStorage::Whole(whole.into()) } else { SectionStorage::Crcs(crcs.into()) };
        Ok(paged)
    }

    /// The section's length in bytes.
    pub(super) fn len(&self) -> u64 {
        self.placed.len
    }

    /// The whole section, if it is kept in memory.
    pub(super) fn in_memory_bytes(&self) -> Option<&[u8]> {
        match &self.kept {
            SectionStorage::Whole(bytes) => Some(bytes),
            SectionStorage::Crcs(_) => None,
        }
    }

    /// Calls `read` with the `len` bytes at offset `at`. Returns `None` if they are out of bounds.
    pub(super) fn with_bytes<T>(&self, at: u64, len: usize, read: impl FnOnce(&[u8]) -> T) -> Result<Option<T>> {
        let end = at.checked_add(len as u64).filter(|end| *end <= self.placed.len);
        let Some(end) = end else { return Ok(None) };
        let crcs = match &self.kept {
            SectionStorage::Whole(bytes) => return Ok(Some(read(&bytes[at as usize..end as usize]))),
            SectionStorage::Crcs(crcs) => crcs,
        };
        let page_bytes = self.page_bytes as u64;
        let (first, skip) = (at / page_bytes, (at % page_bytes) as usize);
        if skip + len <= self.page_bytes {
            let page = self.read_cached_page(first, crcs)?;
            return Ok(Some(read(&page[skip..skip + len])));
        }
        let mut bytes = Vec::with_capacity(skip + len + self.page_bytes);
        for number in first..end.div_ceil(page_bytes) {
            bytes.extend_from_slice(&self.read_cached_page(number, crcs)?);
        }
        Ok(Some(read(&bytes[skip..skip + len])))
    }

    /// Reads page `number` of this section of the segment file through the block cache. The page must exist.
    fn read_cached_page(&self, number: u64, crcs: &[u32]) -> Result<Bytes> {
        let SegmentFile { cache, number: segment, .. } = &*self.origin;
        let id = BlockId { segment: *segment, section: self.placed.section, number: number as u32 };
        cache.get_page(id, || {
            let at = number * self.page_bytes as u64;
            let mut page = vec![0; (self.placed.len - at).min(self.page_bytes as u64) as usize];
            self.read_pages(number, &mut page, crcs)?;
            Ok(page.into())
        })
    }

    /// Appends one chunk of pages to `out`, starting at `at`, which must be a page boundary. Appends nothing at the end
    /// of the section.
    pub(super) fn read_chunk(&self, at: u64, out: &mut Vec<u8>) -> Result<usize> {
        let piece_bytes = READ_CHUNK_BYTES / self.page_bytes * self.page_bytes;
        let len = self.placed.len.saturating_sub(at).min(piece_bytes as u64) as usize;
        match &self.kept {
            SectionStorage::Whole(bytes) => out.extend_from_slice(&bytes[bytes.len().min(at as usize)..][..len]),
            SectionStorage::Crcs(crcs) => {
                let start = out.len();
                out.resize(start + len, 0);
                self.read_pages(at / self.page_bytes as u64, &mut out[start..], crcs)?;
            }
        }
        Ok(len)
    }

    /// The error for a section that passes its checksum but is malformed.
    pub(super) fn malformed_section_error(&self) -> Error {
        self.corruption(0, "the checksum is valid, but the content cannot be decoded")
    }

    fn read_pages(&self, first: u64, pages: &mut [u8], crcs: &[u32]) -> Result<()> {
        let at = first * self.page_bytes as u64;
        let crcs = &crcs[first as usize..];
        let Err(error) = self.read(at, pages).and_then(|()| self.verify_pages(at, pages, crcs)) else { return Ok(()) };
        let verify = |copy: Bytes| self.verify_pages(at, &copy, crcs).is_ok().then_some(copy);
        let copy = self.origin.quarantine.quarantine_and_read_intact_copy(
            (self.placed.offset + at, pages.len()),
            error,
            verify,
        )?;
        pages.copy_from_slice(&copy);
        Ok(())
    }

    /// Checks the pages that begin at offset `at` of the section against their CRCs.
    fn verify_pages(&self, at: u64, pages: &[u8], crcs: &[u32]) -> Result<()> {
        let bad = pages.chunks(self.page_bytes).zip(crcs).position(|(page, crc)| crc32fast::hash(page) != *crc);
        match bad {
            Some(page) => {
                Err(self
                    .corruption(at + (page * self.page_bytes) as u64, "the section has changed since it was verified"))
            }
            None => Ok(()),
        }
    }

    fn read(&self, at: u64, buffer: &mut [u8]) -> Result<()> {
        let SegmentFile { path, file, .. } = &*self.origin;
        let read = read_full(&**file, buffer, self.placed.offset + at).context("read", path)?;
        if read < buffer.len() {
            return Err(self.corruption(at + read as u64, "the file is truncated"));
        }
        Ok(())
    }

    fn corruption(&self, at: u64, what: &str) -> Error {
        corruption(&self.origin.path, self.origin.span, self.placed.offset + at, self.placed.section, what)
    }
}

/// Whether a section of a segment file is always kept in memory. The sparse indexes of tables (restart points) and the
/// index of state row blocks are kept, so that a lookup needs only one read. They use 1.5 bytes per conversation and
/// about 0.1 % of the size of the state rows. The key filters of unmerged (level 0) segments are kept too. Those
/// segments' rows are not in the state store (the on-disk B-tree) yet, so every lookup of a row that is not in memory
/// checks each of their filters.
fn stays_in_memory(section: Section, level: Level) -> bool {
    match section {
        Section::DirectoryRestarts | Section::HeadsRestarts | Section::DeltaIndex | Section::DeltaRestarts => true,
        Section::DeltaFilter => level == Level(0),
        _ => false,
    }
}
