//! Measures the memory used by the message ids kept for deduplication, and frees it after a burst of messages.
//!
//! Invariant: nothing here changes the deduplication window. A message id is freed only after it has left the window
//! and can be read from a segment file.

use logstore::id::TimeMs;

use super::{Dedup, WINDOW_MS, widen_position_to_u64};

/// Bytes of memory used per message id: the stored id, plus its share of the hash index.
const ID_BYTES: u64 = 80;

impl Dedup {
    /// The memory used by the ids currently held, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        (self.next - self.first_position_in_memory()) * ID_BYTES
    }

    /// The log time after which the oldest message ids leave the deduplication window. Ids leave in batches, one batch
    /// per `Seal` command.
    pub fn expiry(&self) -> Option<TimeMs> {
        let ends = self.window.iter().skip(1).chain([&self.current]).map(|next| next.first);
        let (oldest, _) = self.window.iter().zip(ends).find(|(generation, end)| generation.first < *end)?;
        Some(TimeMs(oldest.ended.0.saturating_add(WINDOW_MS)))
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

    use super::*;
    use crate::Stored;
    use crate::row::MessageKey;

    fn key(n: u64) -> MessageKey {
        MessageKey { conversation: ConversationId::group(1), sender: UserId(1), id: ClientMsgId(u128::from(n)) }
    }

    fn insert_ids(dedup: &mut Dedup, ids: std::ops::Range<u64>) {
        for n in ids {
            let stored = Stored { seq: SeqId(n), server_msg_id: ServerMsgId(n), time: TimeMs(1), duplicate: false };
            dedup.insert(dedup.hash(&key(n)), &key(n), &stored, BodyHash(1));
        }
    }

    fn dedup_window_contains(dedup: &Dedup, n: u64) -> bool {
        dedup.find(dedup.hash(&key(n)), &key(n)).is_some()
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
