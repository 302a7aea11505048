//! Entry files: each holds a range of one shard's Raft log. Backups keep them for point-in-time restore.
//!
//! ```text
//! header                                                                                    block, one behind the other
//!  0            8         12      14  16        32      40     48    60    64                0     4            8         12        16
//!  +------------+---------+-------+---+---------+-------+------+-----+-----+---------- - - -  +-----+------------+---------+---------+------
//!  | "SKEINENT" | version | shard | 0 | history | after | upto | 0   | crc | blocks           | crc | stored len | raw len | entries | zstd
//!  | 8 B        | u32 = 1 | u16   |u16| u128    | u64   | u64  | 12 B| u32 |                  | u32 | u32        | u32     | u32     | frame
//!  +------------+---------+-------+---+---------+-------+------+-----+-----+---------- - - -  +-----+------------+---------+---------+------
//!
//! raw:  entries x { term u64 | kind u8: 0 blank, 1 commands, 2 membership | length u32 | payload }
//! ```
//!
//! Integers are little-endian, and the CRC is the same as in the journal. A block's CRC covers the header's CRC (u32),
//! the block's offset (u64), and then the rest of the block, so a block verifies only at its own position in its own
//! file. The file holds the entries above `after` and up to `upto`, in order.
//!
//! Invariants: every length is checked before use. Nothing is returned from a block that fails to verify. A file that
//! ends before `upto` or continues after it is an error.

mod read;
mod write;

use crate::EntryKind;
use crate::id::{HistoryId, LogIndex, ShardId};

pub use read::EntriesReader;
pub use write::EntriesWriter;

const MAGIC: &[u8; 8] = b"SKEINENT";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 64;
const BLOCK_HEADER_BYTES: usize = 16;
const ENTRY_HEADER_BYTES: usize = 13;
/// A block is written once it reaches this size.
const BLOCK_BYTES: usize = 1 << 20;
/// Maximum entry size, far above what a node accepts.
const ENTRY_BYTES_MAX: usize = 64 << 20;
/// Maximum uncompressed block size: an almost full block followed by the largest entry.
const UNCOMPRESSED_BYTES_MAX: usize = BLOCK_BYTES + ENTRY_HEADER_BYTES + ENTRY_BYTES_MAX;

/// The header of an entry file: which shard's log it holds, and which range of entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntriesHead {
    /// The shard whose log entries the file holds.
    pub shard: ShardId,
    /// The timeline of the cluster's data that the entries belong to. A restore starts a new timeline.
    pub history: HistoryId,
    /// The index of the entry just before the file's first entry.
    pub after: LogIndex,
    /// The index of the last entry in the file.
    pub upto: LogIndex,
}

/// An error reading or writing an entry file.
#[derive(Debug, thiserror::Error)]
pub enum EntriesError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The file has a format version that this program does not support.
    #[error("unsupported format version {0}: this program reads up to {VERSION}")]
    Newer(u32),
    /// The data is corrupt or truncated.
    #[error("at offset {offset}: {what}")]
    Bad {
        /// The file offset at which the corrupt or truncated header or block begins.
        offset: u64,
        /// A description of the problem.
        what: &'static str,
    },
    /// An entry is out of sequence or too large.
    #[error("entry {0} is out of sequence or too large")]
    Unfit(LogIndex),
}

fn kind_byte(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::Blank => 0,
        EntryKind::Normal => 1,
        EntryKind::Membership => 2,
    }
}

fn entry_kind_from_byte(byte: u8) -> Option<EntryKind> {
    Some(match byte {
        0 => EntryKind::Blank,
        1 => EntryKind::Normal,
        2 => EntryKind::Membership,
        _ => return None,
    })
}

fn block_crc(header_crc: u32, offset: u64, bytes: [&[u8]; 2]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&header_crc.to_le_bytes());
    hasher.update(&offset.to_le_bytes());
    bytes.iter().for_each(|bytes| hasher.update(bytes));
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::Entry;
    use crate::id::{LogId, NodeId, Term};

    const SAMPLE_HEADER: EntriesHead =
        EntriesHead { shard: ShardId(7), history: HistoryId(9), after: LogIndex(40), upto: LogIndex(43) };

    fn entry(index: u64, kind: EntryKind, payload: &[u8]) -> Entry {
        let id = LogId { term: Term(index / 2), leader: NodeId(0), index: LogIndex(index) };
        Entry { id, kind, payload: Bytes::copy_from_slice(payload) }
    }

    fn three_entries() -> Vec<Entry> {
        vec![
            entry(41, EntryKind::Blank, b""),
            entry(42, EntryKind::Normal, &[7; 300]),
            entry(43, EntryKind::Membership, b"members"),
        ]
    }

    fn encode_file(head: EntriesHead, entries: &[Entry]) -> Vec<u8> {
        let mut writer = EntriesWriter::begin(Vec::new(), head).unwrap();
        entries.iter().for_each(|entry| writer.push(entry).unwrap());
        writer.finish().unwrap()
    }

    fn decode_file(bytes: &[u8]) -> Result<(EntriesHead, Vec<Entry>), EntriesError> {
        let reader = EntriesReader::open(bytes)?;
        let head = reader.head();
        Ok((head, reader.collect::<Result<_, _>>()?))
    }

    #[test]
    fn entries_round_trip() {
        assert_eq!(
            decode_file(&encode_file(SAMPLE_HEADER, &three_entries())).unwrap(),
            (SAMPLE_HEADER, three_entries())
        );
    }

    #[test]
    fn entries_of_many_blocks_round_trip() {
        let head = EntriesHead { upto: LogIndex(140), ..SAMPLE_HEADER };
        let entries: Vec<_> =
            (41..=140).map(|n| entry(n, EntryKind::Normal, &vec![n as u8; n as usize * 999])).collect();
        let bytes = encode_file(head, &entries);
        assert_eq!(decode_file(&bytes).unwrap().1, entries);
    }

    #[test]
    fn a_truncated_or_extended_file_is_rejected() {
        let bytes = encode_file(SAMPLE_HEADER, &three_entries());
        for cut in 0..bytes.len() {
            assert!(decode_file(&bytes[..cut]).is_err(), "cut at {cut}");
        }
        assert!(decode_file(&[&bytes[..], &[0]].concat()).is_err());
        assert!(
            decode_file(&[&bytes[..], &bytes[HEADER_BYTES..]].concat()).is_err(),
            "a block that verifies elsewhere"
        );
    }

    #[test]
    fn every_bit_flip_is_detected() {
        let bytes = encode_file(SAMPLE_HEADER, &three_entries());
        for at in 0..bytes.len() {
            let mut bytes = bytes.clone();
            bytes[at] ^= 1 << (at % 8);
            assert!(decode_file(&bytes).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_newer_version_is_rejected_and_reported() {
        let mut bytes = encode_file(SAMPLE_HEADER, &three_entries());
        bytes[8] = 2;
        assert!(matches!(decode_file(&bytes), Err(EntriesError::Newer(2))));
    }

    #[test]
    fn a_writer_refuses_out_of_order_entries_and_an_incomplete_file() {
        let mut writer = EntriesWriter::begin(Vec::new(), SAMPLE_HEADER).unwrap();
        assert!(matches!(writer.push(&three_entries()[1]), Err(EntriesError::Unfit(LogIndex(42)))));
        writer.push(&three_entries()[0]).unwrap();
        assert!(writer.finish().is_err());
        let mut writer = EntriesWriter::begin(Vec::new(), SAMPLE_HEADER).unwrap();
        three_entries().iter().for_each(|entry| writer.push(entry).unwrap());
        assert!(writer.push(&entry(44, EntryKind::Blank, b"")).is_err(), "behind its end");
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = decode_file(&bytes);
            // Decode the same random bytes again, this time after a valid header.
            let head = encode_file(EntriesHead { upto: SAMPLE_HEADER.after, ..SAMPLE_HEADER }, &[]);
            let _ = decode_file(&[&head[..], &bytes[..]].concat());
        }

        #[test]
        fn arbitrary_entries_round_trip(payloads in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..100), 0..50)) {
            let entries: Vec<_> = payloads.iter().zip(41..).map(|(bytes, n)| entry(n, EntryKind::Normal, bytes)).collect();
            let head = EntriesHead { upto: LogIndex(40 + entries.len() as u64), ..SAMPLE_HEADER };
            prop_assert_eq!(decode_file(&encode_file(head, &entries)).unwrap(), (head, entries));
        }
    }
}
