//! Types that identify a segment and its sections. Errors contain them, so they are defined in a module that `segment`
//! depends on and re-exports.

use std::fmt;

use crate::id::SegmentOrdinal;

/// The compaction level of a segment: 0 for a segment written directly from the journal, 1 and 2 for merged segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(pub u8);

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "L{}", self.0)
    }
}

/// The BLAKE3 hash of a segment's canonical uncompressed content. It is the same on all replicas, even if their files
/// differ.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity(pub [u8; 32]);

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({self})")
    }
}

/// Identifies one of a shard's segment files by its compaction level, its content hash, and the range of seals
/// (numbered flushes of the journal) whose data it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentId {
    /// The number of the first seal (flush of the journal to a segment) whose data is in this segment.
    pub first: SegmentOrdinal,
    /// The number of the last seal (flush of the journal to a segment) whose data is in this segment.
    pub last: SegmentOrdinal,
    /// The segment's compaction level.
    pub level: Level,
    /// The hash of the segment's content.
    pub identity: Identity,
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{} {} {}", self.first, self.last, self.level, self.identity)
    }
}

/// A section of a segment file, as named in errors and statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Section {
    /// The file's header: its first 64 bytes.
    Header,
    /// Blocks of records.
    Records,
    /// The segment section that holds the blocks of changed state rows.
    Delta,
    /// The index of the record blocks.
    BlockIndex,
    /// Bloom filters over the message ids of each block of records.
    IdFilter,
    /// A table with one row for each conversation in the segment, which locates its records.
    Directory,
    /// The sparse index of the conversation directory: the offset of each group of rows.
    DirectoryRestarts,
    /// The index of the segment's blocks of state rows.
    DeltaIndex,
    /// The section that holds the byte offset of each entry in the index of the segment's state row blocks.
    DeltaRestarts,
    /// Bloom filters, one for each block of state rows, over the keys in that block.
    DeltaFilter,
    /// The heads table: the newest record of every conversation, up to and including this segment.
    Heads,
    /// A sparse index that gives the offset of each group of rows in the `Heads` section, which lists each
    /// conversation's newest record.
    HeadsRestarts,
    /// The segment's footer: the last 1,024 bytes of the file.
    Footer,
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Section::Header => "header",
            Section::Records => "records",
            Section::Delta => "state delta",
            Section::BlockIndex => "block index",
            Section::IdFilter => "id filter",
            Section::Directory => "directory",
            Section::DirectoryRestarts => "directory restarts",
            Section::DeltaIndex => "delta index",
            Section::DeltaRestarts => "delta restarts",
            Section::DeltaFilter => "delta filter",
            Section::Heads => "heads",
            Section::HeadsRestarts => "heads restarts",
            Section::Footer => "footer",
        })
    }
}
