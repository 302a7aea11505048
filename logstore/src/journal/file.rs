//! Names and headers of journal files.
//!
//! Invariants: a file gets its final name only after its header is synced; until then its name ends in `.preparing` and
//! its contents are ignored. File numbers are never reused: a recycled file gets a new one.
//!
//! ```text
//!  0            8         12         16     24       28        32           40    44        52    56      4096
//!  +------------+---------+----------+------+--------+---------+------------+-----+---------+-----+-------+----
//!  | "SKEINJNL" | version | checksum | salt | number | remains | file bytes | crc | journal | crc | zeros | checkpoint ...
//!  | 8 B        | u32     | u32      | u64  | u32    | u32     | u64        | u32 | u64     | u32 |       |
//!  +------------+---------+----------+------+--------+---------+------------+-----+---------+-----+-------+----
//! ```
//!
//! Journal files are recycled under new numbers, so a file may still contain data from an earlier use. The header field
//! `remains` is the lowest earlier file number whose data may still be in the file, or 0 if the file was zeroed when it
//! was prepared. The field `journal` identifies the journal: it is the same in all of its files and differs between
//! journals.
//!
//! The first `crc` covers bytes 0 to 40 (these 44 bytes have the same layout in every version); the second covers bytes
//! 44 to 52. `checksum` 1 is CRC-32/ISO-HDLC (IEEE 802.3, polynomial 0x04C11DB7, reflected), used for headers, blocks
//! and frames.

use crate::{Error, Result};

use super::frame::{u32_at, u64_at};
use super::position::BLOCK_ALIGNMENT;

/// The journal's subdirectory of the data directory.
pub(crate) const DIRECTORY: &str = crate::io::JOURNAL_DIRECTORY;
/// The size of a journal file's header area, and so the offset of its first block.
pub(crate) const FIRST_BLOCK_OFFSET: u64 = BLOCK_ALIGNMENT;
const MAGIC: [u8; 8] = *b"SKEINJNL";
const VERSION: u32 = 1;
const CHECKSUM_CRC32_IEEE: u32 = 1;
const CRC_OFFSET: usize = 40;
const JOURNAL_ID_OFFSET: usize = 44;
const JOURNAL_ID_CRC_OFFSET: usize = 52;
const HEADER_BYTES: usize = 56;

/// The header of a journal file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileHeader {
    /// The checksum salt for this use of the file. It changes when the file is recycled.
    pub salt: u64,
    pub number: u32,
    /// A recycled file may still hold data written under its earlier file numbers. This is the lowest such number, or 0
    /// if there is none.
    pub remains: u32,
    /// The size, in bytes, with which the journal file was created.
    pub file_bytes: u64,
    /// The id of the journal that the file belongs to; 0 if the file predates this field.
    pub journal: u64,
}

impl FileHeader {
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![0; FIRST_BLOCK_OFFSET as usize];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&VERSION.to_le_bytes());
        bytes[12..16].copy_from_slice(&CHECKSUM_CRC32_IEEE.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.salt.to_le_bytes());
        bytes[24..28].copy_from_slice(&self.number.to_le_bytes());
        bytes[28..32].copy_from_slice(&self.remains.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.file_bytes.to_le_bytes());
        let crc = crc32fast::hash(&bytes[..CRC_OFFSET]);
        bytes[CRC_OFFSET..CRC_OFFSET + 4].copy_from_slice(&crc.to_le_bytes());
        bytes[JOURNAL_ID_OFFSET..JOURNAL_ID_CRC_OFFSET].copy_from_slice(&self.journal.to_le_bytes());
        let crc = crc32fast::hash(&bytes[JOURNAL_ID_OFFSET..JOURNAL_ID_CRC_OFFSET]);
        bytes[JOURNAL_ID_CRC_OFFSET..HEADER_BYTES].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes the header of the file at `path`. Returns `Ok(None)` if its checksum does not match.
    pub fn decode(bytes: &[u8], path: &str) -> Result<Option<FileHeader>> {
        if bytes.len() < HEADER_BYTES || crc32fast::hash(&bytes[..CRC_OFFSET]) != u32_at(bytes, CRC_OFFSET) {
            return Ok(None);
        }
        let not_ours = |what: String| Error::NotOurs { path: path.to_owned(), what };
        if bytes[..8] != MAGIC {
            return Err(not_ours("the file does not begin with the magic bytes SKEINJNL".to_owned()));
        }
        match u32_at(bytes, 8) {
            VERSION => {}
            found => return Err(Error::NewerFormat { path: path.to_owned(), found, known: VERSION }),
        }
        match u32_at(bytes, 12) {
            CHECKSUM_CRC32_IEEE => {}
            found => return Err(not_ours(format!("unknown checksum type {found}"))),
        }
        let (salt, number, file_bytes) = (u64_at(bytes, 16), u32_at(bytes, 24), u64_at(bytes, 32));
        let Some(journal) = decode_journal_id(&bytes[JOURNAL_ID_OFFSET..HEADER_BYTES]) else { return Ok(None) };
        Ok(Some(FileHeader { salt, number, remains: u32_at(bytes, 28), file_bytes, journal }))
    }

    /// The lowest journal file number whose data may remain in this file after it has been written to. Journal files
    /// are reused under new numbers, so the result is either the file's current number or one that it had earlier.
    pub fn oldest_life(&self) -> u32 {
        if self.remains == 0 { self.number } else { self.remains }
    }
}

/// Decodes the journal id, or returns `None` if its checksum does not match. Files that predate the id have zeros here.
fn decode_journal_id(bytes: &[u8]) -> Option<u64> {
    let (id, crc) = (u64_at(bytes, 0), u32_at(bytes, 8));
    (crc32fast::hash(&bytes[..8]) == crc || (id, crc) == (0, 0)).then_some(id)
}

/// The final path of the journal file with this number, which it has once it is ready for blocks.
pub(crate) fn path(number: u32) -> String {
    format!("{DIRECTORY}/{number:010}.journal")
}

/// The path that journal file `number` has while it is still being prepared for use.
pub(crate) fn in_preparation_file_path(number: u32) -> String {
    format!("{DIRECTORY}/{number:010}.preparing")
}

/// The path under which a journal file with corrupt entries is kept for repair. The entries in it that are readable and
/// still needed have been copied to newer files.
pub(crate) fn quarantined_file_path(number: u32) -> String {
    format!("{DIRECTORY}/{number:010}.rotten")
}

/// What kind of file a name in the journal directory denotes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileName {
    File(u32),
    Preparing,
    Aside(u32),
    Foreign,
}

pub(crate) fn parse_name(name: &str) -> FileName {
    match name.split_once('.') {
        Some((number, "journal")) if number.len() == 10 => number.parse().map_or(FileName::Foreign, FileName::File),
        Some((number, "rotten")) if number.len() == 10 => number.parse().map_or(FileName::Foreign, FileName::Aside),
        Some((number, "preparing")) if number.parse::<u32>().is_ok() => FileName::Preparing,
        _ => FileName::Foreign,
    }
}

/// Generates the unique id of a new journal.
pub(crate) fn journal_id(seed: u64) -> u64 {
    salt(seed, 0).max(1)
}

/// The checksum salt for one use of a recyclable file (SplitMix64). It differs for each file number, and is
/// unpredictable if the seed is.
pub(crate) fn salt(seed: u64, number: u32) -> u64 {
    let mut z = seed.wrapping_add(u64::from(number).wrapping_mul(0x9E37_79B9_7F4A_7C15));
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_round_trips_and_every_bit_flip_is_detected() {
        let head = FileHeader { salt: 0x0123_4567_89AB_CDEF, number: 7, remains: 3, file_bytes: 1 << 28, journal: 9 };
        let bytes = head.encode();
        assert_eq!(FileHeader::decode(&bytes, "f").unwrap(), Some(head));
        for bit in 0..HEADER_BYTES * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(FileHeader::decode(&flipped, "f").unwrap(), None, "bit {bit}");
        }
    }

    #[test]
    fn a_header_without_a_journal_id_is_read_as_a_legacy_one() {
        let mut bytes = FileHeader { salt: 1, number: 7, remains: 0, file_bytes: 1 << 28, journal: 9 }.encode();
        bytes[JOURNAL_ID_OFFSET..HEADER_BYTES].fill(0);
        assert_eq!(FileHeader::decode(&bytes, "f").unwrap().map(|head| head.journal), Some(0));
    }

    #[test]
    fn a_newer_version_is_rejected_and_reported() {
        let mut bytes = FileHeader { salt: 1, number: 7, remains: 0, file_bytes: 1 << 28, journal: 9 }.encode();
        bytes[8] = 2;
        let crc = crc32fast::hash(&bytes[..CRC_OFFSET]);
        bytes[CRC_OFFSET..CRC_OFFSET + 4].copy_from_slice(&crc.to_le_bytes());
        let error = FileHeader::decode(&bytes, "journal/x").unwrap_err();
        assert!(matches!(error, Error::NewerFormat { found: 2, known: 1, .. }), "{error}");
    }

    #[test]
    fn file_names_are_classified() {
        assert_eq!(parse_name("0000000012.journal"), FileName::File(12));
        assert_eq!(parse_name("0000000012.preparing"), FileName::Preparing);
        assert_eq!(parse_name("0000000012.rotten"), FileName::Aside(12));
        assert_eq!(parse_name("12.journal"), FileName::Foreign);
        assert_eq!(parse_name("notes.txt"), FileName::Foreign);
        assert_eq!(format!("{DIRECTORY}/0000000012.journal"), path(12));
    }
}
