//! The dedup window's hash index: maps an id's hash to its candidate positions. It is split into many small tables, and
//! a lookup usually reads one cache line.
//!
//! ```text
//!   part (chosen by the hash)          line: 64 bytes, filled from the left
//!   +--------+--------+-- ..  --+      +-----------------+-----------------------+
//!   | line 0 | line 1 |         |      | 8 tags, 0: free | 8 positions           |
//!   +--------+--------+-- ..  --+      +-----------------+-----------------------+
//! ```
//!
//! An id is stored in the cache line that its hash selects (its "home" line) or, if that is full, in a following one.
//!
//! Invariants: each cache line is filled from its start, without gaps. Every table has free slots, so a lookup always
//! terminates. A lookup that finds nothing ends in the cache line where the id is then inserted, so a new message costs
//! one cache line access.
//!
//! Message ids are spread evenly over the index's hash tables. Growing a table is the most expensive step, because it
//! touches new memory. Tables of equal size would all fill and grow within the same few seconds. To stagger their
//! growth, table `i` of `n` is `1 + i/n` times as large as the first. The tables then double one after another, in
//! rotation.

use crate::table::{partition_of_hash, prefetch_line};

/// The number of hash tables in the index. At 10 million message ids, each table holds 5,000. Doubling the size of one
/// table then takes about 25 µs, if the memory is readily available.
const TABLE_COUNT: usize = 2048;
/// The number of entries per cache line.
const ENTRIES_PER_CACHE_LINE: usize = 8;
/// The number of hash tables that one shrink step rebuilds. A step takes about a millisecond at 10 million message ids.
const TABLES_PER_SHRINK_STEP: usize = 64;

/// A hash index that maps the hash of a message id to its position. Accepted message ids are numbered consecutively,
/// and a position is the lower 32 bits of that number.
#[derive(Debug)]
pub(super) struct Index {
    parts: Vec<HashTable>,
    /// The total size of the hash tables in `parts`, in CPU cache lines.
    lines: usize,
    /// The index in `parts` of the next hash table to shrink. 0 unless the tables are being shrunk.
    shrink_next: usize,
    /// Scratch space for rebuilding a table: the number of entries in each of its lines.
    filled: Vec<u8>,
}

#[derive(Debug, Default)]
struct HashTable {
    /// The hash table's storage, divided into CPU cache lines. Empty until the first insertion.
    lines: Vec<CacheLine>,
    len: usize,
    doublings: u32,
}

#[derive(Clone, Debug)]
#[repr(align(64))]
struct CacheLine {
    tags: [u32; ENTRIES_PER_CACHE_LINE],
    positions: [u32; ENTRIES_PER_CACHE_LINE],
}

const _: () =
    assert!(size_of::<CacheLine>() == 64, "a `CacheLine` must be 64 bytes, so that a lookup touches one cache line");

impl Index {
    pub fn new() -> Index {
        Index {
            parts: (0..TABLE_COUNT).map(|_| HashTable::default()).collect(),
            lines: 0,
            shrink_next: 0,
            filled: Vec::new(),
        }
    }

    /// Prefetches the first cache line that is probed for `hash`. [`Index::find`] starts there, and [`Index::insert`]
    /// most likely writes there.
    pub fn prefetch(&self, hash: u64) {
        let part = &self.parts[partition_of_hash(hash, TABLE_COUNT)];
        part.lines.get(part.first_probe_cache_line(slot_tag_from_hash(hash))).into_iter().for_each(prefetch_line);
    }

    /// If the first cache line that a lookup of `hash` probes is full, prefetches the next two lines. Call this only
    /// once the first line is in the CPU cache.
    pub fn prefetch_further(&self, hash: u64) {
        let part = &self.parts[partition_of_hash(hash, TABLE_COUNT)];
        let home = part.first_probe_cache_line(slot_tag_from_hash(hash));
        if part.lines.get(home).is_some_and(CacheLine::is_full) {
            part.lines[home + 1..].iter().take(2).for_each(prefetch_line);
        }
    }

    /// Returns the first position stored under `hash` that the predicate `is_it` accepts.
    #[inline(always)]
    pub fn find(&self, hash: u64, mut is_it: impl FnMut(u32) -> bool) -> Option<u32> {
        let (part, tag) = (&self.parts[partition_of_hash(hash, TABLE_COUNT)], slot_tag_from_hash(hash));
        let mut at = part.first_probe_cache_line(tag);
        loop {
            let line = part.lines.get(at)?;
            let mut places = line.entry_mask_for_tag(tag);
            while places != 0 {
                let position = line.positions[places.trailing_zeros() as usize % ENTRIES_PER_CACHE_LINE];
                if is_it(position) {
                    return Some(position);
                }
                places &= places - 1;
            }
            if !line.is_full() {
                return None;
            }
            at = part.next_cache_line_to_probe(at);
        }
    }

    /// Indexes the `position` of a message id under its `hash`. If the hash table is full, first removes the positions
    /// for which `is_held` returns `false`, and then grows the table if necessary.
    pub fn insert(&mut self, hash: u64, position: u32, is_held: impl Fn(u32) -> bool) {
        let number = partition_of_hash(hash, TABLE_COUNT);
        let part = &mut self.parts[number];
        if part.len >= part.max_entry_count() {
            self.lines -= part.lines.len();
            part.make_room(number, is_held, &mut self.filled);
            self.lines += part.lines.len();
        }
        part.insert(slot_tag_from_hash(hash), position);
    }

    /// The total number of cache lines in all tables.
    #[cfg(test)]
    pub fn lines(&self) -> usize {
        self.lines
    }

    /// Whether the index should shrink, given that it stores `held` message ids. It should if shrinking is already in
    /// progress, or if the index has one cache line per stored id, which is four times what it needs.
    pub fn is_oversized(&self, held: usize) -> bool {
        self.shrink_next > 0 || self.lines > held + TABLE_COUNT / 8
    }

    /// Rebuilds the next few hash tables at their minimum size. Each table entry holds the sequence number of a message
    /// id, and is dropped if the callback `is_held` returns false for that number.
    pub fn shrink_step(&mut self, is_held: impl Fn(u32) -> bool) {
        for number in self.shrink_next..self.shrink_next + TABLES_PER_SHRINK_STEP {
            let part = &mut self.parts[number];
            self.lines -= part.lines.len();
            part.shrink(number, &is_held, &mut self.filled);
            self.lines += part.lines.len();
        }
        self.shrink_next = (self.shrink_next + TABLES_PER_SHRINK_STEP) % TABLE_COUNT;
    }
}

impl HashTable {
    /// The cache line at which probing starts for a tag (the part of a hash that the table stores). The line is
    /// computed from all bits of the tag and nothing else, because the rest of the hash is not available when the table
    /// grows. Entries keep their relative order in a larger table.
    fn first_probe_cache_line(&self, tag: u32) -> usize {
        let spread = u64::from(tag).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        ((spread * self.lines.len() as u64) >> 32) as usize
    }

    fn next_cache_line_to_probe(&self, line: usize) -> usize {
        if line + 1 < self.lines.len() { line + 1 } else { 0 }
    }

    /// The maximum number of entries in this table: three quarters of its capacity. At that load, a quarter of the
    /// table's cache lines are full.
    fn max_entry_count(&self) -> usize {
        self.lines.len() * ENTRIES_PER_CACHE_LINE * 3 / 4
    }

    fn insert(&mut self, tag: u32, position: u32) {
        let mut at = self.first_probe_cache_line(tag);
        while self.lines[at].is_full() {
            at = self.next_cache_line_to_probe(at);
        }
        let line = &mut self.lines[at];
        let free = line.entry_mask_for_tag(0).trailing_zeros() as usize % ENTRIES_PER_CACHE_LINE;
        line.tags[free] = tag;
        line.positions[free] = position;
        self.len += 1;
    }

    /// Rebuilds the hash table without its stale entries. Also doubles the table's size if the remaining entries would
    /// take more than three quarters of its room. Under a steady load, an id then takes 14 to 28 bytes of a table.
    #[cold]
    fn make_room(&mut self, number: usize, is_held: impl Fn(u32) -> bool, filled: &mut Vec<u8>) {
        if self.lines.is_empty() {
            self.lines = vec![CacheLine::EMPTY];
            return;
        }
        self.len = self.count_held(&is_held);
        self.doublings += u32::from(self.len > self.max_entry_count() * 3 / 4);
        self.rebuild(number, is_held, filled);
    }

    /// Rebuilds the hash table with only the positions for which `is_held` is true. The new table is at most half full.
    fn shrink(&mut self, number: usize, is_held: impl Fn(u32) -> bool, filled: &mut Vec<u8>) {
        self.len = self.count_held(&is_held);
        if self.len == 0 {
            *self = HashTable::default();
            return;
        }
        let fits = |doublings: &u32| cache_lines_in_table(number, *doublings) * ENTRIES_PER_CACHE_LINE / 2 >= self.len;
        self.doublings = (0..self.doublings).find(fits).unwrap_or(self.doublings);
        self.rebuild(number, is_held, filled);
    }

    fn count_held(&self, is_held: impl Fn(u32) -> bool) -> usize {
        self.lines.iter().map(|line| line.held_mask(&is_held).count_ones() as usize).sum()
    }

    /// Moves the held entries to new lines. Counting the entries of each line is cheaper than searching it for a free
    /// slot.
    fn rebuild(&mut self, number: usize, is_held: impl Fn(u32) -> bool, filled: &mut Vec<u8>) {
        let mut new =
            HashTable { lines: vec![CacheLine::EMPTY; cache_lines_in_table(number, self.doublings)], ..*self };
        filled.clear();
        filled.resize(new.lines.len(), 0);
        let filled = &mut filled[..new.lines.len()];
        for line in &self.lines {
            for (&tag, &position) in line.tags.iter().zip(&line.positions) {
                if tag == 0 || !is_held(position) {
                    continue;
                }
                let mut at = new.first_probe_cache_line(tag);
                while usize::from(filled[at]) >= ENTRIES_PER_CACHE_LINE {
                    at = new.next_cache_line_to_probe(at);
                }
                let free = usize::from(filled[at]);
                filled[at] += 1;
                (new.lines[at].tags[free], new.lines[at].positions[free]) = (tag, position);
            }
        }
        *self = new;
    }
}

/// The number of cache lines in hash table `number` after it has doubled `doublings` times.
fn cache_lines_in_table(number: usize, doublings: u32) -> usize {
    ((TABLE_COUNT + number) << doublings) / TABLE_COUNT
}

impl CacheLine {
    const EMPTY: CacheLine = CacheLine { tags: [0; ENTRIES_PER_CACHE_LINE], positions: [0; ENTRIES_PER_CACHE_LINE] };

    /// Returns a bit mask of the index entries whose tag equals `tag`. The lowest bit stands for the first entry.
    fn entry_mask_for_tag(&self, tag: u32) -> u32 {
        let places = self.tags.iter().enumerate();
        places.fold(0, |found, (place, each)| found | u32::from(*each == tag) << place)
    }

    fn is_full(&self) -> bool {
        self.tags[ENTRIES_PER_CACHE_LINE - 1] != 0
    }

    /// Returns a bit mask of the entries that are in use and whose position is held.
    fn held_mask(&self, is_held: impl Fn(u32) -> bool) -> u32 {
        let places = self.positions.iter().enumerate();
        places.fold(0, |held, (place, each)| held | u32::from(is_held(*each)) << place) & !self.entry_mask_for_tag(0)
    }
}

/// Derives a 31-bit tag from a hash. It is never 0, which marks a free slot.
fn slot_tag_from_hash(hash: u64) -> u32 {
    hash as u32 | 1
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum TestOperation {
        Add(u64),
        Release(u32),
    }

    /// Generates test operations whose hashes often collide, because they use only a few tables and a few tags.
    fn operation_strategy() -> impl Strategy<Value = TestOperation> {
        prop_oneof![
            20 => (0..2u64, 0..200u64).prop_map(|(part, tag)| TestOperation::Add(part << 40 | tag << 1)),
            1 => (0..40u32).prop_map(TestOperation::Release),
        ]
    }

    proptest! {
        #[test]
        fn an_unexpired_index_entry_is_found_only_under_its_own_hash(steps in prop::collection::vec(operation_strategy(), 0..600)) {
            let (mut index, mut model) = (Index::new(), HashMap::<u64, Vec<u32>>::new());
            let (mut first, mut next) = (0, 0);
            for step in steps {
                match step {
                    TestOperation::Add(hash) => {
                        index.insert(hash, next, |position| position >= first);
                        model.entry(hash).or_default().push(next);
                        next += 1;
                    }
                    TestOperation::Release(count) => first = next.min(first + count),
                }
            }
            for (hash, positions) in &model {
                let mut seen = Vec::new();
                index.find(*hash, |position| { seen.push(position); false });
                seen.retain(|position| *position >= first);
                seen.sort_unstable();
                let held: Vec<u32> = positions.iter().copied().filter(|position| *position >= first).collect();
                prop_assert_eq!(seen, held);
            }
        }
    }

    /// A uniformly distributed hash.
    fn hash_of(n: u64) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes())
    }

    fn line_count(index: &Index) -> usize {
        index.parts.iter().map(|part| part.lines.len()).sum()
    }

    #[test]
    fn stale_entries_are_reused_before_a_table_grows() {
        let mut index = Index::new();
        for position in 0..100_000u32 {
            let hash = hash_of(position.into()) & 0xffff_ffff;
            index.insert(hash, position, |other| position - other < 50);
        }
        assert!(line_count(&index) <= 32, "{} lines for 50 positions", line_count(&index));
    }

    #[test]
    fn the_hash_tables_of_the_index_do_not_all_resize_at_once() {
        const IDS_PER_SAMPLE: u64 = 10_000;
        let (mut index, mut lines) = (Index::new(), 0);
        for position in 0..1_000_000 {
            index.insert(hash_of(position), position as u32, |_| true);
            if position >= 200_000 && position % IDS_PER_SAMPLE == 0 {
                let grown = line_count(&index) - std::mem::replace(&mut lines, line_count(&index));
                let even = IDS_PER_SAMPLE as usize / ENTRIES_PER_CACHE_LINE * 4 / 3;
                assert!(grown < 3 * even || position == 200_000, "{grown} lines more at {position}");
            }
        }
        let load = 1_000_000.0 / (line_count(&index) * ENTRIES_PER_CACHE_LINE) as f64;
        assert!((0.5..0.6).contains(&load), "{load} of the entries are taken");
    }
}
