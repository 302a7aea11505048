//! Reads an entry file sequentially, one block at a time.

use std::io::{ErrorKind, Read};

use bytes::{Buf, Bytes};

use super::{
    BLOCK_HEADER_BYTES, ENTRY_HEADER_BYTES, EntriesError, EntriesHead, HEADER_BYTES, MAGIC, UNCOMPRESSED_BYTES_MAX,
    VERSION, block_crc, entry_kind_from_byte,
};
use crate::Entry;
use crate::id::{HistoryId, LogId, LogIndex, NodeId, ShardId, Term};

/// An iterator over the entries in a file. It ends after the first error.
pub struct EntriesReader<R> {
    input: R,
    head: EntriesHead,
    header_crc: u32,
    /// The log index of the last entry returned.
    last: LogIndex,
    /// Where the next block begins.
    offset: u64,
    /// The unread part of the current block. `left` counts the entries in it.
    block: Bytes,
    left: u32,
    has_ended: bool,
}

impl<R: Read> EntriesReader<R> {
    /// Opens a file of log entries by reading its header.
    pub fn open(mut input: R) -> Result<EntriesReader<R>, EntriesError> {
        let bad = |what| EntriesError::Bad { offset: 0, what };
        let mut bytes = [0; HEADER_BYTES];
        read_exactly(&mut input, &mut bytes, || bad("the file is truncated"))?;
        let mut fields = &bytes[..];
        if fields.copy_to_bytes(8)[..] != MAGIC[..] {
            return Err(bad("not a file of log entries (wrong magic bytes)"));
        }
        match fields.get_u32_le() {
            VERSION => {}
            version => return Err(EntriesError::Newer(version)),
        }
        let header_crc = crc32fast::hash(&bytes[..HEADER_BYTES - 4]);
        if bytes[HEADER_BYTES - 4..] != header_crc.to_le_bytes() {
            return Err(bad("the header has a checksum mismatch"));
        }
        let (shard, _) = (ShardId(fields.get_u16_le()), fields.get_u16_le());
        let history = HistoryId(fields.get_u128_le());
        let (after, upto) = (LogIndex(fields.get_u64_le()), LogIndex(fields.get_u64_le()));
        if after > upto || upto.0 == u64::MAX {
            return Err(bad("the header's range of entries is invalid"));
        }
        let head = EntriesHead { shard, history, after, upto };
        let (offset, block) = (HEADER_BYTES as u64, Bytes::new());
        Ok(EntriesReader { input, head, header_crc, last: after, offset, block, left: 0, has_ended: false })
    }

    /// The file's header: its shard and its range of log entries.
    pub fn head(&self) -> EntriesHead {
        self.head
    }

    fn read_next_entry(&mut self) -> Result<Option<Entry>, EntriesError> {
        if self.left == 0 {
            if self.last == self.head.upto {
                return self.expect_end_of_file();
            }
            self.next_block()?;
        }
        let entry = self.take().ok_or_else(|| self.bad("a block's entries do not match its length"))?;
        self.left -= 1;
        let is_wrong = entry.id.index > self.head.upto || (self.left == 0 && !self.block.is_empty());
        if is_wrong { Err(self.bad("a block's entries do not match its length")) } else { Ok(Some(entry)) }
    }

    fn expect_end_of_file(&mut self) -> Result<Option<Entry>, EntriesError> {
        match self.input.read(&mut [0])? {
            0 => Ok(None),
            _ => Err(self.bad("unexpected data after the last entry")),
        }
    }

    fn next_block(&mut self) -> Result<(), EntriesError> {
        let cut = EntriesError::Bad { offset: self.offset, what: "the file is truncated" };
        let mut head = [0; BLOCK_HEADER_BYTES];
        read_exactly(&mut self.input, &mut head, || cut)?;
        let mut fields = &head[..];
        let (crc, stored_len) = (fields.get_u32_le(), fields.get_u32_le() as usize);
        let (raw_len, count) = (fields.get_u32_le() as usize, fields.get_u32_le());
        let possible =
            count > 0 && raw_len <= UNCOMPRESSED_BYTES_MAX && stored_len <= zstd::zstd_safe::compress_bound(raw_len);
        if !possible {
            return Err(self.bad("a block has invalid lengths"));
        }
        // Size the buffer by the bytes actually read, not by the length that the file declares.
        let mut stored = Vec::new();
        self.input.by_ref().take(stored_len as u64).read_to_end(&mut stored)?;
        if stored.len() < stored_len || crc != block_crc(self.header_crc, self.offset, [&head[4..], &stored]) {
            return Err(self.bad("a block has a checksum mismatch"));
        }
        let raw = zstd::bulk::decompress(&stored, raw_len).ok().filter(|raw| raw.len() == raw_len);
        self.block = Bytes::from(raw.ok_or_else(|| self.bad("a block cannot be decompressed"))?);
        self.left = count;
        self.offset += (head.len() + stored.len()) as u64;
        Ok(())
    }

    /// Removes and decodes the next entry of the current block. Returns `None` if no complete entry is left.
    fn take(&mut self) -> Option<Entry> {
        if self.block.len() < ENTRY_HEADER_BYTES {
            return None;
        }
        let term = Term(self.block.get_u64_le());
        let kind = entry_kind_from_byte(self.block.get_u8())?;
        let len = self.block.get_u32_le() as usize;
        if len > self.block.len() {
            return None;
        }
        self.last = self.last.next();
        // Copy, so that keeping a small entry does not keep its whole block alive.
        let payload = Bytes::copy_from_slice(&self.block.split_to(len));
        Some(Entry { id: LogId { term, leader: NodeId(0), index: self.last }, kind, payload })
    }

    fn bad(&self, what: &'static str) -> EntriesError {
        EntriesError::Bad { offset: self.offset, what }
    }
}

impl<R: Read> Iterator for EntriesReader<R> {
    type Item = Result<Entry, EntriesError>;

    fn next(&mut self) -> Option<Result<Entry, EntriesError>> {
        if self.has_ended {
            return None;
        }
        let next = self.read_next_entry().transpose();
        self.has_ended = !matches!(next, Some(Ok(_)));
        next
    }
}

fn read_exactly(
    input: &mut impl Read,
    bytes: &mut [u8],
    cut: impl FnOnce() -> EntriesError,
) -> Result<(), EntriesError> {
    match input.read_exact(bytes) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(cut()),
        read => Ok(read?),
    }
}
