//! The state store: an on-disk B-tree of the state rows in one shard's segment files, queried by key or prefix. It is
//! updated by applying each segment's changed rows. The code calls those rows a "delta", and applying them "absorbing".
//!
//! Invariants:
//!
//! - The store holds only copies of the state rows in segment files. It is a cache, and can be discarded and rebuilt at
//!   any time.
//! - The store's `Mark` identifies the last segment applied, and is written in the same transaction as that segment's
//!   rows. After a crash, the rows therefore always match the `Mark`.
//! - A corrupt file, page or value produces an error that says so, never a panic or a wrong value.
//!
//! Each shard has one redb file. `backend` implements redb's storage and keeps corrupt bytes away from it. A page with
//! a valid checksum can still be stale, if the disk lost a newer write, and redb may panic on the inconsistent tree.
//! Such a panic is caught here and marks the store as corrupt. Nothing more is read from it, so state that the panic
//! left half changed is never seen.

mod audit;
mod backend;
mod value;

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use logstore::id::{LogIndex, ShardId};
use logstore::io::Disk;
use logstore::segment::SegmentInfo;
use parking_lot::Mutex;
use redb::{Database, ReadOnlyTable, ReadableDatabase, ReadableTable, Table, TableDefinition, WriteTransaction};

use crate::{Error, Result};

use backend::{OpenStoreError, PageFile};

pub use audit::{Audit, audit};

const ROWS_TABLE: TableDefinition<'static, &[u8], &[u8]> = TableDefinition::new("rows");
const APPLIED_POSITION_TABLE: TableDefinition<'static, &[u8], &[u8]> = TableDefinition::new("marks");
const LAST_APPLIED_KEY: &[u8] = b"absorbed";

/// Identifies the last segment whose changed rows were applied to a state store. The default value means that no
/// segment was applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// The segment's sequence number within its shard.
    pub ordinal: u64,
    /// The index of the last log entry whose data is in the segment file.
    pub index: LogIndex,
    /// The hash of the segment's logical content. It is used to detect a state store that was not built from this
    /// shard's segments.
    pub identity: [u8; 32],
}

impl Mark {
    /// Returns the position (`Mark`) that a state store has reached once the changed rows of `segment` have been
    /// applied to it.
    pub fn of(segment: &SegmentInfo) -> Mark {
        Mark { ordinal: segment.span.last.0, index: segment.span.upto, identity: segment.identity.0 }
    }
}

/// A key and its value.
pub type KeyValue = (Bytes, Bytes);

/// The result of opening a shard's state store, the on-disk cache of its state rows.
pub struct Opened {
    /// The store.
    pub cache: StateCache,
    /// The reason why the existing file was discarded, if it was. The store is then empty.
    pub discarded: Option<String>,
}

/// One shard's state store. Reads continue while a segment's changed rows are being applied, and see all of the changes
/// or none.
pub struct StateCache {
    place: StoreLocation,
    /// The underlying database. `None` once the store is closed or discarded.
    database: Option<Database>,
    mark: Mutex<Mark>,
    /// A description of the corruption found in the state store, if any. Once it is set, the store is neither read nor
    /// written.
    damage: OnceLock<String>,
}

/// Hashes rows in key order; see [`StateCache::hash`].
#[derive(Default)]
struct RowHasher(blake3::Hasher);

impl RowHasher {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        for part in [key, value] {
            self.0.update(&(part.len() as u32).to_le_bytes()).update(part);
        }
    }

    fn finish(self) -> [u8; 32] {
        *self.0.finalize().as_bytes()
    }
}

/// The disk and path of a state store, the shard that it belongs to, and its cache size.
struct StoreLocation {
    disk: Arc<dyn Disk>,
    path: String,
    shard: ShardId,
    memory_bytes: usize,
}

impl StateCache {
    /// The subdirectory of the data directory that holds the state stores of all shards.
    pub const DIRECTORY: &'static str = "store";

    /// The path of a shard's state store, the on-disk cache of its state.
    pub fn path(shard: ShardId) -> String {
        format!("{}/{:05}.redb", Self::DIRECTORY, shard.0)
    }

    /// Opens the store at `path`, or creates an empty one. A corrupt store is discarded. `memory_bytes` limits redb's
    /// cache.
    ///
    /// If a newer version wrote the file, opening fails and the file is left unchanged.
    pub fn open(disk: Arc<dyn Disk>, path: &str, shard: ShardId, memory_bytes: usize) -> Result<Opened> {
        let place = StoreLocation { disk, path: path.to_owned(), shard, memory_bytes };
        let found = match place.open() {
            Ok(found) => found,
            Err(Error::StoreDamaged { what, .. }) => {
                let cache = StateCache::new(place.remove()?)?;
                return Ok(Opened { cache, discarded: Some(what) });
            }
            Err(error) => return Err(error),
        };
        let cache = match found {
            Some((database, mark)) => StateCache::from_database(place, database, mark),
            None => StateCache::new(place)?,
        };
        Ok(Opened { cache, discarded: None })
    }

    /// Identifies the last segment whose changed rows were applied to the store.
    pub fn mark(&self) -> Mark {
        *self.mark.lock()
    }

    /// Replaces the store with an empty one. Call this after [`Error::StoreDamaged`]. Also call it if the last segment
    /// that the store applied is ahead of the manifest's checkpoint, or does not belong to this shard.
    pub fn discard(self) -> Result<StateCache> {
        StateCache::new(self.close()?.remove()?)
    }

    /// Closes and reopens the store. After a disk error, redb refuses all work until it is reopened.
    pub fn reopen(self) -> Result<Opened> {
        let StoreLocation { disk, path, shard, memory_bytes } = self.close()?;
        StateCache::open(disk, &path, shard, memory_bytes)
    }

    /// Durably applies a segment's changed rows. Rows must be in ascending key order, with `None` for a deletion.
    /// `mark` is the store's new position in the log, and is written atomically with the rows: after any error,
    /// including one from `rows`, nothing is written.
    pub fn absorb<K, V>(&self, rows: impl IntoIterator<Item = Result<(K, Option<V>)>>, mark: Mark) -> Result<()>
    where
        K: AsRef<[u8]>,
        V: AsRef<[u8]>,
    {
        let last = self.mark();
        if mark.ordinal <= last.ordinal || mark.index <= last.index {
            let what = format!("cannot apply state changes out of order: delta {mark:?} is not after {last:?}");
            return Err(Error::NotNext { path: self.place.path.clone(), what });
        }
        self.run_catching_corruption(|database| {
            let transaction = begin_write(database)?;
            self.write_rows(&mut transaction.open_table(ROWS_TABLE)?, rows)?;
            write_applied_position(&transaction, mark)?;
            Ok(transaction.commit()?)
        })?;
        *self.mark.lock() = mark;
        Ok(())
    }

    /// Updates the store's `Mark`, which identifies the last segment applied to the store. Called after compaction has
    /// merged that segment with older ones; `identity` is that of the merged segment.
    pub fn rename_absorbed(&self, identity: [u8; 32]) -> Result<()> {
        let mark = Mark { identity, ..self.mark() };
        self.run_catching_corruption(|database| {
            let transaction = begin_write(database)?;
            write_applied_position(&transaction, mark)?;
            Ok(transaction.commit()?)
        })?;
        *self.mark.lock() = mark;
        Ok(())
    }

    /// Looks up the value stored under `key`.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.get_all([key])?.pop().flatten())
    }

    /// The values of these keys, read from one consistent snapshot.
    pub fn get_all<'k>(&self, keys: impl IntoIterator<Item = &'k [u8]>) -> Result<Vec<Option<Bytes>>> {
        self.run_catching_corruption(|database| {
            let table = database.begin_read()?.open_table(ROWS_TABLE)?;
            keys.into_iter().map(|key| read_verified_value(&table, key)).collect()
        })
    }

    /// The rows with keys that start with `prefix` and are above `after`, in key order: about `bytes_max` of them, but
    /// at least one. An empty result means that there are no more.
    pub fn scan(&self, prefix: &[u8], after: Option<&[u8]>, bytes_max: usize) -> Result<Vec<KeyValue>> {
        self.run_catching_corruption(|database| {
            let table = database.begin_read()?.open_table(ROWS_TABLE)?;
            let (mut rows, mut bytes) = (Vec::new(), 0);
            for row in table.range(after.unwrap_or(prefix).max(prefix)..)? {
                let (key, value) = row?;
                let key = key.value();
                if Some(key) == after {
                    continue;
                }
                if !key.starts_with(prefix) || (bytes >= bytes_max && !rows.is_empty()) {
                    break;
                }
                let value = value::decode(key, value.value()).ok_or(RedbFailure::Value)?;
                bytes += key.len() + value.len();
                rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            }
            Ok(rows)
        })
    }

    /// The BLAKE3 hash of all rows in order, each as key length (u32), key, value length (u32), value. Stores that hold
    /// the changes of the same segments have the same hash, however they were built.
    pub fn hash(&self) -> Result<[u8; 32]> {
        self.run_catching_corruption(|database| {
            let table = database.begin_read()?.open_table(ROWS_TABLE)?;
            let mut hasher = RowHasher::default();
            for row in table.iter()? {
                let (key, value) = row?;
                hasher.add(key.value(), value::decode(key.value(), value.value()).ok_or(RedbFailure::Value)?);
            }
            Ok(hasher.finish())
        })
    }

    /// Reads every page and value and checks all checksums, including redb's own. This is the only check that finds a
    /// stale page whose latest write the disk has lost. Returns the hash of all rows.
    pub fn verify(&mut self) -> Result<[u8; 32]> {
        let hash = self.hash()?;
        let Some(mut database) = self.database.take() else {
            return Err(self.place.corruption_error("the state store is closed"));
        };
        let sound = catch_panics(|| Ok(database.check_integrity()?));
        self.database = Some(database);
        match sound {
            Ok(true) => Ok(hash),
            Ok(false) => {
                Err(self.record_failure(RedbFailure::Damaged("the store fails the B-tree integrity check".to_owned())))
            }
            Err(failed) => Err(self.record_failure(failed)),
        }
    }

    fn new(place: StoreLocation) -> Result<StateCache> {
        let database = place.create()?;
        Ok(StateCache::from_database(place, database, Mark::default()))
    }

    fn from_database(place: StoreLocation, database: Database, mark: Mark) -> StateCache {
        StateCache { place, database: Some(database), mark: Mutex::new(mark), damage: OnceLock::new() }
    }

    fn write_rows<K, V>(
        &self,
        table: &mut Table<'_, &'static [u8], &'static [u8]>,
        rows: impl IntoIterator<Item = Result<(K, Option<V>)>>,
    ) -> std::result::Result<(), RedbFailure>
    where
        K: AsRef<[u8]>,
        V: AsRef<[u8]>,
    {
        let (mut last, mut bytes) = (None::<Vec<u8>>, Vec::new());
        for row in rows {
            let (key, new) = row?;
            let key = key.as_ref();
            if last.as_deref().is_some_and(|last| last >= key) {
                let what = "the keys of a delta are not in ascending order (a delta is a segment's list of changed \
                     state rows)"
                    .to_owned();
                return Err(Error::NotNext { path: self.place.path.clone(), what }.into());
            }
            match new {
                Some(new) => table.insert(key, value::encode(&mut bytes, key, new.as_ref()))?,
                None => table.remove(key)?,
            };
            let last = last.get_or_insert_default();
            last.clear();
            last.extend_from_slice(key);
        }
        Ok(())
    }

    /// Runs a redb operation, catching panics and remembering any corruption.
    fn run_catching_corruption<T>(
        &self,
        act: impl FnOnce(&Database) -> std::result::Result<T, RedbFailure>,
    ) -> Result<T> {
        if let Some(what) = self.damage.get() {
            return Err(self.place.corruption_error(what));
        }
        let Some(database) = &self.database else {
            return Err(self.place.corruption_error("the state store is closed"));
        };
        catch_panics(|| act(database)).map_err(|failed| self.record_failure(failed))
    }

    fn record_failure(&self, failed: RedbFailure) -> Error {
        let error = self.place.convert_failure(failed);
        if let Error::StoreDamaged { what, .. } = &error {
            self.damage.get_or_init(|| what.clone());
        }
        error
    }

    /// Closes the file. redb records the clean shutdown in it.
    fn close(mut self) -> Result<StoreLocation> {
        drop_database(self.database.take());
        let StoreLocation { disk, path, shard, memory_bytes } = &self.place;
        Ok(StoreLocation { disk: disk.clone(), path: path.clone(), shard: *shard, memory_bytes: *memory_bytes })
    }
}

impl Drop for StateCache {
    fn drop(&mut self) {
        drop_database(self.database.take());
    }
}

impl StoreLocation {
    /// Opens the existing store. `None` if there is no file.
    fn open(&self) -> Result<Option<(Database, Mark)>> {
        let file = match self.disk.open(&self.path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.io_error("open", error)),
        };
        let file = PageFile::open(file, self.shard).map_err(|why| match why {
            OpenStoreError::Damaged(what) => self.corruption_error(&what),
            OpenStoreError::Io(error) => self.io_error("read", error),
            OpenStoreError::Newer { found, known } => {
                logstore::Error::NewerFormat { path: self.path.clone(), found, known }.into()
            }
        })?;
        let opened = catch_panics(|| {
            let database = self.builder().create_with_backend(file)?;
            let mark = read_last_applied_position(&database)?;
            Ok((database, mark))
        });
        opened.map(Some).map_err(|failed| self.convert_failure(failed))
    }

    /// Creates an empty store under a temporary name, and renames it once it is complete.
    fn create(&self) -> Result<Database> {
        let (directory, _) = self.path.rsplit_once('/').unwrap_or((StateCache::DIRECTORY, ""));
        let draft = format!("{}.tmp", self.path);
        self.disk.create_dir(directory).map_err(|error| self.io_error("create", error))?;
        match self.disk.remove(&draft) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(self.io_error("remove", error)),
            _ => {}
        }
        let file = self.disk.create(&draft).map_err(|error| self.io_error("create", error))?;
        let file = PageFile::create(file, self.shard);
        let made = catch_panics(|| {
            let database = self.builder().create_with_backend(file)?;
            let transaction = begin_write(&database)?;
            transaction.open_table(ROWS_TABLE)?;
            write_applied_position(&transaction, Mark::default())?;
            transaction.commit()?;
            Ok(database)
        });
        let database = made.map_err(|failed| self.convert_failure(failed))?;
        self.disk.rename(&draft, &self.path).map_err(|error| self.io_error("rename", error))?;
        self.disk.sync_dir(directory).map_err(|error| self.io_error("sync", error))?;
        Ok(database)
    }

    fn remove(self) -> Result<StoreLocation> {
        match self.disk.remove(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(self.io_error("remove", error)),
            _ => Ok(self),
        }
    }

    fn builder(&self) -> redb::Builder {
        let mut builder = Database::builder();
        builder.set_cache_size(self.memory_bytes);
        builder
    }

    fn convert_failure(&self, failed: RedbFailure) -> Error {
        match failed {
            RedbFailure::Ours(error) => error,
            RedbFailure::Damaged(what) => self.corruption_error(&what),
            RedbFailure::Value => self.corruption_error("a stored value fails its checksum"),
            RedbFailure::Redb(redb::Error::Io(error)) if !is_corruption_error(&error) => {
                self.io_error("read or write", error)
            }
            RedbFailure::Redb(redb::Error::PreviousIo) => {
                self.io_error("use", io::Error::other("an earlier operation failed"))
            }
            RedbFailure::Redb(error) => self.corruption_error(&error.to_string()),
        }
    }

    fn corruption_error(&self, what: &str) -> Error {
        Error::StoreDamaged { path: self.path.clone(), shard: self.shard, what: what.to_owned() }
    }

    fn io_error(&self, operation: &'static str, source: io::Error) -> Error {
        logstore::Error::Io { operation, path: self.path.clone(), source }.into()
    }
}

/// The reason why a redb operation failed.
enum RedbFailure {
    Redb(redb::Error),
    /// The checksum stored with a value does not match the value.
    Value,
    Damaged(String),
    /// An error raised by Skein's own code rather than by the redb database.
    Ours(Error),
}

impl From<Error> for RedbFailure {
    fn from(error: Error) -> RedbFailure {
        RedbFailure::Ours(error)
    }
}

macro_rules! from_redb {
    ($($error:ty),*) => {$(
        impl From<$error> for RedbFailure {
            fn from(error: $error) -> RedbFailure {
                RedbFailure::Redb(error.into())
            }
        }
    )*};
}

from_redb!(redb::DatabaseError, redb::TransactionError, redb::TableError, redb::StorageError, redb::CommitError);

/// Catches a panic and reports it as corruption, so that any state left by the interrupted operation is never used
/// again.
fn catch_panics<T>(act: impl FnOnce() -> std::result::Result<T, RedbFailure>) -> std::result::Result<T, RedbFailure> {
    catch_unwind(AssertUnwindSafe(act))
        .unwrap_or_else(|_| Err(RedbFailure::Damaged("redb panicked while accessing the store".to_owned())))
}

/// Drops the database, catching panics. redb writes when it is dropped, and may find corruption then.
fn drop_database(database: Option<Database>) {
    // Ignore a failure to close the state store: any corruption is detected again when the store is next opened.
    let _ = catch_panics(|| {
        drop(database);
        Ok(())
    });
}

/// Begins a write transaction with redb's quick-repair option. Both commit phases are synced, so the remains of an
/// unfinished commit are never read after a crash. The list of free pages is written too, so reopening need not walk
/// the whole tree.
fn begin_write(database: &Database) -> std::result::Result<WriteTransaction, RedbFailure> {
    let mut transaction = database.begin_write()?;
    transaction.set_quick_repair(true);
    Ok(transaction)
}

fn write_applied_position(transaction: &WriteTransaction, mark: Mark) -> std::result::Result<(), RedbFailure> {
    let plain = [&mark.ordinal.to_le_bytes()[..], &mark.index.0.to_le_bytes(), &mark.identity].concat();
    transaction
        .open_table(APPLIED_POSITION_TABLE)?
        .insert(LAST_APPLIED_KEY, value::encode(&mut Vec::new(), LAST_APPLIED_KEY, &plain))?;
    Ok(())
}

fn read_last_applied_position(database: &Database) -> std::result::Result<Mark, RedbFailure> {
    let transaction = database.begin_read()?;
    transaction.open_table(ROWS_TABLE)?;
    let plain = read_verified_value(&transaction.open_table(APPLIED_POSITION_TABLE)?, LAST_APPLIED_KEY)?;
    let plain = plain.as_deref().and_then(|plain| <&[u8; 48]>::try_from(plain).ok()).ok_or(RedbFailure::Value)?;
    let (ordinal, rest) = plain.split_first_chunk().ok_or(RedbFailure::Value)?;
    let (index, identity) = rest.split_first_chunk().ok_or(RedbFailure::Value)?;
    let identity = identity.try_into().map_err(|_| RedbFailure::Value)?;
    Ok(Mark { ordinal: u64::from_le_bytes(*ordinal), index: LogIndex(u64::from_le_bytes(*index)), identity })
}

fn read_verified_value(
    table: &ReadOnlyTable<&'static [u8], &'static [u8]>,
    key: &[u8],
) -> std::result::Result<Option<Bytes>, RedbFailure> {
    let Some(found) = table.get(key)? else { return Ok(None) };
    let value = value::decode(key, found.value()).ok_or(RedbFailure::Value)?;
    Ok(Some(Bytes::copy_from_slice(value)))
}

/// Whether this I/O error is the storage backend's way of reporting corruption.
fn is_corruption_error(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
}
