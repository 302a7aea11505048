//! Measures the memory used by the message ids kept for deduplication, and frees it after a burst of messages.
//!
//! Invariant: nothing here changes the deduplication window. A message id is freed only once it can be read from a
//! segment file.

use logstore::id::TimeMs;

use super::{Chunk, Dedup, SealedGeneration, WINDOW_MS, widen_position_to_u64};
use crate::state::StateMemory;

const ID_BYTES: u64 = StateMemory::DEDUP_ID_BYTES;

impl Dedup {
    /// The memory used by the ids currently held, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let unpacked: u64 = self.chunks.iter().map(Chunk::unpacked_bytes).sum();
        let filters: u64 = self.sealed.iter().map(SealedGeneration::bytes).sum();
        match self.next - self.first_position_in_memory() {
            0 => filters,
            ids => ids * ID_BYTES + unpacked + filters,
        }
    }

    /// The number of ids that were added since this window was created.
    pub fn ids_added(&self) -> u64 {
        self.next
    }

    /// The log time after which the oldest filter is freed.
    pub fn expiry(&self) -> Option<TimeMs> {
        self.expiries().next().map(|(time, _)| time)
    }

    /// For each condensed generation, the log time after which it leaves the window and the bytes of its filter.
    pub fn expiries(&self) -> impl Iterator<Item = (TimeMs, u64)> {
        self.sealed.iter().map(|sealed| {
            let ended = self.window[(sealed.part.generation - self.window[0].number) as usize].ended;
            (TimeMs(ended.0.saturating_add(WINDOW_MS)), sealed.bytes())
        })
    }

    /// Whether [`Dedup::compact`] would free memory.
    pub fn can_compact(&self, published: u64) -> bool {
        let has_unused_chunk = self.first_position_in_memory() == self.next && !self.chunks.is_empty();
        has_unused_chunk
            || self.left.front().is_some_and(|oldest| oldest.number <= published)
            || self.is_index_oversized()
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
    use logstore::RecordKind;
    use logstore::id::{BodyHash, ClientMsgId, ConversationId, LogIndex, Ordinal, SeqId, ServerMsgId, UserId};
    use logstore::segment::{SealedBody, SealedRecord};

    use super::super::IDS_PER_CHUNK;
    use super::super::sealed::{SealedIds, SealedIdsBuilder};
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
        dedup.lookup_for(&key(n)).is_some() || dedup.find(&key(n)).is_some()
    }

    fn sealed_ids(ids: std::ops::Range<u64>) -> SealedIds {
        let mut builder = SealedIdsBuilder::default();
        for MessageKey { conversation, sender, id } in ids.map(key) {
            builder.add(&SealedRecord {
                conversation,
                seq: SeqId(1),
                ordinal: Ordinal(1),
                kind: RecordKind::TEXT,
                sender,
                server_msg_id: ServerMsgId(0),
                client_msg_id: id,
                body_hash: BodyHash(1),
                time: TimeMs(0),
                index: LogIndex(1),
                body: SealedBody::Removed,
            });
        }
        builder.finish()
    }

    #[test]
    fn a_steady_load_takes_the_estimated_memory_and_at_most_3_mib_for_1000_messages_a_second() {
        let (mut dedup, ids) = (Dedup::new(), 32_000);
        for seal in 1..=12 {
            insert_ids(&mut dedup, seal * ids..(seal + 1) * ids);
            let filters: u64 = dedup.expiries().map(|(_, bytes)| bytes).sum();
            assert_eq!(dedup.memory_bytes(), ids * ID_BYTES + filters);
            let allocated = (dedup.chunks.len() * IDS_PER_CHUNK * 48 + dedup.index.lines() * 64) as u64 + filters;
            assert!(allocated <= 3 << 20, "{allocated} bytes");
            assert!(allocated.abs_diff(dedup.memory_bytes()) <= allocated / 7, "{allocated} bytes");
            dedup.seal(TimeMs(seal * 32_000), LogIndex(seal));
            dedup.advance(TimeMs(seal * 32_000));
            dedup.condense(seal, sealed_ids(seal * ids..(seal + 1) * ids));
            while dedup.can_compact(seal) {
                dedup.compact(seal);
            }
        }
        assert_eq!(dedup.memory_bytes(), 4 * ids * StateMemory::SEALED_ID_BYTES);
        assert_eq!(dedup.expiry(), Some(TimeMs(9 * 32_000 + WINDOW_MS)));
        assert!((9 * ids..13 * ids).all(|n| dedup_window_contains(&dedup, n)));
        assert!((8 * ids..9 * ids).filter(|n| dedup_window_contains(&dedup, *n)).count() < 20);
    }

    #[test]
    fn memory_for_a_burst_of_ids_is_freed_after_the_dedup_window_while_newer_ids_are_kept() {
        let mut dedup = Dedup::new();
        insert_ids(&mut dedup, 0..200_000);
        dedup.seal(TimeMs(1_000), LogIndex(1));
        insert_ids(&mut dedup, 200_000..201_000);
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
