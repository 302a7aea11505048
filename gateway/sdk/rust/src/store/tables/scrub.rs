//! Takes removed data out of the store's files, and empties the store.
//!
//! SQLite overwrites deleted rows with zeros, but only in new pages, which it appends to the write-ahead log. The old
//! pages stay in the database and the log until the log is merged and truncated. Another process's transaction can
//! prevent that for a while.
//!
//! Invariant: the transaction that removes data also counts the removal, so a scrub that was prevented or interrupted
//! is still owed, by every process that has the file.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rusqlite::TransactionBehavior;

use super::unsent::UnsentMessages;
use super::{BUSY_TIMEOUT, OpenStore, Store, StoreError, Tables, repeat_after_repair, schema};

/// How long [`Store::clear`] waits for other processes' transactions before it leaves the scrub to a later call.
const CLEAR_WAIT_MAX: Duration = Duration::from_secs(5);

/// Why a store has nothing left but unsent messages. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum SessionEnd {
    /// The server has ended the session. The messages wait for the user's next sign-in.
    SignedOut = 1,
    /// Nobody can send the messages any more. They can be read until the store is closed or opened again.
    AccountDeleted = 2,
}

impl Store {
    /// Deletes everything, including the send queue and its files. The store can then serve any user. A
    /// [`Client`](crate::store::Client) that is running on it, in any process, stops with [`StoreError::SignedOut`]
    /// instead of writing to it again.
    pub fn clear(&self) -> Result<(), StoreError> {
        self.clear_with(|tables| tables.clear())
    }

    /// Like [`Store::clear`], but keeps the user's writing that the server may not have. `history` is the server's
    /// present history id, or empty.
    pub(in crate::store) fn clear_received(&self, end: SessionEnd, history: &[u8]) -> Result<(), StoreError> {
        self.open.is_account_deleted.store(end == SessionEnd::AccountDeleted, Ordering::Relaxed);
        self.clear_with(|tables| tables.clear_received(end, history))
    }

    pub(super) fn clear_if_account_deleted(&self) -> Result<(), StoreError> {
        let end = self.read(|tables| tables.session_end())?;
        if end == SessionEnd::AccountDeleted as u32 { self.clear() } else { Ok(()) }
    }

    fn clear_with(&self, clear: impl Fn(&mut Tables<'_>) -> Result<bool, StoreError>) -> Result<(), StoreError> {
        if repeat_after_repair(|| self.run_transaction(TransactionBehavior::Immediate, &clear))? {
            // This only returns the zeroed pages to the file system, so a failure does no harm.
            let _ = self.open.database.lock().execute_batch("VACUUM");
        }
        self.scrub(CLEAR_WAIT_MAX).map(drop)
    }

    /// Takes all removed data out of the files. Returns false if another process prevents that for longer than `wait`.
    pub(in crate::store) fn scrub(&self, wait: Duration) -> Result<bool, StoreError> {
        let Some(removals) = self.read(|tables| tables.unscrubbed_removals())? else { return Ok(true) };
        self.delete_unused_files()?;
        // The copy of a damaged store may have the removed text too.
        self.open.files.remove_damaged_copy().map_err(|error| StoreError::of_file(self.open.files.path(), &error))?;
        if !self.truncate_log(wait)? {
            return Ok(false);
        }
        let sql = "UPDATE account SET scrubbed = max(scrubbed, ?1)";
        self.run_transaction(TransactionBehavior::Immediate, |tables| tables.execute(sql, (removals,)))?;
        Ok(true)
    }

    fn truncate_log(&self, wait: Duration) -> Result<bool, StoreError> {
        let database = self.open.database.lock();
        database.busy_timeout(wait)?;
        let is_blocked = database.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get::<_, bool>(0));
        database.busy_timeout(BUSY_TIMEOUT)?;
        Ok(!is_blocked?)
    }
}

impl Drop for OpenStore {
    fn drop(&mut self) {
        if let Some(path) = self.path.as_ref().filter(|path| *self.is_account_deleted.get_mut() && path.exists()) {
            // Opening deletes the queue. If that fails now, the next attempt does it.
            let _ = Store::open(path);
        }
    }
}

impl Tables<'_> {
    /// Notes that this transaction overwrites users' text. Triggers do the same for deleted messages and files.
    pub(super) fn count_removal(&self) -> Result<(), StoreError> {
        self.execute("UPDATE account SET removals = removals + 1", [])
    }

    /// Returns the number of all removals, if some of them have not been scrubbed.
    pub(super) fn unscrubbed_removals(&self) -> Result<Option<u64>, StoreError> {
        self.query_first("SELECT removals FROM account WHERE removals > scrubbed", [], |row| row.get(0))
    }

    /// The number of a [`SessionEnd`], or 0 if the store has been used since, or has kept nothing.
    pub(super) fn session_end(&self) -> Result<u32, StoreError> {
        Ok(self.database.query_row("SELECT session_end FROM account", [], |row| row.get(0))?)
    }

    /// Deletes everything. A client whose data is gone already changes nothing and gets false, because the user may
    /// have signed in again since. But it may delete the unsent messages that its own session has left.
    fn clear(&self) -> Result<bool, StoreError> {
        if self.generations_behind > u64::from(self.session_end()? != 0) {
            return Ok(false);
        }
        self.recreate_tables()?;
        self.files.remove().map_err(|error| StoreError::of_file(self.files.path(), &error))?;
        Ok(true)
    }

    fn clear_received(&self, end: SessionEnd, history: &[u8]) -> Result<bool, StoreError> {
        if self.generations_behind != 0 {
            return Ok(false);
        }
        if end == SessionEnd::SignedOut && self.is_restored(history)? {
            self.keep_own_messages(&BTreeMap::new(), history)?;
        }
        let unsent = UnsentMessages::read(self.database)?;
        if unsent.is_empty() {
            return self.clear();
        }
        self.recreate_tables()?;
        unsent.write(self.database)?;
        self.execute("UPDATE account SET session_end = ?1", (end as u32,))?;
        Ok(true)
    }

    /// Replaces all tables with empty ones, and fences off the running clients.
    fn recreate_tables(&self) -> Result<(), StoreError> {
        let sql = "SELECT generation, removals FROM account";
        let counters: (u64, u64) = self.database.query_row(sql, [], |row| Ok((row.get(0)?, row.get(1)?)))?;
        // The tables of the search index go with it.
        let sql = "SELECT name FROM sqlite_schema \
                   WHERE type = 'table' AND name NOT GLOB 'sqlite_*' AND name NOT GLOB 'search_*'";
        for table in self.query_all(sql, [], |row| row.get::<_, String>(0))? {
            self.database.execute_batch(&format!("DROP TABLE \"{}\"", table.replace('"', "\"\"")))?;
        }
        schema::create(self.database)?;
        self.execute("UPDATE account SET generation = ?1 + 1, removals = ?2 + 1", counters)?;
        self.streams.lock().clear();
        self.changed().everything = true;
        Ok(())
    }
}
