//! The layout of a segment file: its name, header and sections.
//!
//! ```text
//! 0        64                                                                              len - 1024    len
//! +--------+---------------+--------------+------------------------------------------------+-----------+
//! | header | record blocks | delta blocks | block index, filters, directory, heads, ...    | footer    |
//! +--------+---------------+--------------+------------------------------------------------+-----------+
//!          |<-- verified when it is read ->|<- verified at open, and by pages when it is read >|
//! ```
//!
//! Invariants: sections are contiguous, so every byte of a file is covered by some check. Integers are little-endian,
//! except in keys, which are big-endian so that they sort as bytes.

use xxhash_rust::xxh3::xxh3_64;

use crate::id::{ConversationId, LogIndex, SegmentOrdinal, ShardId};
pub use crate::segment_id::{Identity, Level, Section, SegmentId};
use crate::{Error, Result};

/// The segment format version that this program writes. It is also the newest version that it can read.
pub(super) const VERSION: u32 = 1;
pub(super) const HEADER_BYTES: usize = 64;
pub(super) const FOOTER_BYTES: usize = 1024;
const MAGIC: &[u8; 8] = b"SKEINSEG";
/// Identifies the checksum algorithm CRC-32/ISO-HDLC, which the journal also uses.
const CHECKSUM_CRC32: u32 = 1;

/// The key by which a segment sorts its records and the rows of its per-conversation tables: the conversation's hash
/// bucket, then its id, both big-endian.
pub(super) type Key = [u8; KEY_BYTES];
pub(super) const KEY_BYTES: usize = 18;

pub(super) fn key(conversation: ConversationId) -> Key {
    let mut key = [0; KEY_BYTES];
    key[..2].copy_from_slice(&conversation.bucket().0.to_be_bytes());
    key[2..].copy_from_slice(&conversation.to_bytes());
    key
}

/// The part of a shard's log that a segment covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The shard that the log belongs to.
    pub shard: ShardId,
    /// The number of the first seal (flush of the journal to a segment) whose data is in this segment.
    pub first: SegmentOrdinal,
    /// The number of the last seal (flush of the journal to a segment) whose data is in this segment. It equals `first`
    /// for an unmerged segment.
    pub last: SegmentOrdinal,
    /// The segment's compaction level.
    pub level: Level,
    /// The index of the last log entry before the segment's range.
    pub after: LogIndex,
    /// The index of the last log entry in the segment's range. That entry is the `Seal` command that ended the range.
    pub upto: LogIndex,
}

impl Section {
    /// The sections that a segment's footer lists, in the order in which they appear in the file.
    pub(super) const LISTED_IN_FOOTER: [Section; 11] = [
        Section::Records,
        Section::Delta,
        Section::BlockIndex,
        Section::IdFilter,
        Section::Directory,
        Section::DirectoryRestarts,
        Section::DeltaIndex,
        Section::DeltaRestarts,
        Section::DeltaFilter,
        Section::Heads,
        Section::HeadsRestarts,
    ];
}

impl Span {
    /// Encodes the file header of a segment that covers this log range.
    ///
    /// ```text
    ///  0            8         12         16      18      19   24      32     40      48     56    60     64
    ///  +------------+---------+----------+-------+-------+----+-------+------+-------+------+-----+------+
    ///  | "SKEINSEG" | version | checksum | shard | level | 0  | first | last | after | upto | 0   | crc  |
    ///  | 8 B        | u32 = 1 | u32 = 1  | u16   | u8    | 5B | u64   | u64  | u64   | u64  | 4 B | u32  |
    ///  +------------+---------+----------+-------+-------+----+-------+------+-------+------+-----+------+
    ///  |<------------------------------------ crc covers ---------------------------------------->|
    /// ```
    pub(super) fn header(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[8..12].copy_from_slice(&VERSION.to_le_bytes());
        bytes[12..16].copy_from_slice(&CHECKSUM_CRC32.to_le_bytes());
        bytes[16..18].copy_from_slice(&self.shard.0.to_le_bytes());
        bytes[18] = self.level.0;
        for (place, number) in [self.first.0, self.last.0, self.after.0, self.upto.0].into_iter().enumerate() {
            bytes[24 + 8 * place..][..8].copy_from_slice(&number.to_le_bytes());
        }
        let crc = crc32fast::hash(&bytes[..60]);
        bytes[60..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes a segment's file header.
    pub(super) fn from_header(path: &str, bytes: &[u8; HEADER_BYTES]) -> Result<Span> {
        let not_ours = |what: &str| Error::NotOurs { path: path.to_owned(), what: what.to_owned() };
        if &bytes[..8] != MAGIC {
            return Err(not_ours("the file does not begin with a segment header"));
        }
        let version = u32_at(bytes, 8);
        if version > VERSION {
            return Err(Error::NewerFormat { path: path.to_owned(), found: version, known: VERSION });
        }
        if crc32fast::hash(&bytes[..60]) != u32_at(bytes, 60) {
            return Err(not_ours("the header has a checksum mismatch (the file is corrupt, or not a segment)"));
        }
        if version == 0 || u32_at(bytes, 12) != CHECKSUM_CRC32 {
            return Err(not_ours("the header has an invalid version or checksum type"));
        }
        Ok(Span {
            shard: ShardId(u16::from_le_bytes([bytes[16], bytes[17]])),
            level: Level(bytes[18]),
            first: SegmentOrdinal(u64_at(bytes, 24)),
            last: SegmentOrdinal(u64_at(bytes, 32)),
            after: LogIndex(u64_at(bytes, 40)),
            upto: LogIndex(u64_at(bytes, 48)),
        })
    }

    /// The seed of block CRCs, so that a block from another segment never verifies in this one.
    pub(super) fn seed(&self) -> u64 {
        xxh3_64(&self.header())
    }

    /// Whether this segment holds the data of the `Seal` command numbered `ordinal`, that is, whether the number is
    /// within `first..=last`.
    pub fn contains(&self, ordinal: SegmentOrdinal) -> bool {
        (self.first..=self.last).contains(&ordinal)
    }
}

/// The directory that holds a shard's segment files and manifest.
pub fn shard_dir(shard: ShardId) -> String {
    format!("segments/{:05}", shard.0)
}

/// A segment's file name: its range of seal numbers, its compaction level and a prefix of its content hash. The hash
/// gives a rewritten segment a different name.
pub fn file_name(span: &Span, identity: &Identity) -> String {
    let start: String = identity.0[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{:010}-{:010}.{}.{start}.segment", span.first.0, span.last.0, span.level)
}

/// The suffix of a file that is being written. Such files are removed at startup.
pub(crate) const TEMP_FILE_SUFFIX: &str = ".tmp";

/// The temporary path of a segment that is being written.
pub(super) fn temp_segment_path(span: &Span) -> String {
    format!("{}/{:010}-{:010}.{}{TEMP_FILE_SUFFIX}", shard_dir(span.shard), span.first.0, span.last.0, span.level)
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from(u32_at(bytes, at)) | u64::from(u32_at(bytes, at + 4)) << 32
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_SEGMENT_RANGE: Span = Span {
        shard: ShardId(3),
        first: SegmentOrdinal(17),
        last: SegmentOrdinal(32),
        level: Level(1),
        after: LogIndex(1000),
        upto: LogIndex(2000),
    };

    #[test]
    fn a_header_round_trips_and_every_flipped_bit_is_detected() {
        let header = SAMPLE_SEGMENT_RANGE.header();
        assert_eq!(Span::from_header("f", &header).unwrap(), SAMPLE_SEGMENT_RANGE);
        for bit in 0..HEADER_BYTES * 8 {
            let mut damaged = header;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Span::from_header("f", &damaged).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn a_newer_version_is_rejected_and_reported() {
        let mut header = SAMPLE_SEGMENT_RANGE.header();
        header[8] = 9;
        let error = Span::from_header("f", &header).unwrap_err();
        assert!(matches!(error, Error::NewerFormat { found: 9, known: VERSION, .. }), "{error}");
    }

    #[test]
    fn file_names_sort_in_seal_order() {
        let name = file_name(&SAMPLE_SEGMENT_RANGE, &Identity([0xAB; 32]));
        assert_eq!(name, "0000000017-0000000032.L1.abababababababab.segment");
        assert!(name < file_name(&Span { first: SegmentOrdinal(100), ..SAMPLE_SEGMENT_RANGE }, &Identity([0; 32])));
        assert!(temp_segment_path(&SAMPLE_SEGMENT_RANGE).starts_with("segments/00003/"));
    }
}
