//! The framing of a segment block: a header, compression, and a checksum that is valid only at the block's own file
//! offset.
//!
//! ```text
//!  0     4            8         12        16     17     18    20                  20 + plain
//!  +-----+------------+---------+---------+------+-------+-----+-------------------+--------------------+
//!  | crc | stored len | raw len | plain   | kind | codec | 0   | plain bytes       | compressed bytes   |
//!  | u32 | u32        | u32     | u32     | u8   | u8    | u16 | (message ids)     | (all else)         |
//!  +-----+------------+---------+---------+------+-------+-----+-------------------+--------------------+
//!        |<------------------------------- crc covers --------------------------------------------------|
//! ```
//!
//! In the block header, `stored len` counts the bytes after the 20-byte header. `raw len` is the original size of the
//! part that is compressed. `plain` counts the bytes that are stored uncompressed: the random part of message ids,
//! which cannot be compressed. The CRC is seeded with a hash of the segment's header and with the block's offset, so a
//! block read from the wrong file or offset fails its check.
//!
//! Invariant: no length is used before it has been checked against the index and the limits.

use std::cell::RefCell;

use bytes::Bytes;
use zstd::bulk::{Compressor, Decompressor};

use super::format::u32_at;
use super::record::BODY_BYTES_MAX;

pub(super) const BLOCK_HEADER_BYTES: usize = 20;
/// The maximum uncompressed size of a block: one record with the largest body, or one row with the largest value, plus
/// a margin.
pub(super) const UNCOMPRESSED_BLOCK_BYTES_MAX: usize = BODY_BYTES_MAX + (1 << 20);

/// The type of a block's contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum BlockKind {
    Records = 1,
    Delta = 2,
}

/// A decompressed, verified block.
#[derive(Clone, Debug)]
pub(super) struct Block {
    /// The block's content: the prefix that was stored uncompressed, followed by the decompressed remainder.
    pub(super) bytes: Bytes,
    /// The length of the prefix of `bytes` that was stored uncompressed.
    pub(super) plain: usize,
}

const CODEC_UNCOMPRESSED: u8 = 0;
const CODEC_ZSTD: u8 = 1;

/// Encodes blocks, reusing its buffer and compressor.
pub(super) struct BlockWriter {
    compressor: Compressor<'static>,
    out: Vec<u8>,
}

impl BlockWriter {
    pub(super) fn new(zstd_level: i32) -> std::io::Result<BlockWriter> {
        Ok(BlockWriter { compressor: Compressor::new(zstd_level)?, out: Vec::new() })
    }

    /// Compresses and checksums a block. `place` is (the segment's CRC seed, the block's file offset); the checksum is
    /// valid only for that pair.
    pub(super) fn encode_block(
        &mut self,
        kind: BlockKind,
        place: (u64, u64),
        plain: &[u8],
        raw: &[u8],
    ) -> std::io::Result<&[u8]> {
        let head = BLOCK_HEADER_BYTES + plain.len();
        self.out.clear();
        self.out.resize(head + zstd::zstd_safe::compress_bound(raw.len()), 0);
        self.out[BLOCK_HEADER_BYTES..head].copy_from_slice(plain);
        let compressed = self.compressor.compress_to_buffer(raw, &mut self.out[head..])?;
        self.out.truncate(head + compressed);
        let mut codec = CODEC_ZSTD;
        if compressed >= raw.len() {
            codec = CODEC_UNCOMPRESSED;
            self.out.truncate(head);
            self.out.extend_from_slice(raw);
        }
        let stored = self.out.len() - BLOCK_HEADER_BYTES;
        self.out[4..8].copy_from_slice(&(stored as u32).to_le_bytes());
        self.out[8..12].copy_from_slice(&(raw.len() as u32).to_le_bytes());
        self.out[12..16].copy_from_slice(&(plain.len() as u32).to_le_bytes());
        self.out[16..20].copy_from_slice(&[kind as u8, codec, 0, 0]);
        let crc = block_crc(place, &self.out);
        self.out[..4].copy_from_slice(&crc.to_le_bytes());
        Ok(&self.out)
    }
}

/// Verifies and decompresses a block. Returns `None` if it is malformed, or if its checksum is wrong for `place`, which
/// is (the segment's CRC seed, the block's file offset).
pub(super) fn open(kind: BlockKind, place: (u64, u64), bytes: &[u8]) -> Option<Block> {
    if bytes.len() < BLOCK_HEADER_BYTES || block_crc(place, bytes) != u32_at(bytes, 0) {
        return None;
    }
    let (head, stored) = bytes.split_at(BLOCK_HEADER_BYTES);
    let [stored_len, raw_len, plain] = [4, 8, 12].map(|at| u32_at(head, at) as usize);
    if stored_len != stored.len() || plain > stored_len || raw_len > UNCOMPRESSED_BLOCK_BYTES_MAX {
        return None;
    }
    if head[16] != kind as u8 || head[18..] != [0, 0] {
        return None;
    }
    let mut out = vec![0; plain + raw_len];
    let (plain_out, raw_out) = out.split_at_mut(plain);
    plain_out.copy_from_slice(&stored[..plain]);
    decode_payload(head[17], &stored[plain..], raw_out)?;
    Some(Block { bytes: Bytes::from(out), plain })
}

fn decode_payload(codec: u8, stored: &[u8], raw: &mut [u8]) -> Option<()> {
    match codec {
        CODEC_UNCOMPRESSED if stored.len() == raw.len() => raw.copy_from_slice(stored),
        CODEC_ZSTD if decompress(stored, raw)? == raw.len() => {}
        _ => return None,
    }
    Some(())
}

fn decompress(stored: &[u8], raw: &mut [u8]) -> Option<usize> {
    thread_local! {
        /// One zstd context per thread. A context takes about 100 KiB, and creating one takes longer than decompressing
        /// a small block.
        static DECOMPRESSOR: RefCell<Option<Decompressor<'static>>> = const { RefCell::new(None) };
    }
    DECOMPRESSOR.with_borrow_mut(|kept| {
        if kept.is_none() {
            *kept = Some(Decompressor::new().ok()?);
        }
        kept.as_mut()?.decompress_to_buffer(stored, raw).ok()
    })
}

/// Computes a block's CRC. It covers the segment's CRC seed, the block's file offset, and every byte of the block
/// except the CRC field.
pub(super) fn block_crc((seed, offset): (u64, u64), block: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&seed.to_le_bytes());
    hasher.update(&offset.to_le_bytes());
    hasher.update(&block[4..]);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode_test_block(plain: &[u8], raw: &[u8]) -> Vec<u8> {
        BlockWriter::new(1).unwrap().encode_block(BlockKind::Records, (7, 64), plain, raw).unwrap().to_vec()
    }

    #[test]
    fn a_block_round_trips_compressed_or_not() {
        for raw in [&b"abc"[..], &[b'x'; 5000], b""] {
            let block = open(BlockKind::Records, (7, 64), &encode_test_block(b"plain", raw)).unwrap();
            assert_eq!((&block.bytes[..5], &block.bytes[5..]), (&b"plain"[..], raw));
        }
        assert!(encode_test_block(b"", &[b'x'; 5000]).len() < 100);
        assert_eq!(encode_test_block(b"", b"abc").len(), BLOCK_HEADER_BYTES + 3, "stored if that is shorter");
    }

    #[test]
    fn a_block_verifies_only_at_its_own_position() {
        let bytes = encode_test_block(b"ids", b"records");
        assert!(open(BlockKind::Records, (7, 65), &bytes).is_none());
        assert!(open(BlockKind::Records, (8, 64), &bytes).is_none());
        assert!(open(BlockKind::Delta, (7, 64), &bytes).is_none());
    }

    #[test]
    fn every_bit_flip_and_truncation_is_detected() {
        let bytes = encode_test_block(b"ids", &[b'x'; 200]);
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(open(BlockKind::Records, (7, 64), &damaged).is_none(), "bit {bit}");
        }
        for len in 0..bytes.len() {
            assert!(open(BlockKind::Records, (7, 64), &bytes[..len]).is_none(), "{len} bytes");
        }
    }
}
