//! Reads and verifies the blocks of one journal file, in order. The file is read in large chunks.

use crate::Result;
use crate::io::{Context, DataFile, read_full};

use super::block::{BLOCK_HEADER_BYTES, BlockHeader};
use super::file::{self, FileHeader};
use super::position::{BLOCK_ALIGNMENT, JournalPosition};

/// The size of the first read. It is small, because opening a file takes only its first block.
const CHUNK_BYTES_MIN: usize = 64 << 10;
/// Each read is twice as large as the one before, up to this size. Blocks are normally smaller.
const CHUNK_BYTES_MAX: usize = 4 << 20;

/// A sequential reader of one journal file, with the chunk of the file that is buffered in memory.
pub(crate) struct JournalScan<'a> {
    pub head: FileHeader,
    file: &'a dyn DataFile,
    path: String,
    window: Vec<u8>,
    /// The file offset at which the buffered chunk begins.
    start: u64,
    /// The number of valid bytes in the read buffer.
    filled: usize,
}

/// The result of reading a block at a file offset.
pub(crate) enum ScanResult<'a> {
    /// A journal block that passed verification: its header and the bytes of its frames.
    Block(BlockHeader, &'a [u8]),
    /// A journal block whose header is valid but whose body fails verification. Holds the header, and as much of the
    /// body as the file contains.
    BadBody(BlockHeader, &'a [u8]),
    /// There is no valid block header at this offset.
    Nothing,
}

impl<'a> JournalScan<'a> {
    pub fn new(head: FileHeader, file: &'a dyn DataFile) -> JournalScan<'a> {
        JournalScan { head, file, path: file::path(head.number), window: Vec::new(), start: 0, filled: 0 }
    }

    /// Reads the block at `offset`.
    pub fn at(&mut self, offset: u64) -> Result<ScanResult<'_>> {
        let Some(head) = self.read_header_at(offset)? else { return Ok(ScanResult::Nothing) };
        let bytes = self.read_bytes_at(offset, head.len as usize)?;
        let body = &bytes[BLOCK_HEADER_BYTES..];
        Ok(if head.matches_body(body) { ScanResult::Block(head, body) } else { ScanResult::BadBody(head, body) })
    }

    /// Returns the first block header in the byte range `from..upto` that was written since the file was last recycled.
    pub fn next_block_header(&mut self, from: u64, upto: u64) -> Result<Option<BlockHeader>> {
        let mut offset = from;
        while offset < upto.min(self.head.file_bytes) {
            if let Some(head) = self.read_header_at(offset)? {
                return Ok(Some(head));
            }
            offset += BLOCK_ALIGNMENT;
        }
        Ok(None)
    }

    fn read_header_at(&mut self, offset: u64) -> Result<Option<BlockHeader>> {
        let FileHeader { salt, number, file_bytes, .. } = self.head;
        let room = file_bytes.saturating_sub(offset);
        let position = JournalPosition { file: number, offset: offset as u32 };
        let bytes = self.read_bytes_at(offset, BLOCK_HEADER_BYTES)?;
        Ok(BlockHeader::decode(bytes, position, salt, room))
    }

    /// Reads `len` bytes at `offset`. Returns fewer bytes if the file ends first.
    fn read_bytes_at(&mut self, offset: u64, len: usize) -> Result<&[u8]> {
        let inside = offset >= self.start && offset + len as u64 <= self.start + self.filled as u64;
        if !inside {
            let chunk_bytes = (self.window.len() * 2).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
            self.window.resize(len.max(chunk_bytes), 0);
            self.start = offset;
            self.filled = read_full(self.file, &mut self.window, offset).context("read", &self.path)?;
        }
        let begin = (offset - self.start) as usize;
        Ok(&self.window[begin.min(self.filled)..(begin + len).min(self.filled)])
    }
}
