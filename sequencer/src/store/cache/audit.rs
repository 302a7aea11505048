//! Offline check that a shard's state store (its on-disk B-tree of state rows) matches the shard's segment files.
//!
//! Invariants: the audit modifies no file, because the writes caused by opening and checking the store stay in memory.
//! A store that the node would ignore at startup is not compared, since nothing is ever read from it.

use std::sync::Arc;

use logstore::id::SegmentOrdinal;
use logstore::io::{self, Disk};
use logstore::{Manifest, SegmentSet};

use super::{Mark, Opened, RowHasher, StateCache};
use crate::{Error, Result};

/// The result of checking a shard's state store against its segment files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audit {
    /// The shard has no state store.
    Absent,
    /// The store claims to be current up to a log position at which no segment in the manifest ends. At startup, the
    /// node ignores such a store and rebuilds it.
    NotBelieved,
    /// The state store is intact. It also matches the segments that it was built from, unless they could not be read
    /// for comparison.
    Sound {
        /// Identifies the last segment whose changed rows were applied to the store.
        mark: Mark,
        /// The hash of the store's rows; see [`StateCache::hash`].
        hash: [u8; 32],
    },
}

/// Checks a shard's state store by reading all of it. If `set` is given, also compares the store with the state rows in
/// those segments. `memory_bytes` limits the store's cache. Returns [`Error::StoreDamaged`] if the store is corrupt or
/// does not match the segments.
pub fn audit(
    disk: &Arc<dyn Disk>,
    manifest: &Manifest,
    set: Option<&SegmentSet>,
    memory_bytes: usize,
) -> Result<Audit> {
    let (shard, path) = (manifest.shard(), StateCache::path(manifest.shard()));
    if !file_exists(disk, &path)? {
        return Ok(Audit::Absent);
    }
    let damaged = |what: String| Error::StoreDamaged { path: path.clone(), shard, what };
    let Opened { cache: mut store, discarded } =
        StateCache::open(io::scratch(disk.clone()), &path, shard, memory_bytes)?;
    if let Some(what) = discarded {
        return Err(damaged(what));
    }
    let (mark, hash) = (store.mark(), store.verify()?);
    if !manifest.segments().iter().any(|segment| Mark::of(segment) == mark) {
        return Ok(Audit::NotBelieved);
    }
    match set {
        Some(set) if expected_store_hash_at(set, mark)? != hash => {
            let upto = mark.index;
            Err(damaged(format!(
                "the store's checksums are valid, but its content differs from the segments' state up to \
                     entry {upto}"
            )))
        }
        _ => Ok(Audit::Sound { mark, hash }),
    }
}

fn file_exists(disk: &Arc<dyn Disk>, path: &str) -> Result<bool> {
    let directory = StateCache::DIRECTORY;
    let names = disk
        .list(directory)
        .map_err(|source| Error::from(logstore::Error::Io { operation: "list", path: directory.to_owned(), source }))?;
    Ok(names.iter().any(|name| path.strip_prefix(directory).and_then(|rest| rest.strip_prefix('/')) == Some(name)))
}

/// Computes the hash that the state store would have if it were built from these segments, up to the position `mark`.
fn expected_store_hash_at(set: &SegmentSet, mark: Mark) -> Result<[u8; 32]> {
    let mut hasher = RowHasher::default();
    for row in set.rows_as_of(SegmentOrdinal(mark.ordinal))? {
        let row = row?;
        if let Some(value) = &row.value {
            hasher.add(&row.key, value);
        }
    }
    Ok(hasher.finish())
}
