//! A size-limited table that holds the rate limiter state of each IP address or user.
//!
//! Invariants:
//!
//! - An entry in use is never dropped, so all connections of an address or user share one entry.
//! - The table holds at most [`ENTRIES_MAX`] entries, plus those that were in use when it was last cleaned up.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;

/// Maximum number of idle entries in a table of rate limiter state. The largest entries take about 500 bytes each,
/// plus up to 1 KiB if the address has sent service keys.
const ENTRIES_MAX: usize = 32_768;
/// Minimum number of insertions between two scans of the table for expired entries.
const SWEEP_INTERVAL_MIN: usize = 256;

/// Rate limiter state that can be dropped once it has expired.
pub(super) trait Expiring {
    /// Whether the state equals that of a new entry, so that dropping it loses nothing.
    fn has_expired(&self, now: Instant) -> bool;
}

/// A bounded map of reference-counted rate limiter entries. Clients choose the keys, so the map uses the standard
/// library's randomly keyed hash.
pub(super) struct LimiterTable<K, V>(Mutex<TableContents<K, V>>);

struct TableContents<K, V> {
    map: HashMap<K, Arc<V>>,
    sweep_at: usize,
}

impl<K: Eq + Hash, V: Expiring> LimiterTable<K, V> {
    pub(super) fn new() -> LimiterTable<K, V> {
        LimiterTable(Mutex::new(TableContents { map: HashMap::new(), sweep_at: SWEEP_INTERVAL_MIN }))
    }

    /// Returns the entry for `key`, creating it if necessary.
    pub(super) fn get(&self, key: K, now: Instant, create: impl FnOnce() -> V) -> Arc<V> {
        let mut entries = self.0.lock();
        if entries.map.len() >= entries.sweep_at {
            entries.sweep(now);
        }
        Arc::clone(entries.map.entry(key).or_insert_with(|| Arc::new(create())))
    }
}

impl<K, V: Expiring> TableContents<K, V> {
    /// Drops expired entries. If the remaining unused entries exceed half of the table's capacity, also drops an
    /// arbitrary selection of them. Entries in use are always kept.
    fn sweep(&mut self, now: Instant) {
        let mut room = 0..ENTRIES_MAX / 2;
        self.map.retain(|_, entry| Arc::strong_count(entry) > 1 || (!entry.has_expired(now) && room.next().is_some()));
        self.sweep_at = self.map.len() + self.map.len().clamp(SWEEP_INTERVAL_MIN, ENTRIES_MAX / 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct TestEntry(bool);

    impl Expiring for TestEntry {
        fn has_expired(&self, _: Instant) -> bool {
            self.0
        }
    }

    #[test]
    fn the_table_is_bounded_and_keeps_entries_in_use() {
        let (table, now) = (LimiterTable::new(), Instant::now());
        let used = table.get(0, now, || TestEntry(true));
        for key in 1..3 * ENTRIES_MAX {
            table.get(key, now, || TestEntry(false));
            assert!(table.0.lock().map.len() <= ENTRIES_MAX + 1);
        }
        assert!(Arc::ptr_eq(&used, &table.get(0, now, || TestEntry(false))));
    }

    #[test]
    fn expired_entries_are_evicted_first() {
        let (table, now) = (LimiterTable::new(), Instant::now());
        table.get(0, now, || TestEntry(false));
        for key in 1..3 * ENTRIES_MAX {
            table.get(key, now, || TestEntry(true));
        }
        assert!(table.0.lock().map.len() <= 2 * SWEEP_INTERVAL_MIN);
        assert!(!table.get(0, now, || TestEntry(true)).0);
    }
}
