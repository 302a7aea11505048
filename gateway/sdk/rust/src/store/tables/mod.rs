//! The SQLite file: opening it, and running transactions on it. `schema/` defines the tables, and each sibling module
//! has the queries of one of them.
//!
//! Invariants:
//!
//! - Each call of a [`Store`] method is one transaction, and a write is on disk when the call returns.
//! - A record is always stored before the session cursor, or its conversation's highest seq_id, advances past it.
//! - Applying an event twice changes nothing, so several processes of one user can share a file.
//! - Removed text leaves the tables and the search index in one transaction, and the files right after it (`scrub`).
//! - Once the store has been emptied, no client that began before can write to it.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use rusqlite::{Connection as Database, OptionalExtension, Params, Row, TransactionBehavior};
use skein_ids::{ConversationId, SeqId, TimeMs, UserId};

use super::StoreError;
use super::changed::{ChangeWatcher, Changed};
use super::file_directory::FileDirectory;
use crate::{StreamSnapshot, private_file};

mod account;
mod codec;
mod conversation_row;
mod conversations;
mod events;
mod files;
mod members;
mod messages;
mod people;
mod queue;
mod receipts;
mod schema;
mod scrub;
mod search;
mod streams;
mod verify;

pub(super) use files::PendingUpload;
pub use files::{QUEUED_FILE_BYTES_MAX, QueuedFile};
pub use messages::Page;
pub(super) use people::ContactList;
pub use queue::{QUEUED_MESSAGES_MAX, QueueId, QueuedMessage};

/// How long a transaction waits for another process's transaction.
const BUSY_TIMEOUT: Duration = Duration::from_secs(30);

/// One user's local data. Clones share the file.
///
/// The methods block while they read or write the file. Reads never return an expired message.
#[derive(Clone)]
pub struct Store {
    open: Arc<OpenStore>,
    /// Set in a client's handle. It holds the number of times that the store had been emptied at the client's first
    /// transaction.
    fence: Option<Arc<OnceLock<u64>>>,
}

/// The state that a store's clones share.
struct OpenStore {
    database: Mutex<Database>,
    files: FileDirectory,
    streams: OpenStreams,
    watchers: Mutex<Vec<Weak<ChangeWatcher>>>,
    /// SQLite's `data_version` at the last transaction. It changes when another process commits.
    data_version: AtomicI64,
}

/// The latest snapshot of each open stream.
type OpenStreams = Mutex<BTreeMap<(ConversationId, SeqId), StreamSnapshot>>;

/// Access to the local store's SQLite tables within one transaction.
struct Tables<'a> {
    database: &'a Database,
    files: &'a FileDirectory,
    streams: &'a OpenStreams,
    /// The user whose data this store holds. 0 until the client has connected for the first time.
    user: UserId,
    /// The time at which the transaction began, on the server's clock.
    now: TimeMs,
    /// Whether the transaction is that of a client, and the store has been emptied since that client began.
    is_fenced_off: bool,
    changed: RefCell<Changed>,
}

impl Store {
    /// Opens the store in the file `path`. A missing file is created, on Unix with access for its owner only. The file
    /// of an earlier release is migrated, after which that release cannot open it.
    ///
    /// The store also uses the paths that are `path` followed by `-wal`, `-shm` and `-files`.
    pub fn open(path: impl AsRef<Path>) -> Result<Store, StoreError> {
        let path = path.as_ref();
        let open = || {
            create_database_file(path)?;
            Store::initialize(Database::open(path)?, FileDirectory::beside(path)?)
        };
        open().map_err(|reason| StoreError::Open { path: path.into(), reason: reason.to_string() })
    }

    /// Creates a store that lasts only until its last clone is dropped. It keeps queued files in the system's temporary
    /// directory.
    pub fn in_memory() -> Result<Store, StoreError> {
        let store = Store::initialize(Database::open_in_memory()?, FileDirectory::temporary());
        store.map_err(|reason| StoreError::Database(reason.to_string()))
    }

    fn initialize(mut database: Database, files: FileDirectory) -> Result<Store, Box<dyn std::error::Error>> {
        database.busy_timeout(BUSY_TIMEOUT)?;
        // Temporary files would hold users' text outside the store, and Android has no directory for them.
        database.execute_batch("PRAGMA secure_delete = ON; PRAGMA temp_store = MEMORY")?;
        schema::create_or_migrate(&mut database)?;
        database.execute_batch("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL")?;
        let database = Mutex::new(database);
        let open = OpenStore {
            database,
            files,
            streams: Mutex::default(),
            watchers: Mutex::default(),
            data_version: AtomicI64::new(0),
        };
        let store = Store { open: Arc::new(open), fence: None };
        store.remove_expired()?;
        store.delete_unused_files()?;
        Ok(store)
    }

    /// Returns a handle for a client. Its writes fail once the store has been emptied.
    pub(super) fn fenced(&self) -> Store {
        Store { open: self.open.clone(), fence: Some(Arc::default()) }
    }

    /// Returns a watcher that collects the changes of all later transactions.
    pub(super) fn watch(&self) -> Arc<ChangeWatcher> {
        let watcher = Arc::new(ChangeWatcher::default());
        let mut watchers = self.open.watchers.lock();
        watchers.retain(|watcher| watcher.strong_count() > 0);
        watchers.push(Arc::downgrade(&watcher));
        watcher
    }

    /// Runs `queries` against a single consistent snapshot of the local store's tables.
    fn read<T>(&self, queries: impl FnOnce(&mut Tables<'_>) -> Result<T, StoreError>) -> Result<T, StoreError> {
        self.run_transaction(TransactionBehavior::Deferred, queries)
    }

    /// Runs `changes` in one transaction, so that either all of its changes are stored or, if one fails, none.
    fn write<T>(&self, changes: impl FnOnce(&mut Tables<'_>) -> Result<T, StoreError>) -> Result<T, StoreError> {
        let (result, removals) = self.run_transaction(TransactionBehavior::Immediate, |tables| {
            if tables.is_fenced_off {
                return Err(StoreError::SignedOut);
            }
            let result = changes(tables)?;
            Ok((result, tables.unscrubbed_removals()?))
        })?;
        if removals.is_some() {
            // The write has succeeded in any case. A scrub that fails is repeated by the next write, and by a client.
            let _ = self.scrub(Duration::ZERO);
        }
        Ok(result)
    }

    fn run_transaction<T>(
        &self,
        behavior: TransactionBehavior,
        body: impl FnOnce(&mut Tables<'_>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut database = self.open.database.lock();
        let transaction = database.transaction_with_behavior(behavior)?;
        let mut tables = self.begin(&transaction)?;
        let data_version: i64 = transaction.query_row("PRAGMA data_version", [], |row| row.get(0))?;
        let result = body(&mut tables)?;
        let mut changed = tables.changed.into_inner();
        transaction.commit()?;
        changed.everything |= self.open.data_version.swap(data_version, Ordering::Relaxed) != data_version;
        if !changed.is_empty() {
            self.open.watchers.lock().iter().filter_map(Weak::upgrade).for_each(|watcher| watcher.add(&changed));
        }
        Ok(result)
    }

    fn begin<'a>(&'a self, database: &'a Database) -> Result<Tables<'a>, StoreError> {
        let (user, clock) = account::read_user_and_clock(database)?;
        let mut is_fenced_off = false;
        if let Some(fence) = &self.fence {
            let generation: u64 = database.query_row("SELECT generation FROM account", [], |row| row.get(0))?;
            is_fenced_off = *fence.get_or_init(|| generation) != generation;
        }
        let now = clock.server_time(SystemTime::now());
        let OpenStore { files, streams, .. } = &*self.open;
        Ok(Tables { database, files, streams, user, now, is_fenced_off, changed: RefCell::default() })
    }
}

impl Tables<'_> {
    /// The changes that watchers are told of once the transaction has committed.
    fn changed(&self) -> RefMut<'_, Changed> {
        self.changed.borrow_mut()
    }

    fn execute(&self, sql: &str, params: impl Params) -> Result<(), StoreError> {
        self.database.execute(sql, params)?;
        Ok(())
    }

    fn query_first<T>(
        &self,
        sql: &str,
        params: impl Params,
        decode: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Option<T>, StoreError> {
        Ok(self.database.query_row(sql, params, decode).optional()?)
    }

    fn query_all<T>(
        &self,
        sql: &str,
        params: impl Params,
        decode: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Vec<T>, StoreError> {
        let mut statement = self.database.prepare(sql)?;
        let rows = statement.query_map(params, decode)?.collect::<rusqlite::Result<Vec<T>>>()?;
        Ok(rows)
    }
}

/// Creates the database file, accessible only to its owner, unless it exists. SQLite gives its auxiliary files the same
/// permissions.
fn create_database_file(path: &Path) -> std::io::Result<()> {
    match private_file::create_new(path) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}
