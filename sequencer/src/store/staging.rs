//! The directory of a child of a split, before the child exists. Everything here blocks on file I/O.
//!
//! | Empty file | Means |
//! |---|---|
//! | `COPIES` | The directory holds copies of a parent's segments, and is no replica |
//! | `<source>.<segment's name>.copied` | That segment is a complete copy of this source |
//! | `PREPARED` | This disk was in use before the parent retired, and has not run the child |
//!
//! Invariants: `COPIES` is durable before the first copy is written, and is removed last. `PREPARED` is removed durably
//! before the child first runs, so a node never creates a child twice.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::Arc;

use logstore::Result;
use logstore::id::ShardId;
use logstore::io::Disk;
use logstore::segment::{BlockCache, Segment, SegmentInfo, file_name, shard_dir};

/// The directory that holds one directory of segments for each shard.
pub(crate) const SEGMENTS_DIR: &str = "segments";
const COPIES: &str = "COPIES";
const PREPARED: &str = "PREPARED";
const RECEIPT_SUFFIX: &str = ".copied";
/// Opening a copy reads only its footer and indexes.
const CACHE_BYTES: u64 = 1 << 20;

/// The directory in which one child's segments are collected.
#[derive(Clone)]
pub struct Staging {
    disk: Arc<dyn Disk>,
    dir: String,
}

impl Staging {
    /// Refers to the directory of `child`, which need not exist.
    pub fn of(disk: &Arc<dyn Disk>, child: ShardId) -> Staging {
        Staging { disk: disk.clone(), dir: shard_dir(child) }
    }

    /// The shards whose directories are marked as holding copies.
    pub fn all_on(disk: &Arc<dyn Disk>) -> Result<Vec<ShardId>> {
        let dirs = in_context("list", SEGMENTS_DIR, disk.list_dirs(SEGMENTS_DIR))?;
        let shards = dirs.iter().filter_map(|name| name.parse().ok()).map(ShardId);
        shards
            .filter_map(|shard| Staging::of(disk, shard).has(COPIES).map(|has| has.then_some(shard)).transpose())
            .collect()
    }

    /// Creates the directory, or finds the complete copies in it by their sources. Removes all other data.
    pub(crate) fn open(&self) -> Result<BTreeMap<String, SegmentInfo>> {
        in_context("create", &self.dir, self.disk.create_dir(&self.dir))?;
        self.create(COPIES)?;
        self.sync()?;
        let cache = Arc::new(BlockCache::new(CACHE_BYTES));
        let open = |receipt: &String| {
            let (source, name) = receipt.strip_suffix(RECEIPT_SUFFIX)?.split_once('.')?;
            Some((source.to_owned(), Segment::open(&self.disk, &self.path(name), &cache).ok()?.info().clone()))
        };
        let copies = self.names()?.iter().filter_map(open).collect();
        self.keep_only(&copies).map(|()| copies)
    }

    /// Records that `copy` is complete. If a crash loses this record, the copy is made again.
    pub(crate) fn record(&self, source: &str, copy: &SegmentInfo) -> Result<()> {
        self.create(&receipt_name(source, copy))
    }

    /// Durably removes all copies but these.
    pub(crate) fn keep_only(&self, copies: &BTreeMap<String, SegmentInfo>) -> Result<()> {
        let names = copies.iter().flat_map(|(source, copy)| [receipt_name(source, copy), name_of(copy)]);
        let kept: BTreeSet<String> = names.chain([COPIES, PREPARED].map(str::to_owned)).collect();
        self.remove_where(|name| !kept.contains(name))
    }

    /// Durably allows this node to create the child. A read barrier must have shown that the parent is not retired.
    pub(crate) fn mark_prepared(&self) -> Result<()> {
        self.create(PREPARED)?;
        self.sync()
    }

    pub(crate) fn is_prepared(&self) -> Result<bool> {
        self.has(PREPARED)
    }

    /// Leaves the directory to the child's replica, whose vote must be durable.
    pub(crate) fn hand_over(&self) -> Result<()> {
        self.remove_where(|name| name == PREPARED || name.ends_with(RECEIPT_SUFFIX))?;
        self.remove_where(|name| name == COPIES)
    }

    /// Durably empties the directory.
    pub(crate) fn discard(&self) -> Result<()> {
        self.remove_where(|name| name != COPIES)?;
        self.remove_where(|_| true)
    }

    fn remove_where(&self, is_removed: impl Fn(&str) -> bool) -> Result<()> {
        let paths: Vec<_> = self.names()?.iter().filter(|name| is_removed(name)).map(|name| self.path(name)).collect();
        paths.iter().try_for_each(|path| in_context("remove", path, self.disk.remove(path)))?;
        if paths.is_empty() { Ok(()) } else { self.sync() }
    }

    fn create(&self, name: &str) -> Result<()> {
        let path = self.path(name);
        match self.disk.create(&path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            created => in_context("create", &path, created.map(drop)),
        }
    }

    fn has(&self, name: &str) -> Result<bool> {
        Ok(self.names()?.iter().any(|found| found == name))
    }

    fn names(&self) -> Result<Vec<String>> {
        in_context("list", &self.dir, self.disk.list(&self.dir))
    }

    fn sync(&self) -> Result<()> {
        in_context("sync", &self.dir, self.disk.sync_dir(&self.dir))
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.dir)
    }
}

fn name_of(copy: &SegmentInfo) -> String {
    file_name(&copy.span, &copy.identity)
}

fn receipt_name(source: &str, copy: &SegmentInfo) -> String {
    format!("{source}.{}{RECEIPT_SUFFIX}", name_of(copy))
}

fn in_context<T>(operation: &'static str, path: &str, done: io::Result<T>) -> Result<T> {
    done.map_err(|source| logstore::Error::Io { operation, path: path.to_owned(), source })
}
