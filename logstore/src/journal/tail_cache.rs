//! The tail cache: the newest entries of every shard, in memory.
//!
//! Invariants:
//!
//! - A shard's cached entries are a contiguous suffix of its log.
//! - An entry that is not yet synced is always cached.
//! - The cache has one byte limit for all shards. Only unsynced entries can exceed it, and those are bounded by the
//!   queue limit.

use std::collections::VecDeque;
use std::ops::Range;

use hashbrown::HashMap;

use crate::id::{LogIndex, ShardId};

use super::Entry;

/// The in-memory cache of the newest entries of all shards.
#[derive(Default)]
pub(crate) struct TailCache {
    shards: HashMap<ShardId, VecDeque<Entry>>,
    /// The appends still cached, oldest first. This is the eviction order.
    order: VecDeque<CachedAppend>,
    entries: usize,
    bytes: usize,
    /// The byte limit set by the node's memory budget, if any. It overrides the configured cache size.
    pub limit: Option<usize>,
}

/// A queue of cached log entries is not shrunk to free memory if its capacity is at most this value.
const CAPACITY_MIN: usize = 256;

/// A threshold for cleaning up the eviction queue `order`. Appends that were purged or truncated are removed from it in
/// bulk, to amortize the cost. That happens once the queue is longer than twice the number of cached entries plus this
/// threshold.
const STALE_APPENDS_MIN: usize = 64;

struct CachedAppend {
    shard: ShardId,
    last: LogIndex,
}

impl TailCache {
    /// Adds the entries of one append, which must follow the shard's last entry.
    pub fn push(&mut self, shard: ShardId, entries: Vec<Entry>) {
        let Some(last) = entries.last() else { return };
        let tail = self.shards.entry(shard).or_default();
        debug_assert!(tail.back().is_none_or(|back| back.id.index.next() == entries[0].id.index));
        self.bytes += entries.iter().map(entry_memory_bytes).sum::<usize>();
        self.entries += entries.len();
        self.order.push_back(CachedAppend { shard, last: last.id.index });
        tail.extend(entries);
        if self.order.len() > 2 * self.entries + STALE_APPENDS_MIN {
            self.remove_stale_appends();
        }
    }

    /// Removes from the cache's eviction queue the items whose journal entries were purged or truncated. Each item
    /// stands for one append, and at most one item per cached entry remains.
    fn remove_stale_appends(&mut self) {
        let (shards, mut covered) = (&self.shards, HashMap::<ShardId, LogIndex>::new());
        self.order.retain(|append| {
            let Some((front, back)) = shards.get(&append.shard).and_then(|tail| tail.front().zip(tail.back())) else {
                return false;
            };
            let last = append.last.min(back.id.index);
            let holds = last >= front.id.index && covered.get(&append.shard).is_none_or(|covered| *covered < last);
            if holds {
                covered.insert(append.shard, last);
            }
            holds
        });
    }

    /// Returns cached entries from the start of `range`, up to about `bytes_max` bytes (at least one entry). Returns
    /// `None` if the first entry is not cached.
    pub fn get(&self, shard: ShardId, range: Range<LogIndex>, bytes_max: usize) -> Option<Vec<Entry>> {
        let tail = self.shards.get(&shard)?;
        let skip = range.start.0.checked_sub(tail.front()?.id.index.0)?;
        let skip = usize::try_from(skip).ok().filter(|skip| *skip < tail.len())?;
        let wanted = usize::try_from(range.end.0.saturating_sub(range.start.0)).unwrap_or(usize::MAX);
        let mut entries = Vec::with_capacity(wanted.min(tail.len() - skip).min(64));
        let mut bytes = 0;
        for entry in tail.range(skip..).take(wanted) {
            bytes += entry.payload.len();
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        (!entries.is_empty()).then_some(entries)
    }

    /// One entry, if it is cached.
    pub fn at(&self, shard: ShardId, index: LogIndex) -> Option<Entry> {
        let tail = self.shards.get(&shard)?;
        let place = index.0.checked_sub(tail.front()?.id.index.0)?;
        tail.get(usize::try_from(place).ok()?).cloned()
    }

    /// Returns the log index of a shard's oldest cached entry.
    pub fn first(&self, shard: ShardId) -> Option<LogIndex> {
        self.shards.get(&shard)?.front().map(|entry| entry.id.index)
    }

    /// Removes a shard's entries from `index` on.
    pub fn truncate_from(&mut self, shard: ShardId, index: LogIndex) {
        let Some(tail) = self.shards.get_mut(&shard) else { return };
        while tail.back().is_some_and(|entry| entry.id.index >= index) {
            self.bytes -= tail.pop_back().as_ref().map_or(0, entry_memory_bytes);
            self.entries -= 1;
        }
    }

    /// Removes a shard's entries up to and including `index`.
    pub fn purge_upto(&mut self, shard: ShardId, index: LogIndex) {
        let Some(tail) = self.shards.get_mut(&shard) else { return };
        while tail.front().is_some_and(|entry| entry.id.index <= index) {
            self.bytes -= tail.pop_front().as_ref().map_or(0, entry_memory_bytes);
            self.entries -= 1;
        }
    }

    /// Bytes of the cached entries.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Frees the unused queue capacity that remains after a burst of appends.
    pub fn shrink(&mut self) {
        if self.order.len() > 2 * self.entries + STALE_APPENDS_MIN {
            self.remove_stale_appends();
        }
        shrink(&mut self.order);
        self.shards.values_mut().for_each(shrink);
    }

    /// Evicts the oldest appends into `out` until at most `bytes_max` bytes remain or an unsynced entry is reached. The
    /// caller drops them after releasing the lock.
    pub fn evict(&mut self, bytes_max: usize, synced: impl Fn(ShardId, LogIndex) -> bool, out: &mut Vec<Entry>) {
        while self.bytes > bytes_max {
            let Some(oldest) = self.order.front() else { return };
            let Some(tail) = self.shards.get_mut(&oldest.shard) else { return };
            while let Some(front) = tail.front().filter(|front| front.id.index <= oldest.last) {
                if !synced(oldest.shard, front.id.index) {
                    return;
                }
                self.bytes -= entry_memory_bytes(front);
                self.entries -= 1;
                out.extend(tail.pop_front());
            }
            self.order.pop_front();
        }
    }
}

fn shrink<T>(queue: &mut VecDeque<T>) {
    let needed = queue.len().max(CAPACITY_MIN);
    if queue.capacity() / 4 > needed {
        queue.shrink_to(2 * needed);
    }
}

/// The number of bytes of memory that a log entry counts for in the cache.
fn entry_memory_bytes(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.payload.len()
}

#[cfg(test)]
mod tests {
    use super::super::EntryKind;
    use super::*;
    use crate::id::LogId;
    use bytes::Bytes;

    const SHARD: ShardId = ShardId(1);

    fn entries(range: Range<u64>) -> Vec<Entry> {
        let entry = |index| Entry {
            id: LogId { index: LogIndex(index), ..LogId::default() },
            kind: EntryKind::Normal,
            payload: Bytes::from(vec![0; 100]),
        };
        range.map(entry).collect()
    }

    fn indexes(found: Option<Vec<Entry>>) -> Vec<u64> {
        found.into_iter().flatten().map(|entry| entry.id.index.0).collect()
    }

    #[test]
    fn reads_are_bounded_in_bytes_but_return_at_least_one_entry() {
        let mut cache = TailCache::default();
        cache.push(SHARD, entries(5..15));
        assert_eq!(indexes(cache.get(SHARD, LogIndex(6)..LogIndex(9), 10_000)), [6, 7, 8]);
        assert_eq!(indexes(cache.get(SHARD, LogIndex(6)..LogIndex(99), 250)), [6, 7]);
        assert_eq!(indexes(cache.get(SHARD, LogIndex(6)..LogIndex(99), 0)), [6]);
        assert_eq!(cache.get(SHARD, LogIndex(4)..LogIndex(9), 0), None);
        assert_eq!(cache.get(SHARD, LogIndex(15)..LogIndex(19), 0), None);
    }

    #[test]
    fn an_entry_is_found_by_its_index() {
        let mut cache = TailCache::default();
        cache.push(SHARD, entries(5..9));
        let at = |index| cache.at(SHARD, LogIndex(index)).map(|entry| entry.id.index.0);
        assert_eq!([at(4), at(5), at(8), at(9)], [None, Some(5), Some(8), None]);
        assert_eq!(cache.at(ShardId(2), LogIndex(5)), None);
    }

    #[test]
    fn unsynced_entries_are_never_evicted() {
        let (mut cache, mut out) = (TailCache::default(), Vec::new());
        cache.push(SHARD, entries(1..5));
        cache.push(SHARD, entries(5..9));
        cache.evict(0, |_, index| index.0 < 7, &mut out);
        assert_eq!(cache.first(SHARD), Some(LogIndex(7)));
        assert_eq!(out.len(), 6);
        cache.evict(0, |_, _| true, &mut out);
        assert_eq!((cache.first(SHARD), cache.bytes), (None, 0));
    }

    #[test]
    fn purged_or_truncated_entries_leave_nothing_behind() {
        let (mut cache, mut out) = (TailCache::default(), Vec::new());
        cache.push(ShardId(2), entries(1..2));
        for index in 1..10_000 {
            cache.push(SHARD, entries(index..index + 1));
            cache.purge_upto(SHARD, LogIndex(index.saturating_sub(3)));
            cache.push(ShardId(2), entries(2..3));
            cache.truncate_from(ShardId(2), LogIndex(2));
        }
        assert!(cache.order.len() < 100, "{} appends remembered for 4 entries", cache.order.len());
        cache.evict(0, |_, _| true, &mut out);
        assert_eq!((cache.bytes, cache.entries), (0, 0));
    }

    #[test]
    fn replacements_of_truncated_entries_are_evicted_in_order() {
        let (mut cache, mut out) = (TailCache::default(), Vec::new());
        cache.push(SHARD, entries(1..9));
        cache.truncate_from(SHARD, LogIndex(3));
        cache.push(SHARD, entries(3..5));
        cache.push(ShardId(2), entries(1..9));
        cache.purge_upto(ShardId(2), LogIndex(4));
        cache.evict(4 * (100 + size_of::<Entry>()), |_, _| true, &mut out);
        assert_eq!((cache.first(SHARD), cache.first(ShardId(2))), (None, Some(LogIndex(5))));
        cache.evict(0, |_, _| true, &mut out);
        assert_eq!((cache.bytes, out.len()), (0, 8));
    }
}
