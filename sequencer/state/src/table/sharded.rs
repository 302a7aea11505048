//! A hash map split into tables ("parts") of a few hundred rows, which grows one table at a time by linear hashing
//! (Litwin, VLDB 1980).
//!
//! ```text
//!   class ends in   000  01  10  11  100        five parts: the first has been split,
//!   part              0   1   2   3    4        and the second is next
//! ```
//!
//! Doubling a single table with millions of rows stalls the state machine for 70-350 ms. Here, a split or resize
//! touches only one small table. The number of tables is not fixed at, say, a thousand: with only a few rows in each,
//! lookups would be slow, because finding a table's start costs another cache miss.
//!
//! Invariant: a row's hash determines which of the hash tables ("parts") holds it. Iteration order is arbitrary.

use std::hash::{BuildHasher, Hash};
use std::hint::{black_box, select_unpredictable};

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use crate::table::{PrefetchTarget, prefetch_value};

/// Target number of rows per hash table ("part"), until the map has its maximum number of tables. Splitting or merging
/// a table of this size takes a fraction of a millisecond. Small in tests.
const TARGET_ROWS_PER_TABLE: usize = if cfg!(test) { 8 } else { 768 };
/// A map whose capacity exceeds its rows by more than this factor is not reused, because it was sized for a burst.
const REUSABLE_CAPACITY_RATIO_MAX: usize = 8;

/// A hash map split into many small hash tables. The caller computes key hashes, so that one hash serves several maps.
#[derive(Debug)]
pub(crate) struct Sharded<K, V> {
    /// The small hash tables. Empty until the first insertion, so an unused map costs nothing.
    parts: Vec<HashTable<(K, V)>>,
    /// The map grows by linear hashing, which splits one hash table at a time. This is the number of tables that there
    /// will be when the current round of splits is complete. It is a power of two.
    round: usize,
    parts_max: usize,
    /// The number of `entry` calls left before the rows are counted again.
    until_counted: usize,
}

/// Maps a hash to a partition. `classes` is the number of partitions, a power of two. The middle bits of the hash are
/// used, because hashbrown uses the lowest bits to choose a slot and the highest seven as the slot's tag.
#[inline]
pub(crate) fn partition_of_hash(hash: u64, classes: usize) -> usize {
    (hash >> 40) as usize & (classes - 1)
}

impl<K: Eq, V> Sharded<K, V> {
    /// Creates an empty map that splits into at most `parts_max` tables (a power of two). After that, the tables
    /// themselves grow.
    pub fn new(parts_max: usize) -> Sharded<K, V> {
        assert!(parts_max.is_power_of_two());
        Sharded { parts: Vec::new(), round: 1, parts_max, until_counted: 0 }
    }

    /// Creates an empty map with the same maximum number of hash tables.
    pub fn new_empty(&self) -> Sharded<K, V> {
        Sharded::new(self.parts_max)
    }

    /// Looks up the value of a key, given the key's hash and a predicate `is_key` that recognizes the key.
    pub fn get(&self, hash: u64, is_key: impl Fn(&K) -> bool) -> Option<&V> {
        self.part_of(hash)?.find(hash, |(key, _)| is_key(key)).map(|(_, value)| value)
    }

    /// Returns a mutable reference to the value stored for `key`, whose hash is `hash`.
    pub fn get_mut(&mut self, hash: u64, key: &K) -> Option<&mut V> {
        self.table_for_hash_mut(hash)?.find_mut(hash, |(k, _)| k == key).map(|(_, value)| value)
    }

    /// Prefetches the hash table's control bytes (tags) that a lookup of `hash` will read. Nothing depends on the bytes
    /// read. So the CPU can overlap several such loads, and no mispredicted branch cancels the later ones.
    #[inline]
    pub fn prefetch_tags(&self, hash: u64) {
        if let Some(part) = self.part_of(hash) {
            black_box(part.iter_hash(hash));
        }
    }

    /// Prefetches into the CPU cache the row that most likely has this hash. Returns whether there is such a row.
    #[inline]
    pub fn prefetch_row(&self, hash: u64) -> bool {
        self.first_row_matching_hash_tag(hash).map(prefetch_value).is_some()
    }

    /// For each row to be prefetched whose memory address is not known yet, finds its likely address. First prefetches
    /// the hash table's tag bytes (short hashes) for all those rows into the CPU cache.
    pub fn locate<T>(&self, each: &mut [T], sought: impl Fn(&mut T) -> Option<&mut PrefetchTarget>) {
        if self.parts.is_empty() {
            return;
        }
        for sought in each.iter_mut().filter_map(&sought).filter(|sought| !sought.has_target_address()) {
            self.prefetch_tags(sought.hash);
        }
        for sought in each.iter_mut().filter_map(&sought).filter(|sought| !sought.has_target_address()) {
            if let Some(row) = self.first_row_matching_hash_tag(sought.hash) {
                sought.set_address(row);
            }
        }
    }

    /// Returns the map entry for a key, whether occupied or vacant. If one of the map's hash tables must be split or
    /// resized, `hasher` rehashes the keys of that table.
    pub fn entry<'a>(&'a mut self, hash: u64, key: &K, hasher: impl Fn(&K) -> u64) -> Entry<'a, (K, V)> {
        if self.until_counted == 0 {
            self.grow(&hasher);
        }
        self.until_counted -= 1;
        let part = self.table_index_of_partition(partition_of_hash(hash, self.round));
        self.parts[part].entry(hash, |(k, _)| k == key, |(k, _)| hasher(k))
    }

    /// Sets the row for a key, and returns the previous row, if any.
    pub fn insert(&mut self, hash: u64, key: K, value: V, hasher: impl Fn(&K) -> u64) -> Option<V> {
        match self.entry(hash, &key, hasher) {
            Entry::Occupied(mut taken) => Some(std::mem::replace(&mut taken.get_mut().1, value)),
            Entry::Vacant(free) => {
                free.insert((key, value));
                None
            }
        }
    }

    /// Looks up the row with this key, using `hasher` to hash the key.
    pub fn find(&self, hasher: &impl BuildHasher, key: &K) -> Option<&V>
    where
        K: Hash,
    {
        self.get(hasher.hash_one(key), |k| k == key)
    }

    /// The row of a key, inserted with its default value if absent.
    pub fn or_default(&mut self, hasher: &impl BuildHasher, key: K) -> &mut V
    where
        K: Hash,
        V: Default,
    {
        match self.entry(hasher.hash_one(&key), &key, |k| hasher.hash_one(k)) {
            Entry::Occupied(taken) => &mut taken.into_mut().1,
            Entry::Vacant(free) => &mut free.insert((key, V::default())).into_mut().1,
        }
    }

    /// Removes the row of a key.
    pub fn remove(&mut self, hash: u64, key: &K) -> Option<V> {
        let found = self.table_for_hash_mut(hash)?.find_entry(hash, |(k, _)| k == key);
        found.ok().map(|taken| taken.remove().0.1)
    }

    /// Iterates over all rows, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.parts.iter().flat_map(|part| part.iter())
    }

    /// The keys in one hash partition (`class`), out of `parts_max` partitions. A key's partition never changes, and is
    /// the same in every map with the same `parts_max`.
    pub fn keys_of(&self, class: usize, hasher: impl Fn(&K) -> u64) -> impl Iterator<Item = &K> {
        let rows = self.parts.get(self.table_index_of_partition(class % self.round)).into_iter().flatten();
        rows.map(|(key, _)| key).filter(move |key| partition_of_hash(hasher(key), self.parts_max) == class)
    }

    /// The number of hash tables in the map.
    pub fn parts(&self) -> usize {
        self.parts.len()
    }

    /// Removes and returns the contents of one of the map's hash tables.
    pub fn take_part(&mut self, part: usize) -> HashTable<(K, V)> {
        self.parts.get_mut(part).map(std::mem::take).unwrap_or_default()
    }

    /// Returns a mutable reference to the map's hash table number `part`.
    pub fn part_at(&mut self, part: usize) -> &mut HashTable<(K, V)> {
        &mut self.parts[part]
    }

    /// Returns n such that hash table number `part` covers 1/n of the key space.
    pub fn key_space_divisor(&self, part: usize) -> usize {
        let half = self.round / 2;
        if part < half && part + half >= self.parts.len() { half } else { self.round }
    }

    /// Bytes that the map's hash tables have allocated, excluding heap memory owned by the rows.
    pub fn allocated_bytes(&self) -> usize {
        self.parts.iter().map(HashTable::allocation_size).sum()
    }

    /// The bytes that the rows occupy in the table, excluding any heap allocations that they own.
    pub fn row_bytes(&self) -> usize {
        self.parts.iter().map(HashTable::len).sum::<usize>() * size_of::<(K, V)>()
    }

    /// Whether the map uses enough of its allocated capacity that the allocation is worth reusing.
    pub fn is_well_used(&self) -> bool {
        let sum = |of: fn(&HashTable<(K, V)>) -> usize| self.parts.iter().map(of).sum::<usize>();
        sum(HashTable::capacity) <= REUSABLE_CAPACITY_RATIO_MAX * sum(HashTable::len)
    }

    /// Returns the first row whose tag (the few hash bits that the table stores per row) matches `hash`. The row itself
    /// is not read, so its key may differ from the wanted key.
    #[inline]
    fn first_row_matching_hash_tag(&self, hash: u64) -> Option<&(K, V)> {
        self.part_of(hash)?.find(hash, |_| true)
    }

    #[inline]
    fn part_of(&self, hash: u64) -> Option<&HashTable<(K, V)>> {
        self.parts.get(self.table_index_of_partition(partition_of_hash(hash, self.round)))
    }

    fn table_for_hash_mut(&mut self, hash: u64) -> Option<&mut HashTable<(K, V)>> {
        let part = self.table_index_of_partition(partition_of_hash(hash, self.round));
        self.parts.get_mut(part)
    }

    /// The index of the hash table that currently holds the keys of the hash partition `class`. Until a split gives a
    /// partition its own table, its keys are in the table that will be split.
    #[inline]
    fn table_index_of_partition(&self, class: usize) -> usize {
        select_unpredictable(class < self.parts.len(), class, class & !(self.round / 2))
    }

    /// Counts the rows of all hash tables, and splits one table if there are too many rows. The rows are recounted each
    /// time, because a running count would miss those that callers remove through [`Sharded::part_at`]. Estimating from
    /// one table would not work either: merging in another map (a layer) inserts rows one hash partition at a time,
    /// which fills the tables unevenly.
    #[cold]
    fn grow(&mut self, hasher: impl Fn(&K) -> u64) {
        self.until_counted = TARGET_ROWS_PER_TABLE / 2;
        let rows = || self.parts.iter().map(HashTable::len).sum::<usize>();
        if self.parts.len() < self.parts_max && rows() >= self.parts.len() * TARGET_ROWS_PER_TABLE {
            self.split_next_partition(hasher);
        }
    }

    fn split_next_partition(&mut self, hasher: impl Fn(&K) -> u64) {
        let new = self.parts.len();
        self.round = (new + 1).next_power_of_two();
        let old = new - self.round / 2;
        let rows = self.take_part(old);
        self.parts.push(HashTable::new());
        [old, new].into_iter().for_each(|part| self.parts[part] = HashTable::with_capacity(rows.len() / 2));
        for row in rows {
            let hash = hasher(&row.0);
            self.parts[partition_of_hash(hash, self.round)].insert_unique(hash, row, |(key, _)| hasher(key));
        }
    }
}

#[cfg(test)]
mod tests {
    use hashbrown::DefaultHashBuilder;

    use super::*;

    #[test]
    fn hash_tables_are_added_one_at_a_time_and_each_row_stays_in_exactly_one_partition() {
        let (hasher, mut map) = (DefaultHashBuilder::default(), Sharded::<u32, u32>::new(64));
        for key in 0..2000 {
            *map.or_default(&hasher, key) = key;
            assert_eq!(map.parts(), (key as usize / TARGET_ROWS_PER_TABLE + 1).min(64));
            if key % 37 == 0 {
                assert!((0..=key).all(|key| map.find(&hasher, &key) == Some(&key)));
                let classes = (0..64).flat_map(|class| map.keys_of(class, |key| hasher.hash_one(key)));
                let mut keys: Vec<u32> = classes.copied().collect();
                keys.sort_unstable();
                assert!(keys.into_iter().eq(0..=key));
                assert_eq!((0..map.parts()).map(|part| 64 / map.key_space_divisor(part)).sum::<usize>(), 64);
            }
        }
    }

    #[test]
    fn skewed_rows_create_no_more_parts_than_uniform_ones() {
        let mut map = Sharded::<u64, ()>::new(1024);
        (0..100).for_each(|key| _ = map.insert(key, key, (), |key| *key));
        assert_eq!(map.parts(), 100 / TARGET_ROWS_PER_TABLE + 1);
    }
}
