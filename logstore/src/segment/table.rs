//! A table of rows sorted by (bucket, conversation). Lookups use binary search over restart points, which mark the
//! start of each group of rows.
//!
//! ```text
//! rows:      +-----+--------+--------------------+--------+-----+--------+--------- - -
//!            | len | shared | rest of the        | fields | len | shared | ...
//!            | u8  | u8     | conversation, BE   |        |     |        |
//!            +-----+--------+--------------------+--------+-----+--------+--------- - -
//!                  |<------------- len -------------------|
//!
//! restarts:  +--------+--------------+--------------+
//!            | bucket | conversation | offset of the|    one for every 16 rows, of the first of them
//!            | u16 BE | 16 B, BE     | row, 6 B     |
//!            +--------+--------------+--------------+
//! ```
//!
//! In a table row, `shared` is the number of leading bytes that the conversation id has in common with the previous
//! row's id. It is 0 for the first row after a restart point.
//!
//! Invariants: restart points are strictly increasing and kept in memory. A reader accepts arbitrary bytes and never
//! reads out of bounds.

use super::format::{KEY_BYTES, Key, key};
use super::output::Spool;
use super::paged::PagedSection;
use super::records::MalformedData;
use super::varint::Cursor;
use crate::Result;
use crate::id::ConversationId;

const ROWS_PER_RESTART: u64 = 16;
const RESTART_BYTES: usize = KEY_BYTES + 6;
const CONVERSATION_BYTES: usize = 16;
/// The maximum size of a row, whose length is stored in one byte.
const ROW_BYTES_MAX: usize = 256;
const RESTART_INTERVAL_BYTES_MAX: u64 = ROWS_PER_RESTART * ROW_BYTES_MAX as u64;

/// Writes a table with one row per conversation. Rows are sorted by the conversation's hash bucket, then by its id.
pub(super) struct TableWriter {
    pub(super) rows: Spool,
    pub(super) restarts: Spool,
    last: [u8; CONVERSATION_BYTES],
    row: Vec<u8>,
}

impl TableWriter {
    pub(super) fn new(rows: Spool, restarts: Spool) -> TableWriter {
        TableWriter { rows, restarts, last: [0; CONVERSATION_BYTES], row: Vec::new() }
    }

    /// Adds the next row. The closure `fields` writes the row's fields to the buffer, and may write at most 200 bytes.
    pub(super) fn push(&mut self, conversation: ConversationId, fields: impl FnOnce(&mut Vec<u8>)) -> Result<()> {
        let bytes = conversation.to_bytes();
        let shared = if self.rows.count.is_multiple_of(ROWS_PER_RESTART) {
            self.push_restart_point(conversation)?;
            0
        } else {
            bytes.iter().zip(&self.last).take_while(|(a, b)| a == b).count()
        };
        self.row.clear();
        self.row.extend_from_slice(&[0, shared as u8]);
        self.row.extend_from_slice(&bytes[shared..]);
        fields(&mut self.row);
        self.row[0] = (self.row.len() - 1) as u8;
        debug_assert!(self.row.len() <= 256);
        self.last = bytes;
        self.rows.count += 1;
        self.rows.push(&self.row)
    }

    fn push_restart_point(&mut self, conversation: ConversationId) -> Result<()> {
        let mut restart = [0; RESTART_BYTES];
        restart[..KEY_BYTES].copy_from_slice(&key(conversation));
        restart[KEY_BYTES..].copy_from_slice(&self.rows.len().to_le_bytes()[..6]);
        self.restarts.count += 1;
        self.restarts.push(&restart)
    }
}

/// A per-conversation table in a segment file: its rows and their sparse index (restart points).
pub(super) struct ConversationTable {
    rows: PagedSection,
    restarts: PagedSection,
}

impl ConversationTable {
    pub(super) fn new(rows: PagedSection, restarts: PagedSection) -> ConversationTable {
        ConversationTable { rows, restarts }
    }

    /// Finds a conversation's row and decodes its fields with `decode`. If `decode` returns `None`, the row is reported
    /// as corrupt. Only the group of rows that may contain the conversation is read. That takes one page, or two if the
    /// group crosses a page boundary.
    pub(super) fn find<T>(
        &self,
        conversation: ConversationId,
        decode: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<Option<T>> {
        let restarts = self.restarts.in_memory_bytes().unwrap_or_default();
        let Some(group) = count_restarts_up_to(restarts, &key(conversation)).checked_sub(1) else { return Ok(None) };
        let begin = restart_point_offset(restarts, group).unwrap_or(u64::MAX);
        let end = restart_point_offset(restarts, group + 1).unwrap_or(self.rows.len());
        let bytes = end.checked_sub(begin).filter(|bytes| *bytes <= RESTART_INTERVAL_BYTES_MAX);
        let bytes = bytes.ok_or_else(|| self.rows.malformed_section_error())? as usize;
        let found = self.rows.with_bytes(begin, bytes, |group| find_row_in_group(group, conversation, decode))?;
        found.and_then(|found| found.ok()).ok_or_else(|| self.rows.malformed_section_error())
    }

    /// All rows in order.
    pub(super) fn iter(&self) -> Rows<'_> {
        Rows { rows: &self.rows, piece: Vec::new(), at: 0, next_piece: 0, last: [0; CONVERSATION_BYTES] }
    }
}

/// Counts the restart points (the indexed rows at which decoding can begin) whose key is at or below `key`.
fn count_restarts_up_to(restarts: &[u8], key: &Key) -> usize {
    restarts.as_chunks::<RESTART_BYTES>().0.partition_point(|restart| restart[..KEY_BYTES] <= key[..])
}

/// Returns the byte offset of the first row of the given group of rows (a restart point).
fn restart_point_offset(restarts: &[u8], group: usize) -> Option<u64> {
    let restart = restarts.as_chunks::<RESTART_BYTES>().0.get(group)?;
    let mut offset = [0; 8];
    offset[..6].copy_from_slice(&restart[KEY_BYTES..]);
    Some(u64::from_le_bytes(offset))
}

fn find_row_in_group<T>(
    group: &[u8],
    conversation: ConversationId,
    decode: impl FnOnce(&[u8]) -> Option<T>,
) -> std::result::Result<Option<T>, MalformedData> {
    let (mut cursor, mut last) = (Cursor::new(group, 0), [0; CONVERSATION_BYTES]);
    while !cursor.is_at_end() {
        let (found, fields) = decode_row(&mut cursor, &mut last).ok_or(MalformedData)?;
        if found == conversation {
            return decode(fields).map(Some).ok_or(MalformedData);
        }
    }
    Ok(None)
}

/// Reads a row. `last` is the conversation of the previous row.
fn decode_row<'a>(cursor: &mut Cursor<'a>, last: &mut [u8; CONVERSATION_BYTES]) -> Option<(ConversationId, &'a [u8])> {
    let len = usize::from(cursor.byte()?);
    let mut row = Cursor::new(cursor.take(len)?, 0);
    let shared = usize::from(row.byte()?);
    last.get_mut(shared..)?.copy_from_slice(row.take(CONVERSATION_BYTES.checked_sub(shared)?)?);
    let fields = row.take(len.checked_sub(row.at())?)?;
    Some((ConversationId::from_bytes(*last), fields))
}

/// Reads rows sequentially.
pub(super) struct Rows<'a> {
    rows: &'a PagedSection,
    piece: Vec<u8>,
    /// The offset of the next row in the buffered chunk.
    at: usize,
    next_piece: u64,
    last: [u8; CONVERSATION_BYTES],
}

impl Rows<'_> {
    /// Decodes the next row with `decode`. Returns `None` at the end, and after an error.
    pub(super) fn next<T>(&mut self, decode: impl FnOnce(ConversationId, &[u8]) -> Option<T>) -> Option<Result<T>> {
        let next = self.decode_next_row(decode).transpose()?;
        if next.is_err() {
            // The rows after a malformed row cannot be located, so end the iteration.
            (self.piece, self.at, self.next_piece) = (Vec::new(), 0, self.rows.len());
        }
        Some(next)
    }

    fn decode_next_row<T>(&mut self, decode: impl FnOnce(ConversationId, &[u8]) -> Option<T>) -> Result<Option<T>> {
        if self.piece.len() - self.at < ROW_BYTES_MAX && self.next_piece < self.rows.len() {
            self.piece.drain(..self.at);
            self.at = 0;
            self.next_piece += self.rows.read_chunk(self.next_piece, &mut self.piece)? as u64;
        }
        if self.at == self.piece.len() {
            return Ok(None);
        }
        let mut cursor = Cursor::new(&self.piece, self.at);
        let decoded =
            decode_row(&mut cursor, &mut self.last).and_then(|(conversation, fields)| decode(conversation, fields));
        self.at = cursor.at();
        decoded.map(Some).ok_or_else(|| self.rows.malformed_section_error())
    }
}
