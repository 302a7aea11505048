//! Journal blocks. A block is the data that one sync of a journal file makes durable.
//!
//! Invariants: a block starts at a multiple of 4 KiB, and its header is written only after everything before it is
//! synced. A readable block header therefore proves that everything before it was once durable. A bad block *before*
//! such a header is corruption; only a bad block with no header after it can be a torn tail.
//!
//! ```text
//!  0       4            8      12       16         24             32     40     48     52        56       64
//!  +-------+------------+------+--------+----------+--------------+------+------+----------+--------+-----+
//!  | magic | header crc | len  | frames | position | durable upto | salt | kind | body crc | 0      | ... |
//!  | "SKBL"| u32        | u32  | u32    | u64      | u64          | u64  | u64  | u32      | 12 B   |     |
//!  +-------+------------+------+--------+----------+--------------+------+------+----------+--------+-----+
//!  then len - 64 bytes of frames, then zeros up to the next multiple of 4 KiB
//! ```
//!
//! Block header fields: `len` is the size of the header and the frames. `position` is the position of the block itself.
//! Everything below `durable upto` was synced when the header was written. `header crc` covers bytes 8 to 64;
//! `body crc` covers the salt (8 bytes) followed by the frames.

use std::io::IoSlice;
use std::ops::Range;

use bytes::Bytes;

use super::frame::{EncodedFrame, FrameHeader, u32_at, u64_at};
use super::position::{BLOCK_ALIGNMENT, JournalPosition, align_up};

/// Size of the block header in bytes.
pub(crate) const BLOCK_HEADER_BYTES: usize = 64;
const MAGIC: [u8; 4] = *b"SKBL";

/// The kind of a journal block, which says what the block is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockKind {
    /// A block that holds the frames of one group commit (operations that share one fsync).
    Commit,
    /// The first block of a file: the state of each shard at the time the file was started.
    Checkpoint,
    /// An empty block that records, in its `durable_upto` field, that the previous block has been synced. The next
    /// block overwrites it.
    Proof,
}

/// A block's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BlockHeader {
    pub kind: BlockKind,
    /// The size of the header and frames in bytes.
    pub len: u32,
    pub frames: u32,
    pub position: JournalPosition,
    pub durable_upto: JournalPosition,
    pub salt: u64,
    pub body_crc: u32,
}

impl BlockHeader {
    /// Decodes the header of a block at `position`. `salt` identifies the current use of the recyclable file, and
    /// `room` is the number of bytes left in the file. Returns `None` if there is no valid header for that position and
    /// salt.
    pub fn decode(bytes: &[u8], position: JournalPosition, salt: u64, room: u64) -> Option<BlockHeader> {
        let head = BlockHeader::decode_any(bytes)?;
        (head.salt == salt && head.position == position && u64::from(head.len) <= room).then_some(head)
    }

    /// Decodes a block header without checking that it belongs to a particular journal file and position.
    pub fn decode_any(bytes: &[u8]) -> Option<BlockHeader> {
        let head: &[u8; BLOCK_HEADER_BYTES] = bytes.first_chunk()?;
        if head[..4] != MAGIC || crc32fast::hash(&head[8..]) != u32_at(head, 4) {
            return None;
        }
        let kind = match u64_at(head, 40) {
            1 => BlockKind::Commit,
            2 => BlockKind::Checkpoint,
            3 => BlockKind::Proof,
            _ => return None,
        };
        let block = BlockHeader {
            kind,
            len: u32_at(head, 8),
            frames: u32_at(head, 12),
            position: JournalPosition::unpack(u64_at(head, 16)),
            durable_upto: JournalPosition::unpack(u64_at(head, 24)),
            salt: u64_at(head, 32),
            body_crc: u32_at(head, 48),
        };
        (block.len as usize >= BLOCK_HEADER_BYTES).then_some(block)
    }

    /// Whether `body` (all bytes after the header, up to `len`) matches the header's length and checksum.
    pub fn matches_body(&self, body: &[u8]) -> bool {
        body.len() + BLOCK_HEADER_BYTES == self.len as usize
            && body_crc(self.salt, &[IoSlice::new(body)]) == self.body_crc
    }

    /// Bytes from the start of this block to the start of the next.
    pub fn stride(&self) -> u64 {
        align_up(u64::from(self.len))
    }

    fn encode(&self) -> [u8; BLOCK_HEADER_BYTES] {
        let mut bytes = [0; BLOCK_HEADER_BYTES];
        bytes[..4].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&self.len.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.frames.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.position.pack().to_le_bytes());
        bytes[24..32].copy_from_slice(&self.durable_upto.pack().to_le_bytes());
        bytes[32..40].copy_from_slice(&self.salt.to_le_bytes());
        bytes[40] = match self.kind {
            BlockKind::Commit => 1,
            BlockKind::Checkpoint => 2,
            BlockKind::Proof => 3,
        };
        bytes[48..52].copy_from_slice(&self.body_crc.to_le_bytes());
        let crc = crc32fast::hash(&bytes[8..]);
        bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        bytes
    }
}

/// Collects frames into a block, which is written from where their payloads are.
pub(crate) struct BlockBuilder {
    header: [u8; BLOCK_HEADER_BYTES],
    frames: Vec<EncodedFrame>,
    /// The offset of each frame from the start of the block.
    starts: Vec<u32>,
    len: usize,
}

impl BlockBuilder {
    pub fn new() -> BlockBuilder {
        BlockBuilder { header: [0; _], frames: Vec::new(), starts: Vec::new(), len: BLOCK_HEADER_BYTES }
    }

    /// Removes all frames.
    pub fn clear(&mut self) {
        self.frames.clear();
        self.starts.clear();
        self.len = BLOCK_HEADER_BYTES;
    }

    /// Adds a frame and returns its offset from the start of the block.
    pub fn add(&mut self, head: &FrameHeader, payload: Bytes) -> u32 {
        self.push(EncodedFrame::new(head, payload))
    }

    /// Adds frames and returns their byte range in the block.
    pub fn add_encoded(&mut self, frames: &[EncodedFrame]) -> Range<u32> {
        let start = self.len;
        for frame in frames {
            self.push(frame.clone());
        }
        start as u32..self.len as u32
    }

    fn push(&mut self, frame: EncodedFrame) -> u32 {
        let start = self.len as u32;
        self.len += frame.len();
        self.starts.push(start);
        self.frames.push(frame);
        start
    }

    /// Returns the frames that lie in the byte range `offsets` of this block.
    pub fn at(&self, offsets: &Range<u32>) -> &[EncodedFrame] {
        let frames_before = |offset| self.starts.partition_point(|start| *start < offset);
        &self.frames[frames_before(offsets.start)..frames_before(offsets.end)]
    }

    /// The number of frames in the block.
    pub fn count(&self) -> u32 {
        self.frames.len() as u32
    }

    /// The current size of the block in bytes: its header plus the frames added so far.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Bytes the finished block will take in the file.
    pub fn stride(&self) -> u64 {
        align_up(self.len as u64)
    }

    /// Writes the header and returns the slices of the whole block, including the zero padding.
    pub fn finish(
        &mut self,
        kind: BlockKind,
        position: JournalPosition,
        durable_upto: JournalPosition,
        salt: u64,
    ) -> Vec<IoSlice<'_>> {
        let mut slices = Vec::with_capacity(3 * self.frames.len() + 2);
        for frame in &self.frames {
            slices.extend(frame.slices().into_iter().filter(|slice| !slice.is_empty()).map(IoSlice::new));
        }
        let (len, frames, body_crc) = (self.len as u32, self.count(), body_crc(salt, &slices));
        self.header = BlockHeader { kind, len, frames, position, durable_upto, salt, body_crc }.encode();
        slices.insert(0, IoSlice::new(&self.header));
        slices.push(IoSlice::new(&[0; BLOCK_ALIGNMENT as usize][..self.stride() as usize - self.len]));
        slices
    }
}

/// A proof block with its padding. One follows nearly every sync, so only its header is written again.
pub(crate) struct ProofBlock(Box<[u8]>);

impl ProofBlock {
    pub fn new() -> ProofBlock {
        ProofBlock(vec![0; align_up(BLOCK_HEADER_BYTES as u64) as usize].into())
    }

    /// Returns the block that, written at `position`, proves that everything before it was synced.
    pub fn at(&mut self, position: JournalPosition, salt: u64) -> &[u8] {
        let (kind, len, body_crc) = (BlockKind::Proof, BLOCK_HEADER_BYTES as u32, body_crc(salt, &[]));
        let head = BlockHeader { kind, len, frames: 0, position, durable_upto: position, salt, body_crc };
        self.0[..BLOCK_HEADER_BYTES].copy_from_slice(&head.encode());
        &self.0
    }
}

/// The CRC of a block's body. It is seeded with the salt, so that data left from a previous use of the file never
/// verifies.
fn body_crc(salt: u64, body: &[IoSlice<'_>]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&salt.to_le_bytes());
    body.iter().for_each(|slice| hasher.update(slice));
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::super::EntryKind;
    use super::super::frame::Frames;
    use super::*;
    use crate::id::{LogId, LogIndex, ShardId};
    use proptest::prelude::*;

    const BLOCK_POSITION: JournalPosition = JournalPosition { file: 3, offset: 8192 };
    const DURABLE_UPTO: JournalPosition = JournalPosition { file: 3, offset: 8192 };

    fn build_block(payloads: &[Vec<u8>], salt: u64) -> Vec<u8> {
        let mut builder = BlockBuilder::new();
        for (index, payload) in payloads.iter().enumerate() {
            let id = LogId { index: LogIndex(index as u64), ..LogId::default() };
            builder.add(&FrameHeader::entry(ShardId(1), id, EntryKind::Normal, payload.len()), payload.clone().into());
        }
        crate::io::concat(&builder.finish(BlockKind::Commit, BLOCK_POSITION, DURABLE_UPTO, salt))
    }

    fn decode_payloads(bytes: &[u8], salt: u64) -> Option<Vec<Vec<u8>>> {
        let head = BlockHeader::decode(bytes, BLOCK_POSITION, salt, bytes.len() as u64)?;
        let body = &bytes[BLOCK_HEADER_BYTES..head.len as usize];
        head.matches_body(body).then(|| Frames::new(body).map(|frame| frame.unwrap().2.to_vec()).collect())
    }

    proptest! {
        #[test]
        fn a_block_round_trips(
            payloads in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..3000), 0..6),
            salt in any::<u64>(),
        ) {
            let bytes = build_block(&payloads, salt);
            prop_assert_eq!(bytes.len() % 4096, 0);
            prop_assert_eq!(decode_payloads(&bytes, salt), Some(payloads));
        }

        #[test]
        fn a_block_with_another_salt_or_position_never_verifies(salt in any::<u64>(), other in any::<u64>()) {
            prop_assume!(salt != other);
            let bytes = build_block(&[b"entry".to_vec()], salt);
            prop_assert_eq!(decode_payloads(&bytes, other), None);
            let elsewhere = JournalPosition { file: 4, ..BLOCK_POSITION };
            prop_assert_eq!(BlockHeader::decode(&bytes, elsewhere, salt, 4096), None);
        }

        #[test]
        fn every_bit_flip_is_detected(salt in any::<u64>(), bit in any::<prop::sample::Index>()) {
            let mut bytes = build_block(&[b"one".to_vec(), vec![7; 5000]], salt);
            let len = BlockHeader::decode(&bytes, BLOCK_POSITION, salt, 1 << 20).unwrap().len as usize;
            let bit = bit.index(len * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(decode_payloads(&bytes, salt), None);
        }

        #[test]
        fn random_bytes_do_not_decode_as_a_header(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            prop_assert_eq!(BlockHeader::decode_any(&bytes), None);
        }
    }

    #[test]
    fn a_length_beyond_the_file_is_refused_before_it_is_used() {
        let bytes = build_block(&[vec![1; 9000]], 5);
        assert!(BlockHeader::decode(&bytes, BLOCK_POSITION, 5, 8192).is_none());
        assert!(BlockHeader::decode(&bytes, BLOCK_POSITION, 5, 12288).is_some());
    }
}
