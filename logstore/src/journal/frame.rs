//! Frames, the records inside a journal block. There is one frame for each log entry, vote, commit marker, truncation,
//! purge and tombstone.
//!
//! Invariant: a frame's CRC covers the whole frame except the CRC itself and depends on nothing outside the frame, so
//! it stays valid wherever the entry's bytes are copied.
//!
//! ```text
//!  0      4      8    9     10      12      16        24       32        40
//!  +------+------+----+-----+-------+-------+---------+--------+---------+---------+--------------+
//!  | crc  | len  |kind| tag | shard | flags |  index  |  term  | leader  | payload | 0 to 8 bytes |
//!  | u32  | u32  | u8 | u8  | u16   | u32   |  u64    |  u64   | u64     | len B   | alignment    |
//!  +------+------+----+-----+-------+-------+---------+--------+---------+---------+--------------+
//!         |<----------------------------- crc32 covers ------------------------->|
//! ```
//!
//! The flag value 1 marks a copy of an entry from an older journal file. The entry was still part of the log when the
//! copy was written. All other flags are 0.

use std::ops::Deref;

use bytes::{BufMut, Bytes};

use crate::id::{LogId, LogIndex, NodeId, ShardId, Term};

use super::{Entry, EntryKind};

/// Size of the frame header in bytes.
pub(crate) const FRAME_HEADER_BYTES: usize = 40;
/// The alignment of journal frames, in bytes.
const FRAME_ALIGN: usize = 8;
const FLAG_COPIED_FORWARD: u32 = 1;

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameKind {
    /// A log entry. The frame header's `tag` field holds its [`EntryKind`].
    Entry,
    /// A Raft vote, which is stored in the frame's payload.
    Vote,
    /// A frame that identifies the last committed log entry. If the `tag` field of the frame's header is 0, nothing is
    /// committed.
    Committed,
    /// A frame that truncates the log: it removes the entries after the log id in the frame's header. If the header's
    /// `tag` field is 0, it removes all entries.
    Truncate,
    /// Removes the log entries up to and including the one whose log id is in the frame header.
    Purge,
    /// A frame used in checkpoints. It identifies the first entry of a shard's log, if nothing was ever purged from
    /// that log.
    First,
    /// Removes the shard's whole log and its vote. The header's `index` field holds the generation of the deleted
    /// replica.
    Tombstone,
}

/// The frame header: everything except the payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub kind: FrameKind,
    pub tag: u8,
    pub shard: ShardId,
    pub id: LogId,
    /// Bytes of payload.
    pub len: u32,
    /// Whether the frame is a copy of an entry from an older file. The entry was still in the log when the copy was
    /// written.
    pub copy: bool,
}

/// The reason a frame could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadFrame {
    /// The frame is truncated.
    Short,
    /// The frame's CRC does not match.
    Crc,
    /// The frame kind is unknown.
    Kind,
    /// The frame has unknown flags.
    Flags,
}

impl FrameHeader {
    pub fn entry(shard: ShardId, id: LogId, kind: EntryKind, len: usize) -> FrameHeader {
        FrameHeader { kind: FrameKind::Entry, tag: entry_tag(kind), shard, id, len: len as u32, copy: false }
    }

    /// The frame header for an entry that is copied from an older journal file.
    pub fn copy(shard: ShardId, id: LogId, kind: EntryKind, len: usize) -> FrameHeader {
        FrameHeader { copy: true, ..FrameHeader::entry(shard, id, kind, len) }
    }

    pub fn vote(shard: ShardId, len: usize) -> FrameHeader {
        FrameHeader { kind: FrameKind::Vote, tag: 0, shard, id: LogId::default(), len: len as u32, copy: false }
    }

    /// The header of a marker frame, which has no payload. `kind` is `Committed`, `Truncate`, `Purge` or `First`.
    pub fn mark(kind: FrameKind, shard: ShardId, id: Option<LogId>) -> FrameHeader {
        FrameHeader { kind, tag: u8::from(id.is_some()), shard, id: id.unwrap_or_default(), len: 0, copy: false }
    }

    /// The header of the frame that deletes a shard's replica with the given generation.
    pub fn tombstone(shard: ShardId, generation: u32) -> FrameHeader {
        let id = LogId { index: LogIndex(u64::from(generation)), ..LogId::default() };
        FrameHeader::mark(FrameKind::Tombstone, shard, Some(id))
    }

    /// The generation of the replica that a tombstone frame deletes.
    pub fn deleted_generation(&self) -> u32 {
        u32::try_from(self.id.index.0).unwrap_or(u32::MAX)
    }

    /// The log id that a marker frame (such as a commit or truncation marker) refers to, if any.
    pub fn marker_log_id(&self) -> Option<LogId> {
        (self.tag != 0).then_some(self.id)
    }

    /// The kind of log entry that this frame holds. `None` if it is not a frame that holds an entry.
    pub fn entry_kind(&self) -> Option<EntryKind> {
        match self.tag {
            0 => Some(EntryKind::Blank),
            1 => Some(EntryKind::Normal),
            2 => Some(EntryKind::Membership),
            _ => None,
        }
    }

    /// Decodes a header without checking the CRC.
    pub fn decode(bytes: &[u8]) -> Result<FrameHeader, BadFrame> {
        let head: &[u8; FRAME_HEADER_BYTES] = bytes.first_chunk().ok_or(BadFrame::Short)?;
        let frame = FrameHeader {
            kind: frame_kind_from_byte(head[8]).ok_or(BadFrame::Kind)?,
            tag: head[9],
            shard: ShardId(u16::from_le_bytes([head[10], head[11]])),
            id: LogId {
                index: LogIndex(u64_at(head, 16)),
                term: Term(u64_at(head, 24)),
                leader: NodeId(u64_at(head, 32)),
            },
            len: u32_at(head, 4),
            copy: u32_at(head, 12) & FLAG_COPIED_FORWARD != 0,
        };
        let is_entry = frame.kind == FrameKind::Entry;
        if is_entry && frame.entry_kind().is_none() {
            return Err(BadFrame::Kind);
        }
        if u32_at(head, 12) & !FLAG_COPIED_FORWARD != 0 || (frame.copy && !is_entry) {
            return Err(BadFrame::Flags);
        }
        Ok(frame)
    }

    /// Decodes a frame and checks its CRC. Returns the header and the payload.
    pub fn decode_verified(bytes: &[u8]) -> Result<(FrameHeader, &[u8]), BadFrame> {
        let head: &[u8; FRAME_HEADER_BYTES] = bytes.first_chunk().ok_or(BadFrame::Short)?;
        let end = FRAME_HEADER_BYTES + u32_at(head, 4) as usize;
        let frame = bytes.get(..end).ok_or(BadFrame::Short)?;
        if crc32fast::hash(&frame[4..]) != u32_at(head, 0) {
            return Err(BadFrame::Crc);
        }
        Ok((FrameHeader::decode(bytes)?, &frame[FRAME_HEADER_BYTES..]))
    }
}

/// Appends an aligned frame to `out`, which is a message to another node.
pub(crate) fn encode(out: &mut impl BufMut, head: &FrameHeader, payload: &[u8]) {
    EncodedFrame::new(head, payload).slices().iter().for_each(|slice| out.put_slice(slice));
}

/// A frame with its header encoded and its CRC computed. The payload stays where it is until the frame is written.
#[derive(Clone)]
pub(crate) struct EncodedFrame<P = Bytes> {
    header: [u8; FRAME_HEADER_BYTES],
    payload: P,
}

impl<P: Deref<Target = [u8]>> EncodedFrame<P> {
    pub fn new(head: &FrameHeader, payload: P) -> EncodedFrame<P> {
        debug_assert_eq!(head.len as usize, payload.len());
        let mut header = [0; FRAME_HEADER_BYTES];
        header[4..8].copy_from_slice(&head.len.to_le_bytes());
        header[8] = kind_byte(head.kind);
        header[9] = head.tag;
        header[10..12].copy_from_slice(&head.shard.0.to_le_bytes());
        header[12..16].copy_from_slice(&(u32::from(head.copy) * FLAG_COPIED_FORWARD).to_le_bytes());
        header[16..24].copy_from_slice(&head.id.index.0.to_le_bytes());
        header[24..32].copy_from_slice(&head.id.term.0.to_le_bytes());
        header[32..40].copy_from_slice(&head.id.leader.0.to_le_bytes());
        let mut crc = crc32fast::Hasher::new();
        crc.update(&header[4..]);
        crc.update(&payload);
        header[..4].copy_from_slice(&crc.finalize().to_le_bytes());
        EncodedFrame { header, payload }
    }

    /// The size of the frame, including alignment.
    pub fn len(&self) -> usize {
        frame_len(self.payload.len())
    }

    /// The frame's header, payload and padding.
    pub fn slices(&self) -> [&[u8]; 3] {
        [&self.header, &self.payload, &[0; FRAME_ALIGN][..self.len() - FRAME_HEADER_BYTES - self.payload.len()]]
    }
}

impl EncodedFrame {
    /// The frame of a log entry.
    pub fn of_entry(shard: ShardId, Entry { id, kind, payload }: &Entry) -> EncodedFrame {
        EncodedFrame::new(&FrameHeader::entry(shard, *id, *kind, payload.len()), payload.clone())
    }
}

/// The size of a frame with `payload` bytes of payload, including alignment.
pub(crate) fn frame_len(payload: usize) -> usize {
    (FRAME_HEADER_BYTES + payload).next_multiple_of(FRAME_ALIGN)
}

/// Iterates over the frames of a block body, with the offset of each. Stops after an error.
pub(crate) struct Frames<'a> {
    body: &'a [u8],
    offset: usize,
}

impl<'a> Frames<'a> {
    pub fn new(body: &'a [u8]) -> Frames<'a> {
        Frames { body, offset: 0 }
    }

    fn decode_next_frame(&mut self) -> Result<(usize, FrameHeader, &'a [u8]), BadFrame> {
        let offset = self.offset;
        let rest = &self.body[offset..];
        let head = FrameHeader::decode(rest)?;
        let payload = rest.get(FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + head.len as usize).ok_or(BadFrame::Short)?;
        self.offset = (offset + frame_len(payload.len())).min(self.body.len());
        Ok((offset, head, payload))
    }
}

impl<'a> Iterator for Frames<'a> {
    type Item = Result<(usize, FrameHeader, &'a [u8]), BadFrame>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.offset >= self.body.len() {
            return None;
        }
        let step = self.decode_next_frame();
        if step.is_err() {
            self.offset = self.body.len();
        }
        Some(step)
    }
}

fn entry_tag(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::Blank => 0,
        EntryKind::Normal => 1,
        EntryKind::Membership => 2,
    }
}

fn kind_byte(kind: FrameKind) -> u8 {
    match kind {
        FrameKind::Entry => 1,
        FrameKind::Vote => 2,
        FrameKind::Committed => 3,
        FrameKind::Truncate => 4,
        FrameKind::Purge => 5,
        FrameKind::First => 6,
        FrameKind::Tombstone => 7,
    }
}

/// Decodes a frame kind. 0 is not a valid kind, so zeros never decode as a frame.
fn frame_kind_from_byte(byte: u8) -> Option<FrameKind> {
    match byte {
        1 => Some(FrameKind::Entry),
        2 => Some(FrameKind::Vote),
        3 => Some(FrameKind::Committed),
        4 => Some(FrameKind::Truncate),
        5 => Some(FrameKind::Purge),
        6 => Some(FrameKind::First),
        7 => Some(FrameKind::Tombstone),
        _ => None,
    }
}

pub(crate) fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(*bytes[offset..].first_chunk().expect("the field's constant offset must lie inside the header"))
}

pub(crate) fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(*bytes[offset..].first_chunk().expect("the field's constant offset must lie inside the header"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn any_header_and_payload() -> impl Strategy<Value = (FrameHeader, Vec<u8>)> {
        let kinds = prop_oneof![
            Just(FrameKind::Entry),
            Just(FrameKind::Vote),
            Just(FrameKind::Committed),
            Just(FrameKind::Truncate),
            Just(FrameKind::Purge),
            Just(FrameKind::First),
            Just(FrameKind::Tombstone)
        ];
        let id = (any::<u64>(), any::<u64>(), any::<u64>());
        let payload = proptest::collection::vec(any::<u8>(), 0..200);
        (kinds, 0..3_u8, any::<bool>(), any::<u16>(), id, payload).prop_map(
            |(kind, tag, copy, shard, (index, term, leader), payload)| {
                let id = LogId { index: LogIndex(index), term: Term(term), leader: NodeId(leader) };
                let copy = copy && kind == FrameKind::Entry;
                (FrameHeader { kind, tag, shard: ShardId(shard), id, len: payload.len() as u32, copy }, payload)
            },
        )
    }

    proptest! {
        #[test]
        fn frames_round_trip(frames in proptest::collection::vec(any_header_and_payload(), 1..8)) {
            let mut body = Vec::new();
            for (head, payload) in &frames {
                encode(&mut body, head, payload);
            }
            let mut read = Vec::new();
            for frame in Frames::new(&body) {
                let (offset, head, payload) = frame.unwrap();
                prop_assert_eq!(FrameHeader::decode_verified(&body[offset..]).unwrap(), (head, payload));
                read.push((head, payload.to_vec()));
            }
            prop_assert_eq!(read, frames);
        }

        #[test]
        fn every_bit_flip_is_detected((head, payload) in any_header_and_payload(), bit in any::<prop::sample::Index>()) {
            let mut bytes = Vec::new();
            encode(&mut bytes, &head, &payload);
            let bit = bit.index((FRAME_HEADER_BYTES + payload.len()) * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(FrameHeader::decode_verified(&bytes).is_err());
        }

        #[test]
        fn flags_that_do_not_exist_are_refused((head, payload) in any_header_and_payload(), flag in 1..32_usize) {
            let mut bytes = Vec::new();
            encode(&mut bytes, &head, &payload);
            bytes[12 + flag / 8] |= 1_u8 << (flag % 8);
            prop_assert_eq!(FrameHeader::decode(&bytes), Err(BadFrame::Flags));
        }

        #[test]
        fn garbage_is_refused_without_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            prop_assert!(FrameHeader::decode_verified(&bytes).is_err());
            prop_assert!(Frames::new(&bytes).count() <= bytes.len() / FRAME_HEADER_BYTES + 1);
        }
    }
}
