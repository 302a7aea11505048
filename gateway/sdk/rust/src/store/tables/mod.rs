//! The SQLite file: opening it, and running transactions on it. `schema.sql` defines the tables, and each sibling
//! module has the queries of one of them.
//!
//! Invariants:
//!
//! - Each call of a [`Store`] method is one transaction, and a write is on disk when the call returns.
//! - A record is always stored before the session cursor, or its conversation's highest seq_id, advances past it.
//! - Applying an event twice changes nothing, so several processes of one user can share a file.
//! - The text of a recalled, edited or expired message leaves the search index in the transaction that removes it.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use rusqlite::{Connection as Database, OptionalExtension, Params, Row, TransactionBehavior};
use skein_ids::{TimeMs, UserId};

use super::StoreError;

mod account;
mod codec;
mod conversation_row;
mod conversations;
mod events;
mod messages;
mod people;
mod queue;
mod receipts;
mod search;

pub use messages::Page;
pub use queue::{QUEUED_MESSAGES_MAX, QueueId, QueuedMessage};

/// Marks a SQLite file as a store: "Skei" in ASCII.
const APPLICATION_ID: i32 = 0x536b_6569;
/// The version of `schema.sql`. A release that changes the tables must migrate the files of earlier versions.
const SCHEMA_VERSION: i32 = 1;
/// How long a transaction waits for another process's transaction.
const BUSY_TIMEOUT: Duration = Duration::from_secs(30);

/// One user's local data. Clones share the file.
///
/// The methods block while they read or write the file. Reads never return an expired message.
#[derive(Clone)]
pub struct Store {
    database: Arc<Mutex<Database>>,
}

/// Access to the local store's SQLite tables within one transaction.
struct Tables<'a> {
    database: &'a Database,
    /// The user whose data this store holds. 0 until the client has connected for the first time.
    user: UserId,
    /// The time at which the transaction began, on the server's clock.
    now: TimeMs,
}

impl Store {
    /// Opens the store in the file `path`. A missing file is created, on Unix with access for its owner only.
    pub fn open(path: impl AsRef<Path>) -> Result<Store, StoreError> {
        let path = path.as_ref();
        let open = || {
            create_private_file(path)?;
            Store::initialize(Database::open(path)?)
        };
        open().map_err(|reason| StoreError::Open { path: path.into(), reason: reason.to_string() })
    }

    /// Creates a store that lasts only until its last clone is dropped.
    pub fn in_memory() -> Result<Store, StoreError> {
        Store::initialize(Database::open_in_memory()?).map_err(|reason| StoreError::Database(reason.to_string()))
    }

    fn initialize(mut database: Database) -> Result<Store, Box<dyn std::error::Error>> {
        database.busy_timeout(BUSY_TIMEOUT)?;
        create_or_check_schema(&mut database)?;
        database.execute_batch("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA secure_delete = ON")?;
        let store = Store { database: Arc::new(Mutex::new(database)) };
        store.remove_expired()?;
        Ok(store)
    }

    /// Runs `queries` against a single consistent snapshot of the local store's tables.
    fn read<T>(&self, queries: impl FnOnce(&mut Tables<'_>) -> Result<T, StoreError>) -> Result<T, StoreError> {
        self.run_transaction(TransactionBehavior::Deferred, queries)
    }

    /// Runs `changes` in one transaction, so that either all of its changes are stored or, if one fails, none.
    fn write<T>(&self, changes: impl FnOnce(&mut Tables<'_>) -> Result<T, StoreError>) -> Result<T, StoreError> {
        self.run_transaction(TransactionBehavior::Immediate, changes)
    }

    fn run_transaction<T>(
        &self,
        behavior: TransactionBehavior,
        body: impl FnOnce(&mut Tables<'_>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut database = self.database.lock();
        let transaction = database.transaction_with_behavior(behavior)?;
        let (user, clock) = account::read_user_and_clock(&transaction)?;
        let result = body(&mut Tables { database: &transaction, user, now: clock.server_time(SystemTime::now()) })?;
        transaction.commit()?;
        Ok(result)
    }
}

impl Tables<'_> {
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
fn create_private_file(path: &Path) -> std::io::Result<()> {
    let mut options = std::fs::OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    match options.open(path) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Creates the tables in an empty database. Fails, without changing the file, if it holds anything but a store.
fn create_or_check_schema(database: &mut Database) -> Result<(), Box<dyn std::error::Error>> {
    let transaction = database.transaction_with_behavior(TransactionBehavior::Immediate)?;
    let read_number = |sql: &str| transaction.query_row(sql, [], |row| row.get::<_, i32>(0));
    let is_empty = read_number("SELECT count(*) FROM sqlite_schema")? == 0;
    let (application, version) = (read_number("PRAGMA application_id")?, read_number("PRAGMA user_version")?);
    if is_empty {
        transaction.execute_batch(include_str!("schema.sql"))?;
        transaction.pragma_update(None, "application_id", APPLICATION_ID)?;
        transaction.pragma_update(None, "user_version", SCHEMA_VERSION)?;
    } else if application != APPLICATION_ID {
        return Err("the file is another application's database".into());
    } else if version != SCHEMA_VERSION {
        return Err(format!("the file has version {version}, but this release reads version {SCHEMA_VERSION}").into());
    }
    Ok(transaction.commit()?)
}
