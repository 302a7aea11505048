//! The state delta of a segment: the state rows that changed in its log range. They are stored in blocks, sorted by
//! key, each with its newest value or a tombstone.
//!
//! ```text
//! row:  +--------+----------+-------------+-----------------------------+-------+
//!       | shared | rest len | rest of key | 0: tombstone, n: n - 1 bytes| value |        the first row of a block shares nothing
//!       | v      | v        |             | v                           |       |
//!       +--------+----------+-------------+-----------------------------+-------+
//! ```
//!
//! Invariants: keys and values are opaque. Keys are strictly increasing in byte order. A value is always complete,
//! never a diff.

use bytes::Bytes;

use super::block::Block;
use super::records::MalformedData;
use super::varint::{self, Cursor};

/// The longest key of a state row.
pub const KEY_BYTES_MAX: usize = 4096;
/// Maximum size of a state row's value.
pub const VALUE_BYTES_MAX: usize = 16 << 20;

/// A key-value row of the shard's state, as it was at the end of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeltaRow {
    /// The row's key.
    pub key: Bytes,
    /// The row's value, or `None` if the row was deleted.
    pub value: Option<Bytes>,
}

/// Encodes state rows into successive blocks of a segment file.
#[derive(Default)]
pub(super) struct DeltaBlockWriter {
    pub(super) raw: Vec<u8>,
    pub(super) first_key: Vec<u8>,
    last_key: Vec<u8>,
    pub(super) rows: u32,
}

impl DeltaBlockWriter {
    /// The last key pushed, in this or an earlier block.
    pub(super) fn last_key(&self) -> &[u8] {
        &self.last_key
    }

    pub(super) fn push(&mut self, row: &DeltaRow) {
        let mut shared = 0;
        if self.rows == 0 {
            self.first_key.clear();
            self.first_key.extend_from_slice(&row.key);
        } else {
            shared = row.key.iter().zip(&self.last_key).take_while(|(a, b)| a == b).count();
        }
        varint::put_varint(&mut self.raw, shared as u64);
        varint::put_varint(&mut self.raw, (row.key.len() - shared) as u64);
        self.raw.extend_from_slice(&row.key[shared..]);
        match &row.value {
            None => self.raw.push(0),
            Some(value) => {
                varint::put_varint(&mut self.raw, value.len() as u64 + 1);
                self.raw.extend_from_slice(value);
            }
        }
        self.last_key.truncate(shared);
        self.last_key.extend_from_slice(&row.key[shared..]);
        self.rows += 1;
    }

    /// Resets the writer for the next block.
    pub(super) fn clear(&mut self) {
        self.raw.clear();
        self.rows = 0;
    }
}

/// Reads the rows of a block.
pub(super) struct DeltaRows {
    bytes: Bytes,
    at: usize,
    key: Vec<u8>,
}

impl DeltaRows {
    pub(super) fn new(block: Block) -> DeltaRows {
        DeltaRows { at: block.plain, bytes: block.bytes, key: Vec::new() }
    }

    /// The next row; `None` at the end of the block.
    pub(super) fn next(&mut self) -> Result<Option<DeltaRow>, MalformedData> {
        if self.at == self.bytes.len() {
            return Ok(None);
        }
        let value = self.decode_next_row().ok_or(MalformedData)?;
        Ok(Some(DeltaRow { key: Bytes::copy_from_slice(&self.key), value }))
    }

    /// Looks up a key in this block. Returns `None` if the block has no such row, and `Some(None)` if the row has no
    /// value because it marks a deletion.
    pub(super) fn find(mut self, key: &[u8]) -> Result<Option<Option<Bytes>>, MalformedData> {
        while self.at < self.bytes.len() {
            let value = self.decode_next_row().ok_or(MalformedData)?;
            if self.key == key {
                return Ok(Some(value));
            }
            if &self.key[..] > key {
                break;
            }
        }
        Ok(None)
    }

    /// Reads a row's key into `self.key` and returns its value.
    fn decode_next_row(&mut self) -> Option<Option<Bytes>> {
        let mut cursor = Cursor::new(&self.bytes, self.at);
        let shared = cursor.read_length().filter(|shared| *shared <= self.key.len())?;
        let rest = cursor.read_length().filter(|rest| *rest <= KEY_BYTES_MAX)?;
        let rest = cursor.take(rest)?;
        self.key.truncate(shared);
        self.key.extend_from_slice(rest);
        let value = match cursor.read_length()?.checked_sub(1) {
            None => None,
            Some(len) => {
                let start = cursor.at();
                cursor.take(len)?;
                Some(self.bytes.slice(start..start + len))
            }
        };
        self.at = cursor.at();
        Some(value)
    }
}
