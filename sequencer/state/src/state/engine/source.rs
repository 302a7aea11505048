//! The interface for loading state rows from disk before they are needed.

use std::io;

use bytes::Bytes;

use crate::row::Key;
use crate::state::engine::row::Row;

/// A source of the rows that are not in memory.
///
/// Results are at least as new as the state that this replica had written to segments when the call began. All methods
/// except [`StateSource::is_empty`] and [`StateSource::may_contain`] may block, so they are not called on async worker
/// threads. All methods may be called from several threads at once.
pub trait StateSource: Send + Sync + 'static {
    /// Whether the source has no rows and will never have any. If so, lookups can be skipped.
    fn is_empty(&self) -> bool;

    /// The number of the newest generation whose rows this source is guaranteed to return from now on. A generation is
    /// the run of log entries that becomes one segment. 0 if no segment has been written.
    fn generation(&self) -> u64;

    /// Whether this source of on-disk state rows may have a row for `key`. Returns `false` only if it certainly has
    /// none.
    fn may_contain(&self, key: &Key) -> bool;

    /// The row of a key; `None` if there is none.
    fn load(&self, key: &Key) -> io::Result<Option<Row>>;

    /// Returns up to about `rows_max` rows in ascending key order. Only rows whose encoded keys start with `prefix` and
    /// are greater than the key `after` are included.
    fn scan(&self, prefix: &[u8], after: Option<&[u8]>, rows_max: usize) -> io::Result<Scanned>;
}

/// A page of scanned rows.
#[derive(Clone, Debug, Default)]
pub struct Scanned {
    /// The rows, in ascending key order.
    pub rows: Vec<(Key, Row)>,
    /// The cursor for the next page. `None` if there are no more rows.
    pub next_after: Option<Bytes>,
}

/// An empty source of stored state rows, for a shard that has no segment files.
#[derive(Clone, Copy, Debug, Default)]
pub struct NothingSealed;

impl StateSource for NothingSealed {
    fn is_empty(&self) -> bool {
        true
    }

    fn generation(&self) -> u64 {
        0
    }

    fn may_contain(&self, _key: &Key) -> bool {
        false
    }

    fn load(&self, _key: &Key) -> io::Result<Option<Row>> {
        Ok(None)
    }

    fn scan(&self, _prefix: &[u8], _after: Option<&[u8]>, _rows_max: usize) -> io::Result<Scanned> {
        Ok(Scanned::default())
    }
}
