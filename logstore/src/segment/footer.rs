//! The segment footer: the last 1,024 bytes, which describe the contents and locate the sections.
//!
//! ```text
//!  0            8         12         16         56         88         112        216        568     1020   1024
//!  +------------+---------+----------+----------+----------+----------+----------+----------+-------+------+
//!  | "SKEINEND" | version | sections | span     | identity | times    | counts   | sections | zeros | crc  |
//!  | 8 B        | u32 = 1 | u32 = 11 | 40 B     | 32 B     | 3 x u64  | 13 x u64 | 11 x 32 B|       | u32  |
//!  +------------+---------+----------+----------+----------+----------+----------+----------+-------+------+
//!  |<-------------------------------------- crc covers -------------------------------------------->|
//!
//!  span:     bytes 16 to 55 of the header
//!  times:    log time at the Seal, first and last time of an item (0 if there is none)
//!  section:  offset u64 | len u64 | count u64 | crc u32 | 0 u32       crc: of a section that is not blocks; 0 of blocks, which have their own
//! ```
//!
//! The CRC of each file section is seeded with a hash of the segment's header and with the section's number. Sections
//! are numbered in file order, starting with 0 for the records.
//!
//! Invariant: the sections fill the file between header and footer, in order and without gaps.

use super::format::{FOOTER_BYTES, HEADER_BYTES, Identity, Section, Span, VERSION, u32_at, u64_at};
use crate::id::TimeMs;
use crate::{Error, Result};

const MAGIC: &[u8; 8] = b"SKEINEND";
const SECTION_COUNT: usize = Section::LISTED_IN_FOOTER.len();
const COUNTER_COUNT: usize = 13;
const COUNTERS_OFFSET: usize = 112;
const SECTION_TABLE_OFFSET: usize = COUNTERS_OFFSET + COUNTER_COUNT * 8;
const SECTION_ENTRY_BYTES: usize = 32;
const CRC_OFFSET: usize = FOOTER_BYTES - 4;
const _: () =
    assert!(SECTION_TABLE_OFFSET == 216 && SECTION_TABLE_OFFSET + SECTION_COUNT * SECTION_ENTRY_BYTES <= CRC_OFFSET);

/// Counts of a segment's contents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of records, including those whose body was removed.
    pub records: u64,
    /// The number of records whose body was removed.
    pub removed: u64,
    /// The number of records that were trimmed, so that neither their header nor their body remains.
    pub trimmed: u64,
    /// The number of conversations that have a record or a range of trimmed records in this segment.
    pub conversations: u64,
    /// Bytes of bodies.
    pub body_bytes: u64,
    /// Blocks of records.
    pub record_blocks: u64,
    /// The size of the record blocks before compression.
    pub record_raw_bytes: u64,
    /// The number of changed state rows in the segment (its state delta), including tombstones.
    pub delta_rows: u64,
    /// Rows that mark a key as deleted.
    pub tombstones: u64,
    /// The number of blocks that hold the segment's changed state rows (its state delta).
    pub delta_blocks: u64,
    /// The uncompressed size of the blocks that hold the segment's changed state rows (its state delta).
    pub delta_raw_bytes: u64,
    /// The number of rows in the heads table (each conversation's latest `seq_id`), or `None` if the segment has no
    /// such table.
    pub heads: Option<u64>,
}

/// The location, count and checksum of a section in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SectionExtent {
    pub(super) section: Section,
    pub(super) offset: u64,
    pub(super) len: u64,
    pub(super) count: u64,
    pub(super) crc: u32,
}

/// A decoded segment footer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Footer {
    pub(super) span: Span,
    pub(super) identity: Identity,
    pub(super) log_time: TimeMs,
    pub(super) first_time: TimeMs,
    pub(super) last_time: TimeMs,
    pub(super) counts: Counts,
    /// The location of each file section, in the order of [`Section::LISTED_IN_FOOTER`].
    pub(super) sections: [SectionExtent; SECTION_COUNT],
}

impl Counts {
    /// The number of counters that a segment's footer stores on disk.
    pub(crate) const STORED_COUNTER_COUNT: usize = COUNTER_COUNT;

    pub(crate) fn to_counter_array(self) -> [u64; COUNTER_COUNT] {
        [
            self.records,
            self.removed,
            self.trimmed,
            self.conversations,
            self.body_bytes,
            self.record_blocks,
            self.record_raw_bytes,
            self.delta_rows,
            self.tombstones,
            self.delta_blocks,
            self.delta_raw_bytes,
            u64::from(self.heads.is_some()),
            self.heads.unwrap_or(0),
        ]
    }

    pub(crate) fn from_counter_array(numbers: [u64; COUNTER_COUNT]) -> Counts {
        let [
            records,
            removed,
            trimmed,
            conversations,
            body_bytes,
            record_blocks,
            record_raw_bytes,
            delta_rows,
            tombstones,
            delta_blocks,
            delta_raw_bytes,
            has_heads,
            heads,
        ] = numbers;
        let heads = (has_heads != 0).then_some(heads);
        Counts {
            records,
            removed,
            trimmed,
            conversations,
            body_bytes,
            record_blocks,
            record_raw_bytes,
            delta_rows,
            tombstones,
            delta_blocks,
            delta_raw_bytes,
            heads,
        }
    }
}

impl Footer {
    pub(super) fn encode(&self) -> [u8; FOOTER_BYTES] {
        let mut bytes = [0; FOOTER_BYTES];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[8..12].copy_from_slice(&VERSION.to_le_bytes());
        bytes[12..16].copy_from_slice(&(SECTION_COUNT as u32).to_le_bytes());
        bytes[16..56].copy_from_slice(&self.span.header()[16..56]);
        bytes[56..88].copy_from_slice(&self.identity.0);
        let times = [self.log_time.0, self.first_time.0, self.last_time.0];
        for (place, number) in times.into_iter().chain(self.counts.to_counter_array()).enumerate() {
            bytes[88 + place * 8..][..8].copy_from_slice(&number.to_le_bytes());
        }
        for (place, section) in self.sections.iter().enumerate() {
            let bytes = &mut bytes[SECTION_TABLE_OFFSET + place * SECTION_ENTRY_BYTES..][..SECTION_ENTRY_BYTES];
            bytes[..8].copy_from_slice(&section.offset.to_le_bytes());
            bytes[8..16].copy_from_slice(&section.len.to_le_bytes());
            bytes[16..24].copy_from_slice(&section.count.to_le_bytes());
            bytes[24..28].copy_from_slice(&section.crc.to_le_bytes());
        }
        let crc = crc32fast::hash(&bytes[..CRC_OFFSET]);
        bytes[CRC_OFFSET..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes the footer of a segment file that is `file_bytes` long. `span` is the log range read from the file's
    /// header.
    pub(super) fn decode(path: &str, span: Span, file_bytes: u64, bytes: &[u8; FOOTER_BYTES]) -> Result<Footer> {
        let corruption = |what: &str| corruption(path, span, file_bytes - FOOTER_BYTES as u64, Section::Footer, what);
        if &bytes[..8] != MAGIC || crc32fast::hash(&bytes[..CRC_OFFSET]) != u32_at(bytes, CRC_OFFSET) {
            return Err(corruption("the footer has a checksum mismatch (it is corrupt, or the file is truncated)"));
        }
        if bytes[16..56] != span.header()[16..56]
            || u32_at(bytes, 8) != VERSION
            || u32_at(bytes, 12) != SECTION_COUNT as u32
        {
            return Err(corruption("the segment's header and footer disagree"));
        }
        let mut identity = Identity([0; 32]);
        identity.0.copy_from_slice(&bytes[56..88]);
        let footer = Footer {
            span,
            identity,
            log_time: TimeMs(u64_at(bytes, 88)),
            first_time: TimeMs(u64_at(bytes, 96)),
            last_time: TimeMs(u64_at(bytes, 104)),
            counts: Counts::from_counter_array(std::array::from_fn(|place| u64_at(bytes, COUNTERS_OFFSET + place * 8))),
            sections: std::array::from_fn(|place| decode_section_extent(bytes, place)),
        };
        if !footer.sections_fill_file(file_bytes) {
            return Err(corruption("the sections listed in the footer do not fill the file"));
        }
        Ok(footer)
    }

    /// Returns the location of a section.
    pub(super) fn section(&self, section: Section) -> SectionExtent {
        let empty = SectionExtent { section, offset: 0, len: 0, count: 0, crc: 0 };
        self.sections.iter().copied().find(|placed| placed.section == section).unwrap_or(empty)
    }

    fn sections_fill_file(&self, file_bytes: u64) -> bool {
        let mut end = HEADER_BYTES as u64;
        for section in &self.sections {
            match end.checked_add(section.len) {
                Some(next) if section.offset == end => end = next,
                _ => return false,
            }
        }
        end.checked_add(FOOTER_BYTES as u64) == Some(file_bytes)
    }
}

fn decode_section_extent(bytes: &[u8; FOOTER_BYTES], place: usize) -> SectionExtent {
    let at = SECTION_TABLE_OFFSET + place * SECTION_ENTRY_BYTES;
    SectionExtent {
        section: Section::LISTED_IN_FOOTER[place],
        offset: u64_at(bytes, at),
        len: u64_at(bytes, at + 8),
        count: u64_at(bytes, at + 16),
        crc: u32_at(bytes, at + 24),
    }
}

/// Creates the error for corruption at `offset` in the segment file at `path`. `what` describes the corruption.
pub(super) fn corruption(path: &str, span: Span, offset: u64, section: Section, what: &str) -> Error {
    Error::SegmentRot {
        path: path.to_owned(),
        offset,
        section,
        what: what.to_owned(),
        shard: span.shard,
        after: span.after,
        upto: span.upto,
    }
}
