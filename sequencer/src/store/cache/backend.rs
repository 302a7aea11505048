//! redb's storage backend: a file of checksummed pages, with a header that is replaced atomically.
//!
//! Invariants: a read gives redb exactly the bytes that it wrote at that position. This matters because redb trusts its
//! input: wrong bytes may make it panic, or attempt a huge allocation that ends the process. So a page that fails its
//! checksum causes an error before redb sees any of it. After a crash, the header and length come from a single sync,
//! either the last completed one or one that was in progress.
//!
//! ```text
//!  0             4096          8192         12296        16400
//!  +-------------+-------------+------------+------------+-----
//!  | head        | head        | page 1     | page 2     | ...      page: 4096 bytes of redb's, hash u64
//!  +-------------+-------------+------------+------------+-----
//!
//!  head   0            8         12      14    16           24       32           544      4088   4096
//!         +------------+---------+-------+-----+------------+--------+------------+--------+------+
//!         | "SKEINSTO" | version | shard | 0   | generation | length | redb's     | zeros  | hash |
//!         | 8 B        | u32 = 1 | u16   | u16 | u64        | u64    | first 512 B|        | u64  |
//!         +------------+---------+-------+-----+------------+--------+------------+--------+------+
//! ```
//!
//! Each hash is the XXH3-64 of the bytes before it, seeded with the page number (0 for a header), so a misplaced page
//! fails to verify. Of the two header copies, the one with the higher `generation` counter is current, and each sync
//! that changes the header writes the other copy. `length` is the file length that redb sees.

use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use logstore::id::ShardId;
use logstore::io::DataFile;
use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// redb's page size. It reads and writes multiples of this.
const PAGE_BYTES: usize = 4096;
/// The size on disk of one page followed by its hash.
const HASHED_PAGE_BYTES: usize = PAGE_BYTES + HASH_BYTES;
const HASH_BYTES: usize = 8;
const HEADER_BYTES: usize = 4096;
/// The file offset of page 1. Page 0 is stored inside the two file headers.
const PAGES_OFFSET: u64 = 2 * HEADER_BYTES as u64;
/// The number of bytes that the redb database uses in page 0 of its file.
const PAGE_ZERO_BYTES: usize = 512;
const PAGE_ZERO_OFFSET: usize = 32;
const MAGIC: [u8; 8] = *b"SKEINSTO";
const VERSION: u32 = 1;
/// The number of pages that each write fills with zeros when the file grows.
const PAGES_ZEROED_PER_WRITE: usize = 256;

/// The reason why a file cannot be opened as a store.
#[derive(Debug)]
pub(super) enum OpenStoreError {
    /// The file is damaged: both headers fail their checksums, or they belong to another shard, or pages are missing.
    Damaged(String),
    /// The state store file was written by a newer version of Skein.
    Newer { found: u32, known: u32 },
    /// The file could not be read.
    Io(io::Error),
}

impl From<io::Error> for OpenStoreError {
    fn from(error: io::Error) -> OpenStoreError {
        OpenStoreError::Io(error)
    }
}

/// The file that backs a redb database, with a checksum for each page.
pub(super) struct PageFile {
    file: Arc<dyn DataFile>,
    shard: ShardId,
    head: Mutex<FileHeader>,
}

/// The in-memory copy of the file header. After a sync it matches the header on disk.
struct FileHeader {
    generation: u64,
    /// The length of the file as it is reported to the redb database.
    length: u64,
    first: [u8; PAGE_ZERO_BYTES],
    /// Whether this header differs from the newest one on disk.
    changed: bool,
    /// The actual file size.
    file_bytes: u64,
    /// Whether an fsync has failed. The data written before it may be lost, even if a later fsync succeeds.
    failed: bool,
}

impl PageFile {
    /// Creates an empty store in an empty file.
    pub fn create(file: Arc<dyn DataFile>, shard: ShardId) -> PageFile {
        let first = [0; PAGE_ZERO_BYTES];
        let head =
            FileHeader { generation: 0, length: 0, first, changed: true, file_bytes: PAGES_OFFSET, failed: false };
        PageFile { file, shard, head: Mutex::new(head) }
    }

    /// Opens the store in an existing file.
    pub fn open(file: Arc<dyn DataFile>, shard: ShardId) -> Result<PageFile, OpenStoreError> {
        let mut heads = Vec::new();
        for copy in 0..2 {
            let mut bytes = [0; HEADER_BYTES];
            if read_full(&*file, &mut bytes, copy * HEADER_BYTES as u64)? == HEADER_BYTES {
                heads.extend(decode_header(&bytes, shard)?);
            }
        }
        let newest = heads.into_iter().max_by_key(|head| head.generation);
        let mut head =
            newest.ok_or_else(|| OpenStoreError::Damaged("the file header fails its checksum".to_owned()))?;
        head.file_bytes = file.len()?;
        let needed = file_offset(head.length);
        if head.file_bytes < needed {
            return Err(OpenStoreError::Damaged(format!(
                "the file is truncated: {} of {needed} bytes",
                head.file_bytes
            )));
        }
        Ok(PageFile { file, shard, head: Mutex::new(head) })
    }

    fn read_pages(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let (page, skip) = (offset / PAGE_BYTES as u64, (offset % PAGE_BYTES as u64) as usize);
        let pages = (skip + out.len()).div_ceil(PAGE_BYTES);
        let mut slots = vec![0; pages * HASHED_PAGE_BYTES];
        if read_full(&*self.file, &mut slots, file_offset(page * PAGE_BYTES as u64))? != slots.len() {
            return Err(page_checksum_error(page));
        }
        let mut skip = skip;
        let mut rest = out;
        for (slot, number) in slots.as_chunks::<HASHED_PAGE_BYTES>().0.iter().zip(page..) {
            let bytes = &verify_checksum(slot, number).ok_or_else(|| page_checksum_error(number))?[skip..];
            let (now, later) = rest.split_at_mut(bytes.len().min(rest.len()));
            now.copy_from_slice(&bytes[..now.len()]);
            (rest, skip) = (later, 0);
        }
        Ok(())
    }

    fn write_pages(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let whole = offset.is_multiple_of(PAGE_BYTES as u64) && data.len().is_multiple_of(PAGE_BYTES);
        if !whole {
            return Err(io::Error::new(ErrorKind::InvalidInput, "cannot write a partial page to the state store file"));
        }
        let mut slots = Vec::with_capacity(data.len() / PAGE_BYTES * HASHED_PAGE_BYTES);
        for (page, number) in data.as_chunks::<PAGE_BYTES>().0.iter().zip(offset / PAGE_BYTES as u64..) {
            slots.extend_from_slice(page);
            slots.extend_from_slice(&xxh3_64_with_seed(page, number).to_le_bytes());
        }
        self.file.write_at(&slots, file_offset(offset))
    }

    /// Grows the file to redb's new length, with zeroed pages.
    fn grow(&self, head: &mut FileHeader, length: u64) -> io::Result<()> {
        let zeros = vec![0; PAGES_ZEROED_PER_WRITE * HASHED_PAGE_BYTES];
        let (mut next, end) = (file_offset(head.length), file_offset(length));
        // Zero the pages that an earlier shrink released, but that are still in the file because it has not been
        // truncated yet.
        while next < end.min(head.file_bytes) {
            let step = (end.min(head.file_bytes) - next).min(zeros.len() as u64);
            self.file.write_at(&zeros[..step as usize], next)?;
            next += step;
        }
        if head.file_bytes < end {
            self.file.set_len(end)?;
            head.file_bytes = end;
        }
        Ok(())
    }

    fn sync(&self, head: &mut FileHeader) -> io::Result<()> {
        if head.changed {
            let generation = head.generation + 1;
            let at = generation % 2 * HEADER_BYTES as u64;
            self.file.write_at(&encode_header(head, generation, self.shard), at)?;
            head.generation = generation;
        }
        self.file.sync_data()?;
        head.changed = false;
        let needed = file_offset(head.length);
        if head.file_bytes > needed {
            // Truncate only after the new header is synced. Until then, the previous header may still refer to the
            // pages that are cut off.
            self.file.set_len(needed)?;
            head.file_bytes = needed;
        }
        Ok(())
    }
}

impl StorageBackend for PageFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.head.lock().length)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        {
            let head = self.head.lock();
            let end = offset.checked_add(out.len() as u64).filter(|end| *end <= head.length);
            let end = end.ok_or_else(|| {
                io::Error::new(ErrorKind::UnexpectedEof, "cannot read beyond the end of the state store file")
            })?;
            if end <= PAGE_ZERO_BYTES as u64 {
                out.copy_from_slice(&head.first[offset as usize..end as usize]);
                return Ok(());
            }
        }
        if offset < PAGE_BYTES as u64 {
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                "cannot read across the header boundary of the state store file",
            )
            .into());
        }
        Ok(self.read_pages(offset, out)?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let head = &mut *self.head.lock();
        head.check_not_failed()?;
        if !length.is_multiple_of(PAGE_BYTES as u64) {
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                "the length of the state store file must be a multiple of the page size",
            )
            .into());
        }
        if length > head.length {
            self.grow(head, length)?;
        }
        (head.length, head.changed) = (length, true);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let head = &mut *self.head.lock();
        head.check_not_failed()?;
        let result = self.sync(head);
        head.failed = result.is_err();
        Ok(result?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let head = &mut *self.head.lock();
        head.check_not_failed()?;
        match offset.checked_add(data.len() as u64) {
            Some(end) if end <= PAGE_ZERO_BYTES as u64 => {
                head.first[offset as usize..end as usize].copy_from_slice(data);
                head.changed = true;
                Ok(())
            }
            Some(end) if offset >= PAGE_BYTES as u64 && end <= head.length => Ok(self.write_pages(offset, data)?),
            _ => Err(io::Error::new(
                ErrorKind::InvalidInput,
                "cannot write across the header boundary or beyond the end of the state store file",
            )
            .into()),
        }
    }
}

impl FileHeader {
    fn check_not_failed(&self) -> io::Result<()> {
        if self.failed { Err(io::Error::other("a sync of this file has failed")) } else { Ok(()) }
    }
}

impl fmt::Debug for PageFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PageFile of shard {}", self.shard)
    }
}

/// Converts the offset of a page, as redb sees it, to the page's offset in the file. If the argument is redb's total
/// length instead, the result is the file offset at which the last page ends.
fn file_offset(offset: u64) -> u64 {
    (offset / PAGE_BYTES as u64).saturating_sub(1) * HASHED_PAGE_BYTES as u64 + PAGES_OFFSET
}

fn page_checksum_error(page: u64) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("page {page} fails its checksum"))
}

fn verify_checksum(slot: &[u8], page: u64) -> Option<&[u8]> {
    let (bytes, hash) = slot.split_last_chunk::<HASH_BYTES>()?;
    (xxh3_64_with_seed(bytes, page) == u64::from_le_bytes(*hash)).then_some(bytes)
}

fn encode_header(head: &FileHeader, generation: u64, shard: ShardId) -> [u8; HEADER_BYTES] {
    let mut bytes = [0; HEADER_BYTES];
    bytes[..8].copy_from_slice(&MAGIC);
    bytes[8..12].copy_from_slice(&VERSION.to_le_bytes());
    bytes[12..14].copy_from_slice(&shard.0.to_le_bytes());
    bytes[16..24].copy_from_slice(&generation.to_le_bytes());
    bytes[24..32].copy_from_slice(&head.length.to_le_bytes());
    bytes[PAGE_ZERO_OFFSET..PAGE_ZERO_OFFSET + PAGE_ZERO_BYTES].copy_from_slice(&head.first);
    let hash = xxh3_64_with_seed(&bytes[..HEADER_BYTES - HASH_BYTES], 0);
    bytes[HEADER_BYTES - HASH_BYTES..].copy_from_slice(&hash.to_le_bytes());
    bytes
}

/// Decodes a file header. Returns `Ok(None)` if the header fails verification.
fn decode_header(bytes: &[u8; HEADER_BYTES], shard: ShardId) -> Result<Option<FileHeader>, OpenStoreError> {
    let Some(head) = verify_checksum(bytes, 0).filter(|head| head[..8] == MAGIC) else { return Ok(None) };
    let u64_at = |at: usize| {
        u64::from_le_bytes(*head[at..].first_chunk().expect("the field's offset must lie inside the header"))
    };
    let version = u32::from_le_bytes(*head[8..].first_chunk().expect("the field's offset must lie inside the header"));
    if version != VERSION {
        return Err(OpenStoreError::Newer { found: version, known: VERSION });
    }
    let found = u16::from_le_bytes([head[12], head[13]]);
    if found != shard.0 {
        return Err(OpenStoreError::Damaged(format!("the file belongs to shard {found}")));
    }
    let first = *head[PAGE_ZERO_OFFSET..].first_chunk().expect("the field's offset must lie inside the header");
    let (generation, length) = (u64_at(16), u64_at(24));
    Ok(Some(FileHeader { generation, length, first, changed: false, file_bytes: 0, failed: false }))
}

/// Reads until `buffer` is full or the file ends, and returns the number of bytes read.
fn read_full(file: &dyn DataFile, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}
