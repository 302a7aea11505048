//! Manages which state rows are in memory and which are only in segment files. The code calls the latter "below".
//!
//! Invariants: a row is evicted from memory only when its current version is in a segment file. Code that reads a row
//! must first make sure that the row is in memory. The code calls such rows "near".

use std::sync::Arc;

use logstore::id::TimeMs;
use logstore::segment::IdFilter;

use super::member_index;
use crate::row::Key;
use crate::state::engine::row::Row;
use crate::state::{Brought, ShardState, StateSource};

/// The number of equal shares into which the row cache is divided.
const CACHE_SHARES: usize = 256;
/// The shares of the membership index. `tables!` assigns the rest.
const MEMBER_INDEX_SHARES: usize = 16;

/// Estimates of the memory that a shard's state holds.
#[derive(Clone, Copy, Debug, Default)]
#[doc(hidden)]
pub struct StateMemory {
    /// Memory, in bytes, used by the message ids kept to recognize retries (the dedup window), plus older ids whose
    /// segment file is not yet listed in the manifest.
    pub dedup_bytes: u64,
    /// The number of message ids that were added to the dedup window since the state was loaded.
    pub dedup_ids_added: u64,
    /// Bytes of the state rows changed since the last `Seal` command (a flush of the journal to a segment).
    pub written_row_bytes: u64,
    /// Bytes of the cached state rows that have not changed since the last `Seal` command, plus unused table capacity.
    pub cached_row_bytes: u64,
}

impl StateMemory {
    /// The memory of a message id until its segment is published: 48 bytes, and its share of the hash index.
    pub const DEDUP_ID_BYTES: u64 = 68;
    /// The memory of a message id from then on, until it leaves the dedup window.
    pub const SEALED_ID_BYTES: u64 = IdFilter::BYTES_PER_ID as u64;
}

impl ShardState {
    /// The memory that the state holds now.
    #[doc(hidden)]
    pub fn memory(&self) -> StateMemory {
        let (written, all) = self.tables.memory_bytes();
        StateMemory {
            dedup_bytes: self.dedup.memory_bytes(),
            dedup_ids_added: self.dedup.ids_added(),
            written_row_bytes: written as u64,
            cached_row_bytes: all.saturating_sub(written) as u64,
        }
    }

    /// The log timestamp at which the oldest message ids in the dedup window expire. They are removed when an entry
    /// with a later timestamp is applied. `None` if the window has no ids that are only in segments.
    #[doc(hidden)]
    pub fn dedup_expiry(&self) -> Option<TimeMs> {
        self.dedup.expiry()
    }

    /// The log timestamps at which the condensed parts of the dedup window expire, each with the bytes that it frees.
    #[doc(hidden)]
    pub fn dedup_expiries(&self) -> impl Iterator<Item = (TimeMs, u64)> {
        self.dedup.expiries()
    }

    /// Whether [`ShardState::compact_dedup`] has work to do on the table of message ids that is used to recognize
    /// retries.
    #[doc(hidden)]
    pub fn can_compact_dedup(&self) -> bool {
        self.dedup.can_compact(self.released)
    }

    /// Frees the memory of message ids that are too old for the deduplication window and can already be read from
    /// segment files. Also shrinks the hash index of ids incrementally. The window itself does not change.
    #[doc(hidden)]
    pub fn compact_dedup(&mut self) {
        self.dedup.compact(self.released);
    }

    /// Limits the rows cached from disk to about this many bytes, divided among the tables. The conversation and member
    /// tables get shares because sends read them (members only in groups). The remaining bytes go to accounts, the
    /// membership and place indexes, relations, and message edits and reactions.
    pub fn keep_at_most(&mut self, bytes: usize) {
        self.tables.keep_at_most(bytes);
        self.index.keep_at_most(share_of_cache(bytes, MEMBER_INDEX_SHARES));
    }

    /// Sets the source from which on-disk state rows are read. The source must have every row written up to the last
    /// flush to a segment (`Seal` command).
    #[doc(hidden)]
    pub fn set_on_disk_state_source(&mut self, below: Arc<dyn StateSource>) {
        self.released = self.generation() - 1;
        self.below = below;
    }

    /// Whether every state row is in memory, so that none needs to be read from disk.
    pub fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// The number of the newest journal generation whose state rows may have been evicted from memory. A generation is
    /// the entries between two flushes to a segment.
    pub fn released(&self) -> u64 {
        self.released
    }

    /// Removes and returns large data structures that are no longer used, so that the caller can free them without
    /// delaying the application of log entries.
    pub fn take_to_drop(&mut self) -> Option<impl Send + use<>> {
        (!self.to_drop.is_empty()).then(|| std::mem::take(&mut self.to_drop))
    }

    /// Handles the first eviction of a row from memory. Marks the state as no longer entirely in memory, then removes
    /// and returns the oldest (base) layer of the membership index.
    pub(in crate::state) fn take_index_base_if_evicted(&mut self) -> Option<member_index::Layer> {
        if !self.is_whole || !self.tables.has_evicted() {
            return None;
        }
        self.is_whole = false;
        self.index.take_base_layer()
    }

    /// Whether a read of this key can be answered from memory, even if the answer is that there is no row.
    pub fn is_near(&self, key: &Key) -> bool {
        !self.tables.lacks(key) || self.is_whole || !self.below.may_contain(key)
    }

    /// Inserts a row read from disk into memory, or with `None` records that the key has no row. Newer rows in memory
    /// take precedence. Panics if the row's type does not match its key, which is a bug in the row source.
    pub fn load(&mut self, key: Key, row: Option<Row>) {
        self.tables.load(key, row);
    }

    /// Allows the state row that was loaded for `key` to be evicted again. It stays cached while there is room.
    pub fn unload(&mut self, key: &Key) {
        self.tables.unload(key);
    }

    /// `brought` holds state rows that were just read from disk. This method caches those of them that every sign-in,
    /// subscription and list request needs, as far as the cache has room. It does nothing if newer versions of the rows
    /// may have been evicted since the read.
    #[doc(hidden)]
    pub fn cache_loaded_rows(&mut self, brought: Brought) {
        if brought.as_of < self.released {
            return;
        }
        brought.places.iter().for_each(|(user, places)| self.index.cache_if_room(*user, places));
        for row in brought.rows {
            match row {
                (Key::Conversation(id), Some(Row::Conversation(row))) => {
                    self.tables.conversations.cache_if_room(id, row)
                }
                (Key::Member(conversation, user), Some(Row::Member(row))) => {
                    self.tables.members.cache_if_room((conversation, user), row)
                }
                (Key::User(id), Some(Row::User(row))) => self.tables.users.cache_if_room(id, row),
                (Key::UserShards(user), Some(Row::UserShards(row))) => self.tables.user_shards.cache_if_room(user, row),
                (Key::SeqPage(conversation, user, page), Some(Row::SeqPage(row))) => {
                    self.tables.seq_pages.cache_if_room((conversation, user, page), row)
                }
                (Key::Thread(conversation, root, page), Some(Row::Thread(row))) => {
                    self.tables.threads.cache_if_room((conversation, root, page), row)
                }
                _ => {}
            }
        }
    }

    /// Reports that this replica has published the segments for all `Seal` commands up to number `upto`, so the memory
    /// that holds the same data may be freed. Message ids that have left the dedup window are now looked up in those
    /// segments, and the frozen rows that were written to them need not stay intact. This does not affect the result of
    /// applying entries.
    pub fn release_published(&mut self, upto: u64) {
        self.dedup.release(upto);
        self.release_frozen_generations_upto(upto);
        self.released = self.released.max(upto);
    }
}

pub(super) fn share_of_cache(cache_bytes: usize, shares: usize) -> usize {
    cache_bytes / CACHE_SHARES * shares
}

pub(super) const fn assert_shares_fill_cache(table_shares: usize) {
    assert!(
        table_shares + MEMBER_INDEX_SHARES == CACHE_SHARES,
        "the cache shares in `tables!` and MEMBER_INDEX_SHARES must add up to 256"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "must add up to 256")]
    fn shares_that_exceed_the_cache_are_rejected() {
        assert_shares_fill_cache(CACHE_SHARES - MEMBER_INDEX_SHARES + 1);
    }
}
