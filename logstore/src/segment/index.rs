//! The block indexes: the location and first key of each block.
//!
//! ```text
//! an entry of the block index, 54 bytes:
//!  0        2              18          26       34       42           46        50            54
//!  +--------+--------------+-----------+--------+--------+------------+---------+-------------+
//!  | bucket | conversation | first seq | time   | offset | bytes      | ids     | filter line |     of the block's first item;
//!  | u16 BE | 16 B, BE     | u64 BE    | u64    | u64    | u32        | u32     | u32         |     offset in the file
//!  +--------+--------------+-----------+--------+--------+------------+---------+-------------+
//!
//! an entry of the delta index (where each begins is a u64 of the delta restarts):
//!  0        8       12     16            20
//!  +--------+-------+------+-------------+------------------+
//!  | offset | bytes | rows | filter line | the first key    |
//!  | u64    | u32   | u32  | u32         | up to the next   |
//!  +--------+-------+------+-------------+------------------+
//! ```
//!
//! Each index entry stores the line number at which its block's Bloom filter starts. The filter ends where the next
//! block's filter starts, or at the end of the filter section.
//!
//! Invariants: entries are strictly increasing by first key. Readers accept arbitrary bytes and never read out of
//! bounds.

use super::format::{KEY_BYTES, Key, key, u32_at, u64_at};
use super::paged::PagedSection;
use crate::Result;
use crate::id::{ConversationId, SeqId, TimeMs};

const ENTRY_BYTES: usize = 54;
const SORT_KEY_BYTES: usize = KEY_BYTES + 8;
const DELTA_ENTRY_HEADER_BYTES: usize = 20;
const ENTRIES_PER_PAGE: usize = 75;

/// The prefix of an index entry that binary search compares: the block's first conversation key, first seq_id and first
/// timestamp.
type SearchKey = [u8; SORT_KEY_BYTES + 8];

/// The location of a block in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlockLocation {
    pub(super) offset: u64,
    pub(super) bytes: u32,
}

/// The index entry of a record block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlockEntry {
    pub(super) key: Key,
    pub(super) first: SeqId,
    /// The timestamp of the block's first item.
    pub(super) time: TimeMs,
    pub(super) place: BlockLocation,
    pub(super) ids: u32,
    pub(super) filter_line: u32,
}

impl BlockEntry {
    pub(super) fn encode(&self) -> [u8; ENTRY_BYTES] {
        let mut bytes = [0; ENTRY_BYTES];
        bytes[..KEY_BYTES].copy_from_slice(&self.key);
        bytes[18..26].copy_from_slice(&self.first.0.to_be_bytes());
        bytes[26..34].copy_from_slice(&self.time.0.to_le_bytes());
        bytes[34..42].copy_from_slice(&self.place.offset.to_le_bytes());
        bytes[42..46].copy_from_slice(&self.place.bytes.to_le_bytes());
        bytes[46..50].copy_from_slice(&self.ids.to_le_bytes());
        bytes[50..].copy_from_slice(&self.filter_line.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8; ENTRY_BYTES]) -> BlockEntry {
        let mut key = [0; KEY_BYTES];
        key.copy_from_slice(&bytes[..KEY_BYTES]);
        BlockEntry {
            key,
            first: SeqId(u64_at(bytes, 18).swap_bytes()),
            time: TimeMs(u64_at(bytes, 26)),
            place: BlockLocation { offset: u64_at(bytes, 34), bytes: u32_at(bytes, 42) },
            ids: u32_at(bytes, 46),
            filter_line: u32_at(bytes, 50),
        }
    }
}

/// A segment's index of record blocks, with its Bloom filters. The index is divided into pages, and the first key of
/// each page is kept in memory.
pub(super) struct BlockIndex {
    entries: PagedSection,
    fences: Box<[SearchKey]>,
    filter: PagedSection,
}

impl BlockIndex {
    /// The page size, chosen so that a page holds whole entries.
    pub(super) const PAGE_BYTES: usize = ENTRIES_PER_PAGE * ENTRY_BYTES;

    /// Loads the index from its sections. `check` is called for every entry and returns whether it is valid.
    pub(super) fn new(
        entries: PagedSection,
        filter: PagedSection,
        mut check: impl FnMut(&BlockEntry) -> bool,
    ) -> Result<BlockIndex> {
        let mut fences = Vec::new();
        let (mut piece, mut at) = (Vec::new(), 0);
        while at < entries.len() {
            piece.clear();
            at += entries.read_chunk(at, &mut piece)? as u64;
            let (found, rest) = piece.as_chunks::<ENTRY_BYTES>();
            if !rest.is_empty() || !found.iter().map(BlockEntry::decode).all(|entry| check(&entry)) {
                return Err(entries.malformed_section_error());
            }
            fences.extend(found.iter().step_by(ENTRIES_PER_PAGE).map(search_key_of_entry));
        }
        Ok(BlockIndex { entries, fences: fences.into(), filter })
    }

    pub(super) fn len(&self) -> u32 {
        (self.entries.len() / ENTRY_BYTES as u64) as u32
    }

    pub(super) fn get(&self, block: u32) -> Result<Option<BlockEntry>> {
        let at = u64::from(block) * ENTRY_BYTES as u64;
        let entry = self.entries.with_bytes(at, ENTRY_BYTES, |entry| entry.first_chunk().map(BlockEntry::decode))?;
        Ok(entry.flatten())
    }

    /// Returns the number of the block that holds record `seq` of a conversation. `begins` is the number of the
    /// conversation's first block.
    pub(super) fn block_of(&self, conversation: ConversationId, begins: u32, seq: SeqId) -> Result<u32> {
        let mut wanted = [0; SORT_KEY_BYTES];
        wanted[..KEY_BYTES].copy_from_slice(&key(conversation));
        wanted[KEY_BYTES..].copy_from_slice(&seq.0.to_be_bytes());
        Ok(begins + self.count_matching_entries_after(begins, |entry| entry[..SORT_KEY_BYTES] <= wanted[..])?)
    }

    /// Returns the block at which to start searching a conversation for records from `time` onward. It is the
    /// conversation's last block whose first record is older than `time` or, if there is none, its first block. All of
    /// the conversation's records in earlier blocks are older than `time`.
    pub(super) fn first_block_to_search_since(
        &self,
        conversation: ConversationId,
        begins: u32,
        time: TimeMs,
    ) -> Result<u32> {
        let key = key(conversation);
        let is_before = |entry: &SearchKey| entry[..KEY_BYTES] == key && u64_at(entry, SORT_KEY_BYTES) < time.0;
        Ok(begins + self.count_matching_entries_after(begins, is_before)?)
    }

    /// Whether the block may contain a message id with this hash, according to the block's filter. False positives are
    /// possible.
    pub(super) fn may_hold(&self, block: u32, hash: u64) -> Result<bool> {
        let Some(entry) = self.get(block)? else { return Ok(true) };
        let next = self.get(block + 1)?.map(|next| next.filter_line);
        super::filter::may_hold(&self.filter, entry.filter_line, next, hash)
    }

    /// Counts the index entries after `entry` for which the predicate `is_before` is true. It uses binary search, so
    /// all such entries must precede the others. Reads one index page.
    fn count_matching_entries_after(&self, entry: u32, is_before: impl Fn(&SearchKey) -> bool) -> Result<u32> {
        let from = (entry as usize + 1).min(self.len() as usize);
        let page = from / ENTRIES_PER_PAGE;
        let later = self.fences.get(page + 1..).unwrap_or_default().partition_point(&is_before);
        let start = from.max((page + later) * ENTRIES_PER_PAGE);
        let end = (self.len() as usize).min((page + later + 1) * ENTRIES_PER_PAGE);
        let bytes = end.saturating_sub(start) * ENTRY_BYTES;
        let within = self.entries.with_bytes((start * ENTRY_BYTES) as u64, bytes, |entries| {
            entries.as_chunks::<ENTRY_BYTES>().0.partition_point(|entry| is_before(&search_key_of_entry(entry)))
        })?;
        Ok((start - from + within.unwrap_or(0)) as u32)
    }
}

fn search_key_of_entry(entry: &[u8; ENTRY_BYTES]) -> SearchKey {
    *entry.first_chunk().expect("an index entry is long enough to contain its search key")
}

/// The index entry of a block of state rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StateBlockIndexEntry<'a> {
    pub(super) place: BlockLocation,
    pub(super) rows: u32,
    pub(super) filter_line: u32,
    pub(super) first_key: &'a [u8],
}

impl StateBlockIndexEntry<'_> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.place.offset.to_le_bytes());
        out.extend_from_slice(&self.place.bytes.to_le_bytes());
        out.extend_from_slice(&self.rows.to_le_bytes());
        out.extend_from_slice(&self.filter_line.to_le_bytes());
        out.extend_from_slice(self.first_key);
    }
}

/// The index of a segment's blocks of state rows, with Bloom filters over the rows' keys.
pub(super) struct DeltaIndex {
    entries: PagedSection,
    restarts: PagedSection,
    filter: PagedSection,
}

impl DeltaIndex {
    pub(super) fn new(entries: PagedSection, restarts: PagedSection, filter: PagedSection) -> DeltaIndex {
        DeltaIndex { entries, restarts, filter }
    }

    pub(super) fn len(&self) -> u32 {
        self.entry_offsets().len() as u32
    }

    pub(super) fn get(&self, block: u32) -> Option<StateBlockIndexEntry<'_>> {
        let entries = self.entries.in_memory_bytes().unwrap_or_default();
        let start = self.entry_offset(block as usize)?;
        let end = self.entry_offset(block as usize + 1).unwrap_or(entries.len());
        let entry = entries.get(start..end)?;
        let first_key = entry.get(DELTA_ENTRY_HEADER_BYTES..)?;
        Some(StateBlockIndexEntry {
            place: BlockLocation { offset: u64_at(entry, 0), bytes: u32_at(entry, 8) },
            rows: u32_at(entry, 12),
            filter_line: u32_at(entry, 16),
            first_key,
        })
    }

    /// Returns the number of the only block that can hold the key, or `Some(None)` if the key precedes all blocks.
    /// Returns `None` if the index is malformed.
    pub(super) fn block_of(&self, key: &[u8]) -> Option<Option<u32>> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low + (high - low) / 2;
            if self.get(middle)?.first_key <= key { low = middle + 1 } else { high = middle }
        }
        Some(low.checked_sub(1))
    }

    /// Checks the block's Bloom filter for the key with this hash. `false` means that the block certainly does not hold
    /// the key.
    pub(super) fn may_hold(&self, block: u32, hash: u64) -> Result<bool> {
        let Some(entry) = self.get(block) else { return Ok(true) };
        let next = self.get(block + 1).map(|next| next.filter_line);
        super::filter::may_hold(&self.filter, entry.filter_line, next, hash)
    }

    /// Like `may_hold`, but uses only data in memory, and returns `true` if a file read would be needed.
    pub(super) fn may_contain_without_io(&self, block: u32, hash: u64) -> bool {
        self.filter.in_memory_bytes().is_none() || self.may_hold(block, hash).unwrap_or(true)
    }

    fn entry_offset(&self, block: usize) -> Option<usize> {
        usize::try_from(u64::from_le_bytes(*self.entry_offsets().get(block)?)).ok()
    }

    fn entry_offsets(&self) -> &[[u8; 8]] {
        self.restarts.in_memory_bytes().unwrap_or_default().as_chunks().0
    }
}
