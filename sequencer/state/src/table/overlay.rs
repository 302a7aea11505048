//! A typed table of state rows, stored as a stack of layers. Each layer holds the rows written between two `Seal`
//! commands, which flush log entries to a segment file. Such a period is called a generation.
//!
//! ```text
//!   current   rows written since the last Seal               <- every write goes here
//!   frozen    one layer per Seal, newest on top              <- each becomes the delta of its sealed segment
//!   base      rows of generations that were folded down: sealed, and kept as long as there is room
//!   loaded    what prefetch brought from below memory, absences included, while it is pinned
//! ```
//!
//! A lookup searches the layers from newest to oldest and returns the first row that it finds.
//!
//! Invariants:
//!
//! - Reorganizing the layers below the `current` layer never changes the result of a lookup. So the state machine is
//!   unaffected when a layer is frozen, or is merged ("folded") into the base layer.
//! - A frozen layer's rows are never written again, so another thread can read the layer while entries continue to be
//!   applied.
//! - A row is evicted from the `base` layer only when the disk has a version that is at least as new. If a copy of the
//!   row was prefetched and pinned in memory, that copy is updated first.

use std::borrow::Borrow;
use std::collections::VecDeque;
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;

use hashbrown::DefaultHashBuilder;
use hashbrown::hash_table::Entry;

use super::row_cache::{CachedRow, ClockEvictor};
use crate::table::{PrefetchTarget, Sharded, Weigh};

/// An in-memory table of state rows of one kind, indexed by key.
#[derive(Debug)]
pub struct Table<K, V> {
    hasher: DefaultHashBuilder,
    current: Sharded<K, V>,
    /// The read-only layers, oldest first. Each holds the rows written between two consecutive `Seal` commands.
    frozen: VecDeque<Arc<Sharded<K, V>>>,
    /// The index of the next hash table to merge from the oldest frozen (read-only) layer into the base layer. That
    /// layer is merged one hash table at a time.
    fold_next: usize,
    base: Sharded<K, CachedRow<V>>,
    loaded: Sharded<K, Option<V>>,
    /// Whether the memory of the oldest frozen (read-only) layer is kept for reuse after its rows are merged into the
    /// base layer.
    is_reused: bool,
    /// An empty layer, left over after its rows were merged into `base`. The next new layer reuses its memory.
    spare: Option<Sharded<K, V>>,
    sweeper: ClockEvictor,
}

impl<K: Hash + Eq + Clone, V: Clone + Weigh> Table<K, V> {
    /// Creates an empty table that never evicts. `parts_max` is the maximum number of hash tables per layer: a power of
    /// two, about one per thousand expected rows.
    pub fn new(parts_max: usize) -> Table<K, V> {
        Table {
            hasher: DefaultHashBuilder::default(),
            current: Sharded::new(parts_max),
            frozen: VecDeque::new(),
            fold_next: 0,
            base: Sharded::new(parts_max),
            loaded: Sharded::new(parts_max),
            is_reused: false,
            spare: None,
            sweeper: ClockEvictor::new(),
        }
    }

    /// Limits the cache of rows that are already stored in segment files to about this many bytes.
    pub fn keep_at_most(&mut self, bytes: usize) {
        self.sweeper.bytes_max = bytes;
    }

    /// Returns the bytes of the rows written since the last `Seal` command, and the bytes allocated for all layers.
    /// Neither number includes heap memory that the rows point to.
    pub(crate) fn memory_bytes(&self) -> (usize, usize) {
        let layers = self.frozen.iter().map(Arc::as_ref).chain(&self.spare).chain([&self.current]);
        let below = self.base.allocated_bytes() + self.loaded.allocated_bytes();
        (self.current.row_bytes(), layers.map(Sharded::allocated_bytes).sum::<usize>() + below)
    }

    /// Whether any row of this table has ever been evicted from memory.
    pub fn has_evicted(&self) -> bool {
        self.sweeper.has_evicted
    }

    /// The number of frozen (read-only) layers of rows. A lookup may have to search each of them.
    pub(crate) fn frozen_count(&self) -> usize {
        self.frozen.len()
    }

    /// Computes a key's hash, for the lookup methods that accept a precomputed hash.
    pub fn hash(&self, key: &K) -> u64 {
        self.hasher.hash_one(key)
    }

    /// Finds the likely memory addresses of rows, so that they can be prefetched. `sought` returns the row to find for
    /// an item, if there is one. The layers are searched one after another; see `Sharded::locate`.
    pub(crate) fn locate<T>(&self, each: &mut [T], sought: impl Fn(&mut T) -> Option<&mut PrefetchTarget>) {
        self.current.locate(each, &sought);
        self.frozen.iter().rev().for_each(|layer| layer.locate(each, &sought));
        self.base.locate(each, &sought);
    }

    /// Whether the rows in memory are so few that prefetching them would only cost time.
    pub(crate) fn fits_in_cpu_cache(&self) -> bool {
        self.current.parts() <= 1 && self.frozen.iter().all(|layer| layer.parts() <= 1) && self.base.parts() <= 1
    }

    /// Prefetches the hash table tags that locate a row, in every layer.
    #[inline]
    pub(crate) fn prefetch_tags(&self, hash: u64) {
        self.current.prefetch_tags(hash);
        self.frozen.iter().for_each(|layer| layer.prefetch_tags(hash));
        self.base.prefetch_tags(hash);
    }

    /// Loads into the CPU cache the row that a lookup of the key with this hash is likely to find.
    #[inline]
    pub(crate) fn prefetch_row(&self, hash: u64) {
        if !self.current.prefetch_row(hash) && !self.frozen.iter().rev().any(|layer| layer.prefetch_row(hash)) {
            self.base.prefetch_row(hash);
        }
    }

    /// Returns the row stored under `key`, if there is one.
    pub fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_in_memory(key).flatten()
    }

    /// Looks a key up in memory only. Returns `None` if the row is not in memory but may be on disk, and `Some(None)`
    /// if the row is known not to exist.
    pub fn get_in_memory<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<Option<&V>>
    where
        K: Borrow<Q>,
    {
        self.lookup_hashed(self.hasher.hash_one(key), |k| k.borrow() == key)
    }

    /// [`Table::get`] with a precomputed hash.
    pub fn get_hashed(&self, hash: u64, key: &K) -> Option<&V> {
        self.lookup_hashed(hash, |k| k == key).flatten()
    }

    fn lookup_hashed(&self, hash: u64, is_key: impl Fn(&K) -> bool + Copy) -> Option<Option<&V>> {
        match self.current.get(hash, is_key) {
            Some(row) => Some(Some(row)),
            None => self.lookup_in_older_layers(hash, is_key),
        }
    }

    /// The row of a key, for writing. A row found in an older layer is first copied into the current layer.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.get_mut_hashed(self.hasher.hash_one(key), key)
    }

    /// [`Table::get_mut`] with a precomputed hash.
    pub fn get_mut_hashed(&mut self, hash: u64, key: &K) -> Option<&mut V> {
        match self.current.entry(hash, key, |k| self.hasher.hash_one(k)) {
            Entry::Occupied(taken) => Some(&mut taken.into_mut().1),
            Entry::Vacant(free) => {
                let row = lookup_in_older_layers(&self.frozen, &self.base, &self.loaded, hash, |k| k == key)
                    .flatten()?
                    .clone();
                Some(&mut free.insert((key.clone(), row)).into_mut().1)
            }
        }
    }

    /// Stores `row` under `key`.
    pub fn insert(&mut self, key: K, row: V) {
        let hash = self.hasher.hash_one(&key);
        self.current.insert(hash, key, row, |k| self.hasher.hash_one(k));
    }

    /// Iterates over every key in memory with its newest row, in no particular order. Skips rows that are in memory
    /// only because they were prefetched.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        let is_hidden = |key: &K| self.is_unsealed(key);
        let base = self.base.iter().filter(move |(key, _)| !is_hidden(key));
        self.unsealed().chain(base.map(|(key, cached)| (key, &cached.row)))
    }

    /// Iterates, in no particular order, over the rows in all layers above the base layer (which holds the oldest
    /// data). Each key is returned once, with its newest row.
    pub fn unsealed(&self) -> impl Iterator<Item = (&K, &V)> {
        let layers = move || std::iter::once(&self.current).chain(self.frozen.iter().rev().map(Arc::as_ref));
        let newest = move |depth: usize, key: &K| {
            let hash = if depth == 0 { 0 } else { self.hasher.hash_one(key) };
            layers().take(depth).all(|above| above.get(hash, |k| k == key).is_none())
        };
        let rows = layers().enumerate().flat_map(|(depth, layer)| layer.iter().map(move |row| (depth, row)));
        rows.filter(move |(depth, (key, _))| newest(*depth, key)).map(|(_, (key, row))| (key, row))
    }

    /// Whether a layer of changed rows above the base layer has the key, that is, whether [`Table::unsealed`] includes
    /// it.
    pub fn is_unsealed(&self, key: &K) -> bool {
        let hash = self.hasher.hash_one(key);
        let mut layers = std::iter::once(&self.current).chain(self.frozen.iter().map(Arc::as_ref));
        layers.any(|layer| layer.get(hash, |k| k == key).is_some())
    }

    /// Makes the layer that holds the newest changes read-only, and starts an empty layer for further writes.
    pub fn freeze(&mut self) {
        let next = self.spare.take().unwrap_or_else(|| self.current.new_empty());
        self.frozen.push_back(Arc::new(std::mem::replace(&mut self.current, next)));
    }

    /// Iterates in arbitrary order over the rows written since a layer was last frozen (made read-only). Each comes
    /// with the older version of the row that it replaced, if any.
    pub(crate) fn rows_written_since_freeze(&self) -> impl Iterator<Item = (&K, &V, Option<&V>)> {
        let before = |key: &K| self.lookup_in_older_layers(self.hasher.hash_one(key), |k| k == key).flatten();
        self.current.iter().map(move |(key, row)| (key, row, before(key)))
    }

    /// Returns a frozen (read-only) layer, where `age` 0 is the newest. Returns `None` if that layer is already being
    /// merged into the base layer.
    pub(crate) fn frozen(&self, age: usize) -> Option<Arc<Sharded<K, V>>> {
        let place = self.frozen.len().checked_sub(age + 1)?;
        let is_whole = place > 0 || self.fold_next == 0;
        is_whole.then(|| self.frozen[place].clone())
    }

    /// Inserts a row into the base (oldest) layer. Returns whether its key was new there.
    pub(crate) fn insert_into_base(&mut self, key: K, row: V) -> bool {
        let hash = self.hasher.hash_one(&key);
        self.base.insert(hash, key, CachedRow::new(row), |k| self.hasher.hash_one(k)).is_none()
    }

    /// Does one step of merging old layers. If there are more than `kept` read-only (frozen) layers, it moves part of
    /// the oldest one into the base layer, overwriting older values. Called after every log entry, so that no single
    /// entry pays for merging a whole layer. Does nothing while a reader is using the oldest frozen layer.
    pub fn fold_step(&mut self, kept: usize) {
        (0..partitions_to_merge_per_entry(self.frozen.len(), kept)).for_each(|_| self.fold_part(kept));
    }

    fn fold_part(&mut self, kept: usize) {
        if self.frozen.len() <= kept {
            return;
        }
        let Some(oldest) = self.frozen.front_mut().and_then(Arc::get_mut) else { return };
        if self.fold_next == 0 {
            self.is_reused = oldest.is_well_used();
        }
        let (mut rows, mut new) = (oldest.take_part(self.fold_next), 0);
        for (key, row) in rows.drain() {
            let hash = self.hasher.hash_one(&key);
            new += usize::from(self.base.insert(hash, key, CachedRow::new(row), |k| self.hasher.hash_one(k)).is_none());
        }
        if self.is_reused && self.fold_next < oldest.parts() {
            *oldest.part_at(self.fold_next) = rows;
        }
        self.fold_next += 1;
        if self.fold_next >= oldest.parts() {
            self.spare = self.frozen.pop_front().filter(|_| self.is_reused).and_then(Arc::into_inner);
            self.fold_next = 0;
        }
        self.make_room(new);
    }

    /// Stores the result of a disk read, and pins it in memory. `None` records that the key has no row. A row in a
    /// newer layer of the table takes precedence over this result.
    pub fn load(&mut self, key: K, row: Option<V>) {
        let hash = self.hasher.hash_one(&key);
        self.loaded.insert(hash, key, row, |k| self.hasher.hash_one(k));
    }

    /// Unpins a key, so that its row may be evicted from memory. The row moves to the ordinary cache of rows read from
    /// disk. If the key was pinned only to record that it has no row, that record is discarded.
    pub fn unload(&mut self, key: &K) {
        let hash = self.hasher.hash_one(key);
        let Some(Some(row)) = self.loaded.remove(hash, key) else { return };
        if self.base.get(hash, |k| k == key).is_none() {
            self.cache(hash, key.clone(), row);
        }
    }

    /// Caches a row that was read from disk, if there is room. Does nothing if the key is already in memory.
    pub(crate) fn cache_if_room(&mut self, key: K, row: V) {
        if self.get_in_memory(&key).is_none() {
            self.cache(self.hash(&key), key, row);
        }
    }

    /// Removes a row from the cache of rows that are already stored on disk.
    pub(crate) fn remove_cached_row(&mut self, key: &K) {
        self.base.remove(self.hasher.hash_one(key), key);
    }

    fn cache(&mut self, hash: u64, key: K, row: V) {
        self.base.insert(hash, key, CachedRow::new(row), |k| self.hasher.hash_one(k));
        self.make_room(1);
    }

    /// Looks a key up in the layers older than the current layer.
    fn lookup_in_older_layers(&self, hash: u64, is_key: impl Fn(&K) -> bool + Copy) -> Option<Option<&V>> {
        lookup_in_older_layers(&self.frozen, &self.base, &self.loaded, hash, is_key)
    }

    /// Evicts cached rows from the base layer to make room for added ones; `new` is the number added. If an evicted row
    /// is pinned in memory, its value is first copied to the pinned entry.
    fn make_room(&mut self, new: usize) {
        self.sweeper.make_room(&mut self.base, new, |key, row| {
            if let Some(pinned) = self.loaded.get_mut(self.hasher.hash_one(key), key) {
                *pinned = Some(row.clone());
            }
        });
    }
}

/// Looks a key up in the layers older than the current layer.
fn lookup_in_older_layers<'a, K: Eq, V>(
    frozen: &'a VecDeque<Arc<Sharded<K, V>>>,
    base: &'a Sharded<K, CachedRow<V>>,
    loaded: &'a Sharded<K, Option<V>>,
    hash: u64,
    is_key: impl Fn(&K) -> bool + Copy,
) -> Option<Option<&'a V>> {
    let in_frozen = frozen.iter().rev().find_map(|layer| layer.get(hash, is_key));
    match in_frozen.or_else(|| base.get(hash, is_key).map(CachedRow::get_and_mark_used)) {
        Some(row) => Some(Some(row)),
        None => loaded.get(hash, is_key).map(Option::as_ref),
    }
}

/// How much of a frozen (read-only) layer to merge into the base layer after each log entry, as a number of its hash
/// tables ("parts"). One is usually enough: a layer has at most a thousand parts, and normally more log entries than
/// that pass before the next layer is frozen. But small layers could pile up, which slows lookups because each lookup
/// searches all unmerged layers. So the number doubles for each layer in the backlog.
pub(crate) fn partitions_to_merge_per_entry(frozen: usize, kept: usize) -> usize {
    /// The maximum number of times that the merge rate is doubled as read-only (frozen) layers queue up. At the highest
    /// rate, one layer is merged every 16 log entries, which is faster than new layers are frozen.
    const MERGE_RATE_DOUBLINGS_MAX: usize = 6;
    frozen.checked_sub(kept + 1).map_or(0, |waiting| 1 << waiting.min(MERGE_RATE_DOUBLINGS_MAX))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::table::row_cache::SLOT_OVERHEAD_BYTES;

    impl Weigh for u32 {
        fn heap_bytes(&self) -> usize {
            0
        }
    }

    impl Weigh for &str {
        fn heap_bytes(&self) -> usize {
            self.len()
        }
    }

    #[derive(Clone, Debug)]
    enum TableOperation {
        Set(u8, u32),
        Add(u8),
        Freeze,
        Fold,
    }

    fn arbitrary_operation() -> impl Strategy<Value = TableOperation> {
        prop_oneof![
            4 => (any::<u8>(), any::<u32>()).prop_map(|(key, value)| TableOperation::Set(key, value)),
            4 => any::<u8>().prop_map(TableOperation::Add),
            1 => Just(TableOperation::Freeze),
            3 => Just(TableOperation::Fold),
        ]
    }

    proptest! {
        #[test]
        fn freezing_and_merging_layers_do_not_change_lookups(steps in prop::collection::vec(arbitrary_operation(), 0..200)) {
            let (mut table, mut model) = (Table::new(4), BTreeMap::new());
            for step in steps {
                match step {
                    TableOperation::Set(key, value) => {
                        table.insert(key, value);
                        model.insert(key, value);
                    }
                    TableOperation::Add(key) => {
                        let (row, expected) = (table.get_mut(&key), model.get_mut(&key));
                        prop_assert_eq!(row.as_deref(), expected.as_deref());
                        row.into_iter().chain(expected).for_each(|row| *row = row.wrapping_add(1));
                    }
                    TableOperation::Freeze => table.freeze(),
                    TableOperation::Fold => table.fold_step(1),
                }
            }
            for key in 0..=u8::MAX {
                prop_assert_eq!(table.get(&key), model.get(&key));
            }
            let mut rows: Vec<_> = table.iter().map(|(key, row)| (*key, *row)).collect();
            rows.sort_unstable();
            prop_assert_eq!(rows, model.into_iter().collect::<Vec<_>>());
        }
    }

    #[test]
    fn rows_are_located_in_any_layer() {
        let mut table = Table::new(4);
        table.insert_into_base(1, "below");
        table.insert(2, "frozen");
        table.freeze();
        table.insert(3, "new");
        let mut each = [1, 2, 3].map(|key| PrefetchTarget::new(table.hash(&key)));
        table.locate(&mut each, |sought| Some(sought));
        assert!(each.iter().all(PrefetchTarget::has_target_address));
    }

    #[test]
    fn a_frozen_layer_is_unaffected_by_later_writes() {
        let mut table = Table::new(4);
        table.insert(1, "old");
        table.freeze();
        *table.get_mut(&1).unwrap() = "new";
        let hash = table.hash(&1);
        assert_eq!(table.frozen[0].get(hash, |k| *k == 1), Some(&"old"));
        assert_eq!(table.get(&1), Some(&"new"));
    }

    #[test]
    fn only_the_newest_frozen_layer_remains_after_merging() {
        let mut table = Table::new(4);
        for n in 0..5 {
            table.insert(n, n);
            table.freeze();
        }
        while table.frozen.len() > 1 {
            table.fold_step(1);
        }
        assert_eq!((table.frozen.len(), table.iter().count()), (1, 5));
        assert_eq!(table.frozen[0].iter().count(), 1);
        assert_eq!(table.base.iter().count(), 4);
    }

    #[test]
    fn a_frozen_layer_is_returned_only_when_complete_and_is_not_merged_while_being_read() {
        let mut table = Table::new(4);
        for n in 0..3 {
            (0..100).for_each(|key| table.insert(key, n));
            table.freeze();
            table.fold_step(3);
        }
        let oldest = table.frozen(2).unwrap();
        (0..10).for_each(|_| table.fold_step(1));
        assert_eq!(oldest.iter().filter(|(_, row)| *row == 0).count(), 100, "nothing is taken from under a reader");
        drop(oldest);
        table.fold_step(1);
        assert!(table.frozen(2).is_none() && table.frozen(1).is_some());
        (0..10).for_each(|_| table.fold_step(1));
        assert!(table.frozen(1).is_none() && table.frozen(0).is_some());
    }

    #[test]
    fn written_rows_come_with_their_previous_values() {
        let mut table = Table::new(4);
        assert!(
            table.insert_into_base(1, "below")
                && table.insert_into_base(2, "below")
                && !table.insert_into_base(2, "below")
        );
        table.insert(1, "frozen");
        table.freeze();
        for key in [1, 2, 3] {
            table.insert(key, "new");
        }
        let mut written: Vec<_> = table.rows_written_since_freeze().collect();
        written.sort_unstable();
        assert_eq!(written, [(&1, &"new", Some(&"frozen")), (&2, &"new", Some(&"below")), (&3, &"new", None)]);
    }

    #[test]
    fn a_loaded_row_is_visible_until_overwritten_and_cached_if_there_is_room() {
        let mut table = Table::new(4);
        table.load(1, Some("below"));
        table.load(2, None);
        table.load(4, Some("read only"));
        assert_eq!((table.get(&1), table.get(&2)), (Some(&"below"), None));
        assert!(table.get_in_memory(&2).is_some() && table.get_in_memory(&3).is_none());
        *table.get_mut(&1).unwrap() = "written";
        table.load(1, Some("stale"));
        [1, 2, 4].iter().for_each(|key| table.unload(key));
        assert_eq!((table.get(&1), table.get(&4)), (Some(&"written"), Some(&"read only")));
        assert!(table.get_in_memory(&2).is_none());
    }

    /// Merges all frozen layers into the base layer.
    fn merge_all_frozen_layers<K: Hash + Eq + Clone, V: Clone + Weigh>(table: &mut Table<K, V>) {
        table.freeze();
        (0..64).for_each(|_| table.fold_step(0));
    }

    #[test]
    fn only_sealed_rows_are_evicted_and_pinned_ones_stay_current() {
        let mut table = Table::new(4);
        table.keep_at_most(0);
        table.load(1, Some(10));
        table.insert(1, 11);
        (2..100).for_each(|key| table.insert(key, key));
        assert_eq!(table.iter().count(), 99);
        table.freeze();
        assert!(!table.has_evicted() && table.get(&50) == Some(&50));
        (0..64).for_each(|_| table.fold_step(0));
        assert!(table.has_evicted() && table.get_in_memory(&50).is_none());
        assert_eq!(table.get(&1), Some(&11), "as sealed now, not as it was loaded");
        table.unload(&1);
        assert!(table.get_in_memory(&1).is_none());
    }

    #[test]
    fn recently_read_rows_stay_cached_longer() {
        let mut table = Table::new(1);
        let row_bytes = size_of::<(u32, CachedRow<u32>)>() + SLOT_OVERHEAD_BYTES;
        table.keep_at_most(1000 * row_bytes);
        (0..800).for_each(|key| table.insert(key, key));
        merge_all_frozen_layers(&mut table);
        let hot: Vec<u32> = (0..100).collect();
        for round in 1..40 {
            assert!(hot.iter().all(|key| table.get(key).is_some()), "round {round}");
            (0..200).for_each(|n| table.insert(round * 1000 + n, n));
            merge_all_frozen_layers(&mut table);
        }
        let held = table.iter().count();
        assert!((800..1250).contains(&held), "{held} rows");
    }

    #[test]
    fn a_new_write_layer_reuses_the_memory_of_a_merged_frozen_layer() {
        let mut table = Table::new(4);
        (0..1000).for_each(|key| table.insert(key, key));
        merge_all_frozen_layers(&mut table);
        assert_eq!(table.current.parts(), 0, "there was none to take over");
        table.freeze();
        assert!(table.current.iter().count() == 0 && table.current.part_at(0).capacity() >= 200);
        assert_eq!(table.get(&7), Some(&7));
    }
}
