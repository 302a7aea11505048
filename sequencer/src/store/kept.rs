//! Sealed rows that are kept in memory as long as there is room.
//!
//! What always holds: those that nobody looks at go first.

use std::sync::atomic::{AtomicU8, Ordering};

use hashbrown::HashTable;

use super::{Sharded, Weigh};

/// What a place in a hash table costs beside its row: its tag, and what is free at seven eighths full after a doubling.
pub(super) const PLACE_BYTES: usize = 16;

/// A row that is sealed.
#[derive(Debug)]
pub(super) struct Cached<V> {
    pub row: V,
    /// The higher the longer it stays; falls with every look for rows that may go.
    merit: AtomicU8,
}

/// What a row that is looked at is worth; one that was written is worth half.
const MERIT_MAX: u8 = 2;

impl<V> Cached<V> {
    pub fn new(row: V) -> Cached<V> {
        Cached { row, merit: AtomicU8::new(MERIT_MAX / 2) }
    }

    /// The row, looked at by somebody.
    pub fn used(&self) -> &V {
        // Written only where it changes: readers on other cores have the line too.
        if self.merit.load(Ordering::Relaxed) != MERIT_MAX {
            self.merit.store(MERIT_MAX, Ordering::Relaxed);
        }
        &self.row
    }
}

/// The hand of a clock that goes round the parts of a map, once while an eighth of its rows come.
#[derive(Debug)]
pub(super) struct Sweeper {
    /// What all rows may take.
    pub bytes_max: usize,
    /// Whether a row was ever let go of.
    pub has_evicted: bool,
    /// The part that is next.
    hand: usize,
    /// Rows that have come, and for which it has not moved yet.
    owed: usize,
}

impl Sweeper {
    /// One that keeps every row.
    pub fn new() -> Sweeper {
        Sweeper { bytes_max: usize::MAX, has_evicted: false, hand: 0, owed: 0 }
    }

    /// Moves on for so many new rows; `going` sees each that is let go of.
    pub fn make_room<K: Eq, V: Weigh>(
        &mut self,
        rows: &mut Sharded<K, Cached<V>>,
        new: usize,
        mut going: impl FnMut(&K, &V),
    ) {
        if self.bytes_max == usize::MAX {
            return;
        }
        self.owed += new;
        for _ in 0..rows.parts() {
            let share = self.bytes_max / rows.one_in(self.hand);
            let part = rows.part_at(self.hand);
            // Where there is room for next to nothing it does not wait for any.
            let due = (part.len() / 8 + 1).min(share / size_of::<(K, Cached<V>)>() / 8);
            let Some(owed) = self.owed.checked_sub(due) else { return };
            self.has_evicted |= sweep(part, share, &mut going);
            (self.hand, self.owed) = ((self.hand + 1) % rows.parts(), owed);
        }
        // A second round at once would take their merit from rows that nobody had the time to look at.
        self.owed = 0;
    }
}

/// Lets go of rows until a part takes at most `bytes_max`, those that are worth least first. Whether any went.
fn sweep<K, V: Weigh>(rows: &mut HashTable<(K, Cached<V>)>, bytes_max: usize, mut going: impl FnMut(&K, &V)) -> bool {
    let bytes_of = |row: &(K, Cached<V>)| size_of::<(K, Cached<V>)>() + PLACE_BYTES + row.1.row.heap_bytes();
    let mut bytes: usize = rows.iter().map(bytes_of).sum();
    let before = rows.len();
    for merit in 0..=MERIT_MAX {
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
