//! A hash map that supports prefetching a key.
//!
//! A new subscriber is not in the map yet, and usually neither the hash table's control bytes nor the slot that they
//! point to are in the CPU cache. An insert then causes two consecutive cache misses. Prefetching overlaps them with
//! each other and with other work.
//!
//! The slot's address is only a guess based on `hashbrown`'s table layout. A wrong guess costs time but never affects
//! correctness.

use std::hash::{BuildHasher, Hash};
use std::hint::black_box;
use std::ptr;

use hashbrown::{DefaultHashBuilder, HashTable};
use sequencer::store::ask_for_lines;

/// A hash map that can prefetch the memory for a key into the CPU cache, ahead of a lookup.
pub(super) struct PrefetchMap<K, V> {
    hasher: DefaultHashBuilder,
    rows: HashTable<(K, V)>,
    /// The address of the hash table's slot 0. The other slots are at lower addresses.
    first_slot: usize,
}

impl<K, V> Default for PrefetchMap<K, V> {
    fn default() -> Self {
        PrefetchMap { hasher: DefaultHashBuilder::default(), rows: HashTable::new(), first_slot: 0 }
    }
}

impl<K: Copy + Eq + Hash, V: Default> PrefetchMap<K, V> {
    const SLOT_BYTES: usize = size_of::<(K, V)>();

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn get(&self, key: K) -> Option<&V> {
        self.rows.find(self.hasher.hash_one(key), |row| row.0 == key).map(|row| &row.1)
    }

    #[inline(always)]
    pub fn get_mut(&mut self, key: K) -> Option<&mut V> {
        self.rows.find_mut(self.hasher.hash_one(key), |row| row.0 == key).map(|row| &mut row.1)
    }

    /// Returns the value for a key, inserting the default if there is none.
    pub fn or_default(&mut self, key: K) -> &mut V {
        let hash = |key: K| self.hasher.hash_one(key);
        let entry = self.rows.entry(hash(key), |row| row.0 == key, |row| hash(row.0));
        let entry = entry.or_insert_with(|| (key, V::default()));
        self.first_slot = ptr::from_ref(entry.get()).addr() + entry.bucket_index() * Self::SLOT_BYTES;
        &mut entry.into_mut().1
    }

    pub fn remove(&mut self, key: K) -> Option<V> {
        let entry = self.rows.find_entry(self.hasher.hash_one(key), |row| row.0 == key).ok()?;
        Some(entry.remove().0.1)
    }

    pub fn retain(&mut self, mut stays: impl FnMut(&mut V) -> bool) {
        self.rows.retain(|row| stays(&mut row.1));
    }

    pub fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.rows.iter()
    }

    pub fn into_rows(self) -> impl Iterator<Item = (K, V)> {
        self.rows.into_iter()
    }

    /// Prefetches the hash table's control bytes for a key, and the first two slots that a lookup probes. Three out of
    /// four keys are in those slots.
    #[inline]
    pub fn prefetch(&self, key: K) {
        let hash = self.hasher.hash_one(key);
        black_box(self.rows.iter_hash(hash));
        ask_for_lines(self.first_probed_slot(hash).wrapping_sub(Self::SLOT_BYTES), 2 * Self::SLOT_BYTES);
    }

    fn first_probed_slot(&self, hash: u64) -> *const u8 {
        let slot = hash as usize & (self.rows.num_buckets() - 1);
        ptr::without_provenance(self.first_slot.wrapping_sub(slot * Self::SLOT_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasherDefault, DefaultHasher};

    use super::*;

    #[test]
    fn most_keys_are_in_their_first_probed_slot_after_any_growth() {
        let mut map = PrefetchMap::<u64, u64>::default();
        // Hash the keys first. With consecutive numbers as keys, about one in a few dozen of the map's random seeds
        // would put them all in only a few slots.
        let scattered = BuildHasherDefault::<DefaultHasher>::default();
        (0..1000).for_each(|n| *map.or_default(scattered.hash_one(n)) = n);
        let is_there =
            |row: &&(u64, u64)| map.first_probed_slot(map.hasher.hash_one(row.0)).addr() == ptr::from_ref(*row).addr();
        assert!(map.iter().filter(is_there).count() > 300);
    }
}
