//! Reports the journal's memory use, and lets the node's memory budget limit it.
//!
//! Invariant: an entry that is not synced stays in the cache of recent entries, whatever the memory limit.

use super::Journal;
use super::state::State;
use crate::id::{LogIndex, ShardId};

/// The amount of memory that a journal is using.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JournalMemory {
    /// Bytes of the recent entries that are cached in memory.
    pub cache_bytes: u64,
    /// Bytes of the index of entries that are not purged.
    pub index_bytes: u64,
}

impl Journal {
    /// The memory that the journal holds now.
    pub fn memory(&self) -> JournalMemory {
        let state = self.shared.state.lock();
        let index_bytes: usize = state.shards.values().map(|shard| shard.index.memory_bytes()).sum();
        JournalMemory { cache_bytes: state.cache.bytes() as u64, index_bytes: index_bytes as u64 }
    }

    /// Replaces [`tail_cache_bytes`](super::JournalOptions::tail_cache_bytes), and evicts down to the new limit.
    pub fn limit_cache(&self, bytes: usize) {
        let mut state = self.shared.state.lock();
        state.cache.limit = Some(bytes);
        let evicted = state.evict(bytes);
        state.cache.shrink();
        drop(state);
        drop(evicted);
    }

    /// Evicts a shard's entries up to `index` from the cache of recent entries. Does nothing if entry `index` is not
    /// synced yet.
    pub fn evict_upto(&self, shard: ShardId, index: LogIndex) {
        let mut state = self.shared.state.lock();
        if State::is_synced(&state.shards, shard, index) {
            state.cache.purge_upto(shard, index);
        }
    }
}
