//! Measures the memory used by the message ids kept for deduplication, and frees it after a burst of messages.
//!
//! Invariant: nothing here changes the deduplication window. A message id is freed only after it has left the window
//! and can be read from a segment file.

use logstore::id::TimeMs;

use super::{Chunk, Dedup, WINDOW_MS, widen_position_to_u64};
use crate::state::StateMemory;

const ID_BYTES: u64 = StateMemory::DEDUP_ID_BYTES;

impl Dedup {
    /// The memory used by the ids currently held, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let unpacked: u64 = self.chunks.iter().map(Chunk::unpacked_bytes).sum();
        let inherited = self.inherited_expiry().map_or(0, |(_, bytes)| bytes);
        match self.next - self.first_position_in_memory() {
            0 => inherited,
            ids => ids * ID_BYTES + unpacked + inherited,
        }
    }

    /// The number of ids that were added since this window was created.
    pub fn ids_added(&self) -> u64 {
        self.next
    }

    /// The log time after which the oldest message ids leave the deduplication window.
    pub fn expiry(&self) -> Option<TimeMs> {
        self.expiries().next().map(|(time, _)| time)
    }

    /// For each ended generation that has ids in the window, the log time after which they leave it and their bytes.
    pub fn expiries(&self) -> impl Iterator<Item = (TimeMs, u64)> {
        let ends = self.window.iter().skip(1).chain([&self.current]).map(|next| next.first);
        let own = self.window.iter().zip(ends).filter(|(generation, end)| generation.first < *end).map(
            |(generation, end)| {
                (TimeMs(generation.ended.0.saturating_add(WINDOW_MS)), (end - generation.first) * ID_BYTES)
            },
        );
        self.inherited_expiry().into_iter().chain(own)
    }

    /// Whether [`Dedup::compact`] would free memory.
    pub fn can_compact(&self, published: u64) -> bool {
        self.left.front().is_some_and(|oldest| oldest.number <= published) || self.is_index_oversized()
    }

    /// Frees the message ids that have left the deduplication window and are already in segment files. `published` is
    /// the number of the last seal (journal flush) whose segment is complete. Also shrinks part of the hash index if it
    /// is much too large.
    pub fn compact(&mut self, published: u64) {
        self.release(published);
        if self.first_position_in_memory() == self.next {
            // No message ids are left in memory. Free the last chunk here, because `release` does not free a chunk that
            // is only partly filled.
            self.chunks.clear();
            self.first = self.next;
        }
        if self.is_index_oversized() {
            let (first, held) = (self.first, self.first_position_in_memory()..self.next);
            self.index.shrink_step(|position| held.contains(&widen_position_to_u64(position, first)));
        }
    }

    fn is_index_oversized(&self) -> bool {
        self.index.is_oversized((self.next - self.first_position_in_memory()) as usize)
    }
}

#[cfg(test)]
mod tests {
    use logstore::id::{BodyHash, ClientMsgId, ConversationId, LogIndex, SeqId, ServerMsgId, UserId};

    use super::super::IDS_PER_CHUNK;
    use super::*;
    use crate::Stored;
    use crate::row::MessageKey;

    fn key(n: u64) -> MessageKey {
        MessageKey { conversation: ConversationId::group(1), sender: UserId(1), id: ClientMsgId(u128::from(n)) }
    }

    fn insert_ids(dedup: &mut Dedup, ids: std::ops::Range<u64>) {
        for n in ids {
            let server_msg_id = ServerMsgId(n << 22);
            let stored = Stored { seq: SeqId(n), server_msg_id, time: server_msg_id.time(), duplicate: false };
            dedup.insert(dedup.hash(&key(n)), &key(n), &stored, BodyHash(1));
        }
    }

    fn dedup_window_contains(dedup: &Dedup, n: u64) -> bool {
        dedup.find(dedup.hash(&key(n)), &key(n)).is_some()
    }

    #[test]
    fn a_steady_load_reuses_its_chunks_and_takes_the_estimated_memory() {
        let (mut dedup, ids) = (Dedup::new(), 5 * IDS_PER_CHUNK as u64);
        for seal in 1..=36 {
            insert_ids(&mut dedup, seal * ids..(seal + 1) * ids);
            assert!(dedup.spare_chunks.is_empty());
            dedup.seal(TimeMs(seal * 10_001), LogIndex(seal));
            dedup.advance(TimeMs(seal * 10_001));
            dedup.release(seal);
            assert_eq!(dedup.spare_chunks.len(), if seal > 12 { 5 } else { 0 });
        }
        assert!((24 * ids..37 * ids).all(|n| dedup_window_contains(&dedup, n) == (n >= 25 * ids)));
        assert_eq!(dedup.expiries().map(|(_, bytes)| bytes).sum::<u64>(), dedup.memory_bytes());
        let id_bytes = 48 + dedup.index.lines() as u64 * 64 / (13 * ids);
        assert!(id_bytes.abs_diff(ID_BYTES) <= 2, "{id_bytes} bytes for an id");
    }

    #[test]
    fn memory_for_a_burst_of_ids_is_freed_after_the_dedup_window_while_newer_ids_are_kept() {
        let mut dedup = Dedup::new();
        insert_ids(&mut dedup, 0..200_000);
        assert_eq!(dedup.expiry(), None, "the open generation never expires");
        dedup.seal(TimeMs(1_000), LogIndex(1));
        insert_ids(&mut dedup, 200_000..201_000);
        assert_eq!(dedup.expiry(), Some(TimeMs(1_000 + WINDOW_MS)));
        assert!(!dedup.can_compact(1));
        dedup.compact(1);
        assert!(dedup_window_contains(&dedup, 0), "the window is never evicted");

        dedup.advance(TimeMs(1_001 + WINDOW_MS));
        assert!(!dedup.can_compact(0), "its segment is not published");
        let lines = dedup.index.lines();
        for _ in 0..100 {
            dedup.compact(1);
        }
        assert!(!dedup.can_compact(1));
        assert_eq!(dedup.memory_bytes(), 1_000 * ID_BYTES);
        assert!(dedup.index.lines() < lines / 4, "{} of {lines} lines are left", dedup.index.lines());
        assert!((200_000..201_000).all(|n| dedup_window_contains(&dedup, n)));
        insert_ids(&mut dedup, 201_000..230_000);
        assert!((200_000..230_000).all(|n| dedup_window_contains(&dedup, n)));

        dedup.seal(TimeMs(2 * WINDOW_MS), LogIndex(2));
        dedup.advance(TimeMs(4 * WINDOW_MS));
        (0..100).for_each(|_| dedup.compact(2));
        assert_eq!((dedup.chunks.len(), dedup.index.lines()), (0, 0), "an empty window takes no memory");
        insert_ids(&mut dedup, 230_000..240_000);
        assert!(
            (230_000..240_000).all(|n| dedup_window_contains(&dedup, n)) && !dedup_window_contains(&dedup, 229_999)
        );
    }
}
