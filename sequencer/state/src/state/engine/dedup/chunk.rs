//! A block of consecutively accepted message ids, which packs the result of each send into one word.
//!
//! The results in a chunk are alike: their server ids have the same shard and are minutes apart at most, and a record's
//! time is that of its server id, or just before it if the id counter has overflowed.
//!
//! ```text
//!              63  62          35 34  31 30                           10 9       0
//!            +---+--------------+------+-------------------------------+---------+
//!   packed   | 0 | seq_id       | lead | server id's ms after the base | counter |   lead: id's ms after the time
//!   unpacked | 1 | position in `unpacked`                                        |
//!            +---+---------------------------------------------------------------+
//! ```
//!
//! Invariant: every result is read back exactly. One that does not fit, such as an imported record's, is kept whole.

use logstore::id::{BodyHash, SeqId, ServerMsgId, TimeMs};

use super::accepted::AcceptedId;
use crate::Stored;
use crate::row::MessageKey;

/// The number of ids per chunk. They fill a block of 192 KiB, which is one of mimalloc's sizes.
pub(super) const IDS_PER_CHUNK: usize = 4096;

const COUNTER_BITS: u32 = 10;
const MS_BITS: u32 = 21;
const LEAD_BITS: u32 = 4;
const SEQ_BITS: u32 = 28;
const LEAD_SHIFT: u32 = COUNTER_BITS + MS_BITS;
const SEQ_SHIFT: u32 = LEAD_SHIFT + LEAD_BITS;
const UNPACKED: u64 = 1 << (SEQ_SHIFT + SEQ_BITS);
/// The position of the milliseconds in a [`ServerMsgId`].
const ID_MS_SHIFT: u32 = 22;

/// Up to [`IDS_PER_CHUNK`] accepted ids. Their memory is allocated at once and never moves.
#[derive(Debug)]
pub(super) struct Chunk {
    ids: Vec<AcceptedId>,
    /// The server id that the packed ones are relative to.
    base: u64,
    unpacked: Vec<Stored>,
}

impl Chunk {
    /// Creates a chunk for server ids near `first`.
    pub fn new(first: ServerMsgId) -> Chunk {
        // Leave half of the range for earlier ids, because segments restore them in the order of their conversations.
        let base = (first.0 & !mask(COUNTER_BITS)).wrapping_sub(1 << (ID_MS_SHIFT + MS_BITS - 1));
        Chunk { ids: Vec::with_capacity(IDS_PER_CHUNK), base, unpacked: Vec::new() }
    }

    pub fn is_full(&self) -> bool {
        self.ids.len() == IDS_PER_CHUNK
    }

    #[inline]
    pub fn push(&mut self, key: &MessageKey, stored: &Stored, body_hash: BodyHash) {
        let result = self.pack(stored).unwrap_or_else(|| self.keep_unpacked(stored));
        self.ids.push(AcceptedId::new(key, result, body_hash).expect("the sender was authorised, so the key is valid"));
    }

    /// If the id at `offset` has this key, returns the response to its retries and the hash of its original body.
    pub fn get(&self, offset: usize, key: &MessageKey) -> Option<(Stored, BodyHash)> {
        let accepted = self.ids.get(offset).filter(|accepted| accepted.is(key))?;
        Some((self.unpack(accepted.result), accepted.body_hash))
    }

    /// The memory of the results that did not fit into a word.
    pub fn unpacked_bytes(&self) -> u64 {
        size_of_val(self.unpacked.as_slice()) as u64
    }

    #[inline]
    fn pack(&self, stored: &Stored) -> Option<u64> {
        let id = stored.server_msg_id.0.wrapping_sub(self.base);
        let lead = stored.server_msg_id.time().0.wrapping_sub(stored.time.0);
        let fits = id & !(mask(MS_BITS) << ID_MS_SHIFT | mask(COUNTER_BITS)) == 0
            && lead <= mask(LEAD_BITS)
            && stored.seq.0 <= mask(SEQ_BITS);
        let id = id >> (ID_MS_SHIFT - COUNTER_BITS) | id & mask(COUNTER_BITS);
        fits.then_some(stored.seq.0 << SEQ_SHIFT | lead << LEAD_SHIFT | id)
    }

    #[cold]
    fn keep_unpacked(&mut self, stored: &Stored) -> u64 {
        self.unpacked.push(Stored { duplicate: true, ..*stored });
        UNPACKED | (self.unpacked.len() - 1) as u64
    }

    fn unpack(&self, word: u64) -> Stored {
        if word & UNPACKED != 0 {
            return self.unpacked[(word & !UNPACKED) as usize];
        }
        let id = (word >> COUNTER_BITS & mask(MS_BITS)) << ID_MS_SHIFT | word & mask(COUNTER_BITS);
        let server_msg_id = ServerMsgId(self.base.wrapping_add(id));
        let time = TimeMs(server_msg_id.time().0 - (word >> LEAD_SHIFT & mask(LEAD_BITS)));
        Stored { seq: SeqId(word >> SEQ_SHIFT), server_msg_id, time, duplicate: true }
    }
}

const fn mask(bits: u32) -> u64 {
    (1 << bits) - 1
}

#[cfg(test)]
mod tests {
    use logstore::id::{ClientMsgId, ConversationId, ShardId, UserId};

    use super::*;

    const NOW_MS: u64 = ServerMsgId::EPOCH_MS + (1 << 35);

    /// Checks that a result is read back exactly, and returns whether it was packed.
    fn is_packed(chunk: &mut Chunk, seq: u64, server_msg_id: ServerMsgId, time: u64) -> bool {
        let key = MessageKey { conversation: ConversationId::group(1), sender: UserId(1), id: ClientMsgId(7) };
        let stored = Stored { seq: SeqId(seq), server_msg_id, time: TimeMs(time), duplicate: false };
        let (offset, before) = (chunk.ids.len(), chunk.unpacked_bytes());
        chunk.push(&key, &stored, BodyHash(9));
        assert_eq!(chunk.get(offset, &key), Some((Stored { duplicate: true, ..stored }, BodyHash(9))));
        assert_eq!(chunk.get(offset, &MessageKey { sender: UserId(2), ..key }), None);
        chunk.unpacked_bytes() == before
    }

    #[test]
    fn results_on_both_sides_of_every_bound_are_read_back_exactly() {
        let mut chunk = Chunk::new(ServerMsgId::pack(TimeMs(NOW_MS), ShardId(5), 77));
        let near = NOW_MS - (1 << 20)..NOW_MS + (1 << 20);
        for ms in [near.start - 1, near.start, NOW_MS, near.end - 1, near.end] {
            for (shard, counter) in [(5, 0), (5, 1023), (4, 1023), (6, 0), (4095, 1)] {
                for time in [0, ms - 16, ms - 15, ms, ms + 1, u64::MAX] {
                    for seq in [0, 1, (1 << 28) - 1, 1 << 28, u64::MAX] {
                        let id = ServerMsgId::pack(TimeMs(ms), ShardId(shard), counter);
                        let fits = near.contains(&ms) && shard == 5 && (ms - 15..=ms).contains(&time) && seq < 1 << 28;
                        assert_eq!(is_packed(&mut chunk, seq, id, time), fits, "{ms} {shard} {time} {seq}");
                    }
                }
            }
        }
    }

    #[test]
    fn the_base_may_wrap_around() {
        for id in [0, 1, u64::MAX].map(ServerMsgId) {
            assert!(is_packed(&mut Chunk::new(id), 1, id, id.time().0));
        }
    }
}
