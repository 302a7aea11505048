//! Entry points for the `journal_block` fuzz target in `.ci/fuzz-targets`. Not part of the public interface.

use super::EntryKind;
use super::block::{BLOCK_HEADER_BYTES, BlockBuilder, BlockHeader, BlockKind};
use super::frame::{FrameHeader, FrameKind, Frames};
use super::position::JournalPosition;
use crate::id::{LogId, LogIndex, NodeId, ShardId, Term};
use crate::io::concat;

/// Decodes a block and encodes its readable frames into a new block. Returns whether the original body passed
/// verification, and the new block. Returns `None` if the header is invalid. A fuzzer cannot guess checksums, so this
/// function corrects the header's checksum and tolerates wrong checksums elsewhere.
pub fn recode_block(block: &[u8]) -> Option<(bool, Vec<u8>)> {
    let mut header = *block.first_chunk::<BLOCK_HEADER_BYTES>()?;
    let crc = crc32fast::hash(&header[8..]);
    header[4..8].copy_from_slice(&crc.to_le_bytes());
    let head = BlockHeader::decode_any(&header)?;
    let body = &block[BLOCK_HEADER_BYTES..block.len().min(head.len as usize)];
    let mut builder = BlockBuilder::new();
    for (offset, frame, payload) in Frames::new(body).map_while(Result::ok) {
        if let Ok(verified) = FrameHeader::decode_verified(&body[offset..]) {
            assert_eq!(verified, (frame, payload), "both frame decoders must return the same frame");
        }
        builder.add(&frame, payload.to_vec().into());
    }
    Some((head.matches_body(body), finish_unpadded_block(builder, head)))
}

/// A valid block with a frame of every kind.
pub fn sample_block() -> Vec<u8> {
    let (shard, id) = (ShardId(1), LogId { term: Term(2), leader: NodeId(3), index: LogIndex(4) });
    let (mut builder, position) = (BlockBuilder::new(), JournalPosition { file: 1, offset: 4096 });
    builder.add(&FrameHeader::entry(shard, id, EntryKind::Normal, 5), "entry".into());
    builder.add(&FrameHeader::copy(shard, id, EntryKind::Blank, 0), "".into());
    builder.add(&FrameHeader::vote(shard, 4), "vote".into());
    for kind in [FrameKind::Committed, FrameKind::Truncate, FrameKind::Purge, FrameKind::First, FrameKind::Tombstone] {
        builder.add(&FrameHeader::mark(kind, shard, Some(id)), "".into());
    }
    let len = builder.len();
    concat(&builder.finish(BlockKind::Commit, position, position, 9))[..len].to_vec()
}

/// Finishes the block, and returns its bytes without the padding.
fn finish_unpadded_block(mut builder: BlockBuilder, head: BlockHeader) -> Vec<u8> {
    let len = builder.len();
    concat(&builder.finish(head.kind, head.position, head.durable_upto, head.salt))[..len].to_vec()
}
