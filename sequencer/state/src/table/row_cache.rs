//! The in-memory cache of state rows that were read from disk. It uses the CLOCK eviction algorithm.
//!
//! Invariant: rows that have not been read recently are evicted first.

use std::sync::atomic::{AtomicU8, Ordering};

use hashbrown::HashTable;

use crate::table::{Sharded, Weigh};

/// Hash table overhead per row: the row's control byte, plus its share of the empty slots after the table has grown. A
/// table doubles in size when it is seven eighths full.
pub(super) const SLOT_OVERHEAD_BYTES: usize = 16;

/// A cached copy of a state row that is stored on disk.
#[derive(Debug)]
pub(super) struct CachedRow<V> {
    pub row: V,
    /// Eviction priority: rows with a higher value stay cached longer. Each pass of the CLOCK eviction algorithm lowers
    /// the value by one.
    merit: AtomicU8,
}

/// The eviction priority of a row that was just read; higher values stay cached longer. A row that was written but not
/// read gets half this priority.
const PRIORITY_MAX: u8 = 2;

impl<V> CachedRow<V> {
    pub fn new(row: V) -> CachedRow<V> {
        CachedRow { row, merit: AtomicU8::new(PRIORITY_MAX / 2) }
    }

    /// Returns the cached row, and marks it as recently used so that it is less likely to be evicted.
    pub fn get_and_mark_used(&self) -> &V {
        // Write only if the value changes, because a write invalidates the cache line for readers on other cores.
        if self.merit.load(Ordering::Relaxed) != PRIORITY_MAX {
            self.merit.store(PRIORITY_MAX, Ordering::Relaxed);
        }
        &self.row
    }
}

/// Evicts cached rows with the CLOCK algorithm. It scans a map one hash table at a time, and completes a full pass
/// whenever the newly added rows amount to an eighth of the map's size.
#[derive(Debug)]
pub(super) struct ClockEvictor {
    /// The limit, in bytes, on the total size of the cached rows.
    pub bytes_max: usize,
    /// Whether any row was ever evicted.
    pub has_evicted: bool,
    /// The hand of the CLOCK eviction algorithm: the index of the next hash table to scan for rows to evict.
    hand: usize,
    /// The eviction scan's backlog: the number of rows added to the cache for which the scan has not yet advanced its
    /// position (`hand`).
    owed: usize,
}

impl ClockEvictor {
    /// Creates the eviction state for a row cache. It starts without a size limit, so it evicts nothing.
    pub fn new() -> ClockEvictor {
        ClockEvictor { bytes_max: usize::MAX, has_evicted: false, hand: 0, owed: 0 }
    }

    /// Runs the CLOCK eviction algorithm after rows were added to the cache, and evicts rows as needed. `new` is the
    /// number of rows added. Calls `going` for each evicted row.
    pub fn make_room<K: Eq, V: Weigh>(
        &mut self,
        rows: &mut Sharded<K, CachedRow<V>>,
        new: usize,
        mut going: impl FnMut(&K, &V),
    ) {
        if self.bytes_max == usize::MAX {
            return;
        }
        self.owed += new;
        for _ in 0..rows.parts() {
            let share = self.bytes_max / rows.key_space_divisor(self.hand);
            let part = rows.part_at(self.hand);
            // The number of added rows after which an eviction pass over this hash table is due. With a very small
            // memory limit the number is 0, so the pass runs without waiting for new rows.
            let due = (part.len() / 8 + 1).min(share / size_of::<(K, CachedRow<V>)>() / 8);
            let Some(owed) = self.owed.checked_sub(due) else { return };
            self.has_evicted |= sweep(part, share, &mut going);
            (self.hand, self.owed) = ((self.hand + 1) % rows.parts(), owed);
        }
        // Reset the count of newly cached rows, which is what triggers an eviction pass over the cache. An immediate
        // second pass would lower the priority of rows that nobody has had time to read.
        self.owed = 0;
    }
}

/// Evicts rows until this hash table uses at most `bytes_max`, starting with the rows whose `merit` (cache priority) is
/// lowest. Returns whether any row was evicted.
fn sweep<K, V: Weigh>(
    rows: &mut HashTable<(K, CachedRow<V>)>,
    bytes_max: usize,
    mut going: impl FnMut(&K, &V),
) -> bool {
    let bytes_of =
        |row: &(K, CachedRow<V>)| size_of::<(K, CachedRow<V>)>() + SLOT_OVERHEAD_BYTES + row.1.row.heap_bytes();
    let mut bytes: usize = rows.iter().map(bytes_of).sum();
    let before = rows.len();
    for merit in 0..=PRIORITY_MAX {
        if bytes <= bytes_max {
            break;
        }
        rows.retain(|row| {
            let goes = bytes > bytes_max && row.1.merit.load(Ordering::Relaxed) <= merit;
            if goes {
                bytes -= bytes_of(row);
                going(&row.0, &row.1.row);
            }
            !goes
        });
    }
    for (_, cached) in rows.iter() {
        let merit = cached.merit.load(Ordering::Relaxed);
        cached.merit.store(merit.saturating_sub(1), Ordering::Relaxed);
    }
    rows.len() < before
}
