//! The prefetch stage between append and apply. It loads the rows that an entry touches, so that apply never reads a
//! file.
//!
//! ```text
//!   append(i) ──▶ waiting ──next_load──▶ loading ──complete──▶ held ──applied(i) or truncate──▶ let go
//! ```
//!
//! Prefetching runs on leaders and followers alike and starts no thread. The caller passes the jobs from
//! [`Prefetch::next_load`] to a thread that may block.
//!
//! Invariants:
//!
//! - A key that has to be loaded from disk is pinned in memory, even if it has no row. It stays pinned from `append`
//!   until every entry that uses it is applied or truncated. A key that was already in memory is not pinned, and
//!   [`Prefetch::ready`] detects if it has been evicted.
//! - Log entries load their rows in log order. The oldest waiting entry may always load, regardless of the memory
//!   limit, so no entry waits forever.
//! - While the rows that prefetching holds (pins) in memory exceed `pinned_bytes_max`, no further log entry starts to
//!   load its rows.
//! - While every row is in memory, the only cost of prefetching is one comparison per log entry.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashMap;
use logstore::id::LogIndex;

use super::row::Row;
use super::source::StateSource;
use crate::state::{Key, ShardState};

/// The memory overhead of keeping a prefetched row pinned in memory, excluding the row itself. Its key takes one entry
/// in each of two hash tables.
const PIN_OVERHEAD_BYTES: usize = 2 * size_of::<Key>() + 64;

/// Loads and pins the rows needed by a shard's log entries that are appended but not yet applied.
pub struct Prefetch {
    source: Arc<dyn StateSource>,
    pinned_bytes_max: usize,
    pinned_bytes: usize,
    pins: HashMap<Key, PinnedRow>,
    /// The entries, in log order.
    entries: VecDeque<PendingEntry>,
    /// The number of entries at the front of the queue whose rows have started loading.
    begun: usize,
    /// How many times the state stored in segment files has changed. A row that was read before the latest change is
    /// stale.
    sealed_changes: u64,
}

struct PendingEntry {
    index: LogIndex,
    keys: Vec<Key>,
}

#[derive(Default)]
struct PinnedRow {
    /// The number of log entries that need the row with this key.
    entries: u32,
    /// The size in bytes of this key's state row, or `None` until the row is in memory.
    held: Option<usize>,
    /// Whether a job has been issued to load this key's row from disk.
    asked: bool,
}

/// A job that loads the state rows of some keys. It must run on a thread that may block.
pub struct LoadJob {
    source: Arc<dyn StateSource>,
    keys: Vec<Key>,
    sealed_changes: u64,
}

/// The state rows that a `LoadJob` read from disk.
pub struct Loaded {
    rows: Vec<(Key, Option<Row>)>,
    sealed_changes: u64,
}

impl LoadJob {
    /// Loads the state rows for this job's keys.
    pub fn run(&self) -> io::Result<Loaded> {
        let row = |key: &Key| self.source.load(key).map(|row| (key.clone(), row));
        let rows = self.keys.iter().map(row).collect::<io::Result<Vec<_>>>()?;
        Ok(Loaded { rows, sealed_changes: self.sealed_changes })
    }
}

impl Prefetch {
    /// Creates a prefetch stage that loads from `source` and pins about `pinned_bytes_max` bytes at most. A single
    /// entry's keys may exceed that limit.
    pub fn new(source: Arc<dyn StateSource>, pinned_bytes_max: usize) -> Prefetch {
        Prefetch {
            source,
            pinned_bytes_max,
            pinned_bytes: 0,
            pins: HashMap::new(),
            entries: VecDeque::new(),
            begun: 0,
            sealed_changes: 0,
        }
    }

    /// Registers a newly appended log entry, and queues loads for the state rows that it needs and that are not in
    /// memory. No rows are loaded for an entry that cannot be decoded.
    pub fn append(&mut self, index: LogIndex, payload: &Bytes, state: &ShardState) {
        if state.is_whole() {
            return;
        }
        let mut missing = Vec::new();
        state.keys_of_entry(payload, &mut |key| {
            if self.pins.contains_key(&key) || !state.is_near(&key) {
                missing.push(key);
            }
        });
        if !missing.is_empty() {
            self.pin(index, missing);
        }
    }

    /// Whether the state rows pinned in memory are below their size limit, so that the leader may append more log
    /// entries.
    pub fn has_room(&self) -> bool {
        self.pinned_bytes < self.pinned_bytes_max
    }

    /// Returns a job that loads the next state rows, or `None` if the limit on bytes pinned in memory is reached. The
    /// caller must report every job's result through [`Prefetch::complete`] or [`Prefetch::failed`].
    pub fn next_load(&mut self) -> Option<LoadJob> {
        while self.begun < self.entries.len() && (self.begun == 0 || self.has_room()) {
            let entry = &self.entries[self.begun];
            self.begun += 1;
            let mut missing = Vec::new();
            for key in &entry.keys {
                let pin = self.pins.get_mut(key).expect("every key of a queued entry must be pinned in memory");
                if !pin.asked {
                    pin.asked = true;
                    missing.push(key.clone());
                }
            }
            if !missing.is_empty() {
                let source = self.source.clone();
                return Some(LoadJob { source, keys: missing, sealed_changes: self.sealed_changes });
            }
        }
        None
    }

    /// Puts the rows that a `LoadJob` read into memory. If the state in segment files changed while the job ran, the
    /// rows may be stale, so they are requested again instead.
    pub fn complete(&mut self, loaded: Loaded, state: &mut ShardState) {
        if loaded.sealed_changes != self.sealed_changes {
            return self.requeue_keys(loaded.rows.into_iter().map(|(key, _)| key));
        }
        for (key, row) in loaded.rows {
            let Some(pin) = self.pins.get_mut(&key) else { continue };
            let bytes = row.as_ref().map_or(0, Row::bytes);
            self.pinned_bytes += bytes;
            self.pinned_bytes -= pin.held.replace(bytes).unwrap_or(0);
            state.load(key, row);
        }
    }

    /// Requeues the keys of a failed job. The log entries that need these keys wait until a load succeeds.
    pub fn failed(&mut self, job: LoadJob) {
        self.requeue_keys(job.keys);
    }

    /// Marks the running jobs that load rows from disk as stale. Call it before rows that were flushed to a segment are
    /// evicted from memory, because those rows may be newer than the ones that the jobs have read.
    pub fn sealed_changed(&mut self) {
        self.sealed_changes += 1;
    }

    /// Whether all of an entry's rows are in memory. Call it just before applying the entry. Rows evicted since the
    /// append are queued for loading again.
    pub fn ready(&mut self, index: LogIndex, payload: &Bytes, state: &ShardState) -> bool {
        let ready = state.has_rows_in_memory(payload);
        if !ready {
            self.append(index, payload, state);
        }
        ready
    }

    /// Unpins the rows of the entries up to `index`, which have now been applied, so that those rows may be evicted.
    pub fn applied(&mut self, index: LogIndex, state: &mut ShardState) {
        while self.entries.front().is_some_and(|first| first.index <= index) {
            let entry =
                self.entries.pop_front().expect("the queue is not empty, because its first entry was just read");
            self.begun = self.begun.saturating_sub(1);
            self.unpin(entry, state);
        }
    }

    /// Forgets the log entries from `index` on, which were truncated, and releases the rows that were held in memory
    /// for them.
    pub fn truncate(&mut self, index: LogIndex, state: &mut ShardState) {
        while self.entries.back().is_some_and(|last| last.index >= index) {
            let entry = self.entries.pop_back().expect("the queue is not empty, because its last entry was just read");
            self.begun = self.begun.min(self.entries.len());
            self.unpin(entry, state);
        }
    }

    /// Bytes pinned now.
    pub fn pinned_bytes(&self) -> usize {
        self.pinned_bytes
    }

    /// Adds `keys` to the state rows that are kept in memory for the log entry at `index`.
    fn pin(&mut self, index: LogIndex, mut keys: Vec<Key>) {
        let place = match self.entries.binary_search_by_key(&index, |entry| entry.index) {
            Ok(place) => place,
            Err(place) => {
                self.entries.insert(place, PendingEntry { index, keys: Vec::new() });
                place
            }
        };
        let entry = &mut self.entries[place];
        keys.sort_unstable();
        keys.dedup();
        keys.retain(|key| entry.keys.binary_search(key).is_err());
        for key in &keys {
            let pin = self.pins.entry(key.clone()).or_default();
            pin.entries += 1;
            self.pinned_bytes += if pin.entries == 1 { PIN_OVERHEAD_BYTES } else { 0 };
        }
        entry.keys.extend(keys);
        entry.keys.sort_unstable();
        self.begun = self.begun.min(place);
    }

    fn requeue_keys(&mut self, keys: impl IntoIterator<Item = Key>) {
        for key in keys {
            if let Some(pin) = self.pins.get_mut(&key) {
                pin.asked = false;
                self.begun = 0;
            }
        }
    }

    fn unpin(&mut self, entry: PendingEntry, state: &mut ShardState) {
        for key in entry.keys {
            let pin = self.pins.get_mut(&key).expect("every key of a queued entry must be pinned in memory");
            pin.entries -= 1;
            if pin.entries == 0 {
                self.pinned_bytes -= PIN_OVERHEAD_BYTES + pin.held.unwrap_or(0);
                self.pins.remove(&key);
                state.unload(&key);
            }
        }
    }
}
