//! A shard's on-disk state. It has two layers: the state store (a B-tree), and above it the changed rows of the newer
//! segment files that have not been applied to the store yet.
//!
//! ```text
//!   delta of the newest segment      <- the first that says something of a key counts
//!   ...
//!   delta of the oldest segment that the store has not absorbed
//!   store                            <- or, without one, the deltas of all segments
//! ```
//!
//! Invariants: a lookup uses one segment set and one state store throughout. Before reading any row, it reads which
//! segment was last applied to the store. It therefore sees rows at least as new as the segment that was newest when it
//! started, even if segments are published, merged or applied meanwhile. An unreadable store is dropped at once and not
//! used again, since it is only a cache of the segments.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use logstore::SegmentSet;
use logstore::id::{SegmentOrdinal, ShardId};
use logstore::segment::Segment;
use parking_lot::RwLock;

use super::cache::StateCache;
use super::{Row, Scanned, StateSource, delta};
use crate::state::Key;
use crate::{Error, Result};

/// Average row size, used to convert a scan's row limit into bytes for the store.
const AVERAGE_ROW_BYTES: usize = 128;

/// Reads a shard's state rows from disk when they are not in memory.
pub struct SealedRows {
    shard: ShardId,
    /// The size, in bytes, of the cache of the redb database that holds the shard's on-disk state store.
    store_memory_bytes: usize,
    view: RwLock<RowSources>,
}

#[derive(Clone)]
struct RowSources {
    set: Arc<SegmentSet>,
    store: Option<Arc<StateCache>>,
    /// Set when the state store can no longer be trusted. Cleared when another store replaces it.
    lost: bool,
}

/// One page of a scan of encoded state rows, with the cursor for the next page.
#[derive(Debug, Default)]
pub struct RawScanned {
    /// The encoded (key, value) pairs, in ascending key order.
    pub rows: Vec<(Bytes, Bytes)>,
    /// The cursor for the next page. `None` if there are no more rows.
    pub next_after: Option<Bytes>,
}

impl SealedRows {
    /// Creates a reader for the state rows in these segments. It has no state store (B-tree of rows) yet.
    /// `store_memory_bytes` is the cache size for a state store opened later.
    pub fn new(set: Arc<SegmentSet>, store_memory_bytes: usize) -> SealedRows {
        let shard = set.manifest().shard();
        SealedRows { shard, store_memory_bytes, view: RwLock::new(RowSources { set, store: None, lost: false }) }
    }

    /// Switches reads to a new set of segment files. Call this before evicting from memory any row that is stored only
    /// in the new set.
    pub fn publish(&self, set: Arc<SegmentSet>) {
        // Dropping the last reference to a segment file deletes the file, so drop the old set outside the lock.
        let before = std::mem::replace(&mut self.view.write().set, set);
        drop(before);
    }

    /// The current set of segment files.
    pub(crate) fn segments(&self) -> Arc<SegmentSet> {
        self.view.read().set.clone()
    }

    /// The cache size, in bytes, with which to open the shard's on-disk state store.
    pub fn store_memory_bytes(&self) -> usize {
        self.store_memory_bytes
    }

    /// Returns the on-disk state store, if one is in use.
    pub fn store(&self) -> Option<Arc<StateCache>> {
        self.view.read().store.clone()
    }

    /// Starts using a state store (the on-disk B-tree of state rows). The store must be up to date exactly to the end
    /// of one of the current segments.
    pub fn set_store(&self, store: Arc<StateCache>) {
        let mut view = self.view.write();
        let before = view.store.replace(store);
        view.lost = false;
        drop(view);
        drop(before);
    }

    /// Stops reading from the state store, and marks it as lost. Rows are then read from the segment files.
    pub fn lose_store(&self) {
        let mut view = self.view.write();
        let before = view.store.take();
        view.lost |= before.is_some();
        drop(view);
        drop(before);
    }

    /// Whether the state store was dropped because it could no longer be trusted, and has not been replaced yet.
    pub fn has_lost_store(&self) -> bool {
        self.view.read().lost
    }

    /// Scans up to about `rows_max` encoded rows whose keys start with `prefix` and are above `after`.
    pub fn scan_raw(&self, prefix: &[u8], after: Option<&[u8]>, rows_max: usize) -> Result<RawScanned> {
        self.query_with_fallback(|view| view.scan(prefix, after, rows_max.max(1)))
    }

    /// Returns the encoded state row stored under an encoded key, or `None` if there is none.
    pub fn get_raw(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.query_with_fallback(|view| view.get(key))
    }

    /// Runs a query for state rows. If the state store fails, repeats the query using only the segment files.
    fn query_with_fallback<T>(&self, ask: impl Fn(&RowSources) -> std::result::Result<T, RowLookupError>) -> Result<T> {
        let view = self.view.read().clone();
        let error = match ask(&view) {
            Ok(answer) => return Ok(answer),
            Err(RowLookupError::Segments(error)) => return Err(error),
            Err(RowLookupError::Store(error)) => error,
        };
        if let Some(store) = &view.store {
            self.discard_unreadable_store(store, &error);
        }
        match ask(&RowSources { store: None, ..view }) {
            Ok(answer) => Ok(answer),
            Err(RowLookupError::Segments(error) | RowLookupError::Store(error)) => Err(error),
        }
    }

    /// Stops using the given state store, which was found to be unreadable. Does nothing if another store has already
    /// replaced it.
    pub(crate) fn discard_unreadable_store(&self, unreadable: &Arc<StateCache>, error: &Error) {
        let mut view = self.view.write();
        if view.store.as_ref().is_some_and(|store| Arc::ptr_eq(store, unreadable)) {
            view.store = None;
            view.lost = true;
            drop(view);
            tracing::warn!(
                shard = self.shard.0,
                %error,
                "cannot read the state store; rows are read from segments until it is rebuilt"
            );
            metrics::counter!("skein_state_stores_lost_total").increment(1);
        }
    }

    fn decode_row(&self, key: &[u8], value: &[u8]) -> Result<(Key, Row)> {
        let decoded = delta::decode_key(self.shard, key)?;
        let row = delta::decode_value(self.shard, &decoded, value)?;
        Ok((decoded, row))
    }
}

impl StateSource for SealedRows {
    fn is_empty(&self) -> bool {
        false
    }

    fn generation(&self) -> u64 {
        self.view.read().set.manifest().last().0
    }

    /// Whether a row with this key may exist. With a state store this is always true, because checking the store would
    /// need a disk read. Otherwise the segments' in-memory filters decide.
    fn may_contain(&self, key: &Key) -> bool {
        let view = self.view.read().clone();
        view.store.is_some() || {
            let key = key.encode();
            view.set.segments().iter().any(|segment| segment.delta_may_hold(&key))
        }
    }

    fn load(&self, key: &Key) -> io::Result<Option<Row>> {
        let bytes = key.encode();
        let value = self.get_raw(&bytes).map_err(io::Error::other)?;
        let row = value.map(|value| self.decode_row(&bytes, &value).map(|(_, row)| row)).transpose();
        row.map_err(io::Error::other)
    }

    fn scan(&self, prefix: &[u8], after: Option<&[u8]>, rows_max: usize) -> io::Result<Scanned> {
        let RawScanned { rows, next_after } = self.scan_raw(prefix, after, rows_max).map_err(io::Error::other)?;
        let rows = rows.iter().map(|(key, value)| self.decode_row(key, value)).collect::<Result<_>>();
        Ok(Scanned { rows: rows.map_err(io::Error::other)?, next_after })
    }
}

/// The error of a failed row lookup, by origin: the state store or the segment files.
enum RowLookupError {
    Store(Error),
    Segments(Error),
}

impl From<logstore::Error> for RowLookupError {
    fn from(error: logstore::Error) -> RowLookupError {
        RowLookupError::Segments(error.into())
    }
}

impl RowSources {
    /// The segments whose state rows have not yet been written to the state store (the on-disk B-tree), newest first.
    fn unapplied_segments(&self) -> impl Iterator<Item = &Arc<Segment>> {
        let mark = SegmentOrdinal(self.store.as_ref().map_or(0, |store| store.mark().ordinal));
        self.set.segments().iter().rev().take_while(move |segment| segment.span().last > mark)
    }

    fn get(&self, key: &[u8]) -> std::result::Result<Option<Bytes>, RowLookupError> {
        for segment in self.unapplied_segments() {
            if let Some(value) = segment.delta_get(key)? {
                return Ok(value);
            }
        }
        match &self.store {
            Some(store) => store.get(key).map_err(RowLookupError::Store),
            None => Ok(None),
        }
    }

    fn scan(
        &self,
        prefix: &[u8],
        after: Option<&[u8]>,
        rows_max: usize,
    ) -> std::result::Result<RawScanned, RowLookupError> {
        let mut merged = ScanMerger { rows: BTreeMap::new(), upto: None };
        let from = after.unwrap_or(prefix).max(prefix);
        for segment in self.unapplied_segments() {
            let rows = segment.delta_rows_at(from)?.map(|row| {
                let row = row?;
                Ok::<_, RowLookupError>((row.key, row.value))
            });
            merged.add_rows(
                rows.filter(|row| !matches!(row, Ok((key, _)) if Some(&key[..]) == after)),
                prefix,
                rows_max,
            )?;
        }
        if let Some(store) = &self.store {
            let read = store.scan(prefix, after, rows_max * AVERAGE_ROW_BYTES).map_err(RowLookupError::Store)?;
            let full =
                read.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() >= rows_max * AVERAGE_ROW_BYTES;
            let last = read.last().map(|(key, _)| key.clone());
            merged.add_rows(read.into_iter().map(|(key, value)| Ok((key, Some(value)))), prefix, usize::MAX)?;
            merged.mark_incomplete_after(last.filter(|_| full));
        }
        Ok(merged.finish())
    }
}

/// Merges the rows scanned from several sources. The sources must be added newest first.
struct ScanMerger {
    rows: BTreeMap<Bytes, Option<Bytes>>,
    /// The key up to which every source of rows has been scanned completely. `None` if all sources were scanned to
    /// their end.
    upto: Option<Bytes>,
}

impl ScanMerger {
    fn add_rows(
        &mut self,
        rows: impl Iterator<Item = std::result::Result<(Bytes, Option<Bytes>), RowLookupError>>,
        prefix: &[u8],
        rows_max: usize,
    ) -> std::result::Result<(), RowLookupError> {
        for (taken, row) in rows.enumerate() {
            let (key, value) = row?;
            let is_over = self.upto.as_ref().is_some_and(|upto| key > *upto);
            if !key.starts_with(prefix) || is_over {
                return Ok(());
            }
            if taken + 1 == rows_max {
                self.mark_incomplete_after(Some(key.clone()));
            }
            if let Entry::Vacant(unseen) = self.rows.entry(key) {
                unseen.insert(value);
            }
            if taken + 1 == rows_max {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Records that one of the merged scans stopped at the key `last` and has more rows. The merged result is then
    /// complete only up to that key.
    fn mark_incomplete_after(&mut self, last: Option<Bytes>) {
        if let Some(last) = last {
            self.upto = Some(self.upto.take().map_or(last.clone(), |upto| upto.min(last)));
        }
    }

    fn finish(self) -> RawScanned {
        let ScanMerger { rows, upto } = self;
        let is_told = |key: &Bytes| upto.as_ref().is_none_or(|upto| key <= upto);
        let rows = rows.into_iter().filter(|(key, _)| is_told(key));
        let rows = rows.filter_map(|(key, value)| Some((key, value?))).collect();
        RawScanned { rows, next_after: upto }
    }
}
