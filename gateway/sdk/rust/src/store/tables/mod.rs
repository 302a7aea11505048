//! The SQLite store, and the transactions on it. `schema/` defines the tables, and each sibling module
//! has the queries of one of them.
//!
//! Invariants:
//!
//! - Each call of a [`Store`] method is one transaction, and a write is on disk when the call returns.
//! - A record is always stored before the session cursor, or its conversation's highest seq_id, advances past it.
//! - Applying an event twice changes nothing, so several processes of one user can share a file.
//! - Removed text leaves the tables and the search index in one transaction, and the files right after it (`scrub`).
//! - Once the store has been emptied, no client that began before can write to it.
//! - A transaction that meets damage repairs the store (`file`) before it fails. A read is then repeated.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use rusqlite::{Connection as Database, OptionalExtension, Params, Row, TransactionBehavior};
use skein_ids::{ConversationId, SeqId, TimeMs, UserId};
use tokio::sync::{Notify, watch};

use super::StoreError;
use super::changed::{ChangeWatcher, Changed};
use super::file_directory::FileDirectory;
use crate::StreamSnapshot;

mod account;
mod audit;
mod calls;
mod codec;
mod conversation_row;
mod conversations;
mod encrypted;
mod events;
mod file;
mod files;
mod forks;
mod gaps;
#[cfg(feature = "encryption")]
mod keys;
mod members;
mod messages;
mod nicknames;
mod people;
mod queue;
mod quotes;
mod receipts;
mod schema;
mod scrub;
mod search;
mod streams;
mod threads;
mod unconfirmed;
mod unsent;
mod verify;

pub use account::PresentUser;
pub(super) use files::PendingUpload;
pub use files::{QUEUED_FILE_BYTES_MAX, QueuedFile};
pub(super) use forks::StoredRange;
pub use messages::Page;
pub(super) use people::ContactList;
pub use queue::{QUEUED_MESSAGES_MAX, QueueChange, QueueId, QueuedMessage};
pub(super) use scrub::SessionEnd;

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
    /// The database's file, unless it is in memory.
    path: Option<PathBuf>,
    /// Signals each repair that this process has made.
    repairs: watch::Sender<()>,
    files: FileDirectory,
    streams: OpenStreams,
    /// Signals that a message was stored which waits for its key.
    waiting: Notify,
    watchers: Mutex<Vec<Weak<ChangeWatcher>>>,
    /// SQLite's `data_version` at the last transaction. It changes when another process commits.
    data_version: AtomicI64,
    /// Whether the send queue is a deleted account's, and must not outlast this handle.
    is_account_deleted: AtomicBool,
}

/// The latest snapshot of each open stream.
type OpenStreams = Mutex<BTreeMap<(ConversationId, SeqId), StreamSnapshot>>;

/// Access to the local store's SQLite tables within one transaction.
struct Tables<'a> {
    database: &'a Database,
    files: &'a FileDirectory,
    streams: &'a OpenStreams,
    waiting: &'a Notify,
    /// The user whose data this store holds. 0 until the client has connected for the first time.
    user: UserId,
    /// The time at which the transaction began, on the server's clock.
    now: TimeMs,
    /// In a client's transaction, how often the store has been emptied since that client began. Otherwise 0.
    generations_behind: u64,
    changed: RefCell<Changed>,
}

impl Store {
    /// Opens the store in the file `path`. A missing file is created, on Unix with access for its owner only. The file
    /// of an earlier release is migrated, after which that release cannot open it.
    ///
    /// A damaged store is set aside and started anew, now or when the damage is found. It keeps its send queue.
    ///
    /// The store also uses the paths that are `path` followed by `-wal`, `-shm` and `-files`.
    pub fn open(path: impl AsRef<Path>) -> Result<Store, StoreError> {
        let path = path.as_ref();
        let open = || Store::initialize(file::open(path)?, Some(path.canonicalize()?));
        open().map_err(|reason| StoreError::Open { path: path.into(), reason: reason.to_string() })
    }

    /// Creates a store that lasts only until its last clone is dropped. It keeps queued files in the system's temporary
    /// directory.
    pub fn in_memory() -> Result<Store, StoreError> {
        let store = file::open_in_memory().and_then(|opened| Store::initialize(opened, None));
        store.map_err(|reason| StoreError::Database(reason.to_string()))
    }

    fn initialize(
        (database, files): (Database, FileDirectory),
        path: Option<PathBuf>,
    ) -> Result<Store, Box<dyn std::error::Error>> {
        let database = Mutex::new(database);
        let open = OpenStore {
            database,
            path,
            repairs: watch::Sender::new(()),
            files,
            streams: Mutex::default(),
            waiting: Notify::new(),
            watchers: Mutex::default(),
            data_version: AtomicI64::new(0),
            is_account_deleted: AtomicBool::new(false),
        };
        let store = Store { open: Arc::new(open), fence: None };
        repeat_after_repair(|| {
            store.clear_if_account_deleted()?;
            store.remove_expired()?;
            store.delete_unused_files()
        })?;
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

    /// Returns a receiver that changes when this process has emptied the store because of damage.
    pub(super) fn watch_repairs(&self) -> watch::Receiver<()> {
        self.open.repairs.subscribe()
    }

    /// Runs `queries` against a single consistent snapshot of the local store's tables.
    fn read<T>(&self, queries: impl Fn(&mut Tables<'_>) -> Result<T, StoreError>) -> Result<T, StoreError> {
        repeat_after_repair(|| self.run_transaction(TransactionBehavior::Deferred, &queries))
    }

    /// Runs `changes` in one transaction, so that either all of its changes are stored or, if one fails, none.
    fn write<T>(&self, changes: impl FnOnce(&mut Tables<'_>) -> Result<T, StoreError>) -> Result<T, StoreError> {
        let (result, removals) = self.run_transaction(TransactionBehavior::Immediate, |tables| {
            if tables.generations_behind != 0 {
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
        let mut repair_id = None;
        let result = self.transact(&mut database, behavior, &mut repair_id, body);
        if let (Err(StoreError::Damaged(damage)), Some(path)) = (&result, &self.open.path) {
            self.repair(&mut database, path, repair_id).map_err(|reason| StoreError::Open {
                path: path.clone(),
                reason: format!("{damage}; its repair has failed: {reason}"),
            })?;
        }
        result
    }

    fn repair(
        &self,
        database: &mut Database,
        path: &Path,
        seen: Option<i64>,
    ) -> Result<(), Box<dyn std::error::Error>> {
        if !file::repair(database, path, &self.open.files, seen)? {
            return Err("the file is no longer a store".into());
        }
        self.open.streams.lock().clear();
        self.open.repairs.send_replace(());
        self.report(&Changed { everything: true, ..Changed::default() });
        Ok(())
    }

    /// Sets `repair_id` to that of the snapshot in which `body` runs.
    fn transact<T>(
        &self,
        database: &mut Database,
        behavior: TransactionBehavior,
        repair_id: &mut Option<i64>,
        body: impl FnOnce(&mut Tables<'_>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let transaction = database.transaction_with_behavior(behavior)?;
        let data_version: i64 = transaction.query_row("PRAGMA data_version", [], |row| row.get(0))?;
        *repair_id = account::read_repair_id(&transaction).ok();
        if repair_id.is_none() && file::is_emptied(&transaction) {
            return Err(StoreError::Damaged("another process is repairing it".into()));
        }
        let mut tables = self.begin(&transaction)?;
        let result = body(&mut tables)?;
        let mut changed = tables.changed.into_inner();
        transaction.commit()?;
        changed.everything |= self.open.data_version.swap(data_version, Ordering::Relaxed) != data_version;
        if !changed.is_empty() {
            self.report(&changed);
        }
        Ok(result)
    }

    fn report(&self, changed: &Changed) {
        self.open.watchers.lock().iter().filter_map(Weak::upgrade).for_each(|watcher| watcher.add(changed));
    }

    fn begin<'a>(&'a self, database: &'a Database) -> Result<Tables<'a>, StoreError> {
        let (user, clock) = account::read_user_and_clock(database)?;
        let mut generations_behind = 0;
        if let Some(fence) = &self.fence {
            let generation: u64 = database.query_row("SELECT generation FROM account", [], |row| row.get(0))?;
            generations_behind = generation.wrapping_sub(*fence.get_or_init(|| generation));
        }
        let now = clock.server_time(SystemTime::now());
        let OpenStore { files, streams, waiting, .. } = &*self.open;
        Ok(Tables { database, files, streams, waiting, user, now, generations_behind, changed: RefCell::default() })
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

/// Makes a call once more if it has met damage, which the store has repaired since.
pub(super) fn repeat_after_repair<T>(call: impl Fn() -> Result<T, StoreError>) -> Result<T, StoreError> {
    match call() {
        Err(StoreError::Damaged(_)) => call(),
        result => result,
    }
}

/// Encodes conversations for the SQL condition `instr(?, conversation) = 0`, which leaves them out.
fn encode_skipped(conversations: &[ConversationId]) -> Vec<u8> {
    conversations.iter().flat_map(|conversation| conversation.to_bytes()).collect()
}
