//! Positions in the journal: a file number and a byte offset, ordered by time of writing.

use std::fmt;

/// The alignment of journal headers and blocks. It is the page size of the file system cache and the unit in which
/// devices write.
pub(crate) const BLOCK_ALIGNMENT: u64 = 4096;

/// A byte position in the journal. Files are numbered in the order they are used, so positions only increase.
///
/// Stored on disk as `file << 32 | offset`. At 500 MB/s in files of 256 MiB, the file numbers last for 68 years.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct JournalPosition {
    /// The journal file's number, starting at 1. The value 0 denotes a position before the first file.
    pub file: u32,
    /// The byte offset within the file.
    pub offset: u32,
}

impl JournalPosition {
    pub fn pack(self) -> u64 {
        u64::from(self.file) << 32 | u64::from(self.offset)
    }

    pub fn unpack(packed: u64) -> JournalPosition {
        JournalPosition { file: (packed >> 32) as u32, offset: packed as u32 }
    }
}

impl fmt::Display for JournalPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "file {} offset {}", self.file, self.offset)
    }
}

/// The smallest multiple of [`BLOCK_ALIGNMENT`] that is not below `len`.
pub(crate) fn align_up(len: u64) -> u64 {
    len.next_multiple_of(BLOCK_ALIGNMENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_sort_by_file_then_offset() {
        let (early, late) = (JournalPosition { file: 1, offset: u32::MAX }, JournalPosition { file: 2, offset: 0 });
        assert!(early < late && early.pack() < late.pack());
        assert_eq!(JournalPosition::unpack(early.pack()), early);
    }
}
