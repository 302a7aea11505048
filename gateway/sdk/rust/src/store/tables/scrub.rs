//! Takes removed data out of the store's files, and empties the store.
//!
//! SQLite overwrites deleted rows with zeros, but only in new pages, which it appends to the write-ahead log. The old
//! pages stay in the database and the log until the log is merged and truncated. Another process's transaction can
//! prevent that for a while.
//!
//! Invariant: the transaction that removes data also counts the removal, so a scrub that was prevented or interrupted
//! is still owed, by every process that has the file.

use std::time::Duration;

use rusqlite::TransactionBehavior;

use super::{BUSY_TIMEOUT, Store, StoreError, Tables, schema};

/// How long [`Store::clear`] waits for other processes' transactions before it leaves the scrub to a later call.
const CLEAR_WAIT_MAX: Duration = Duration::from_secs(5);

impl Store {
    /// Deletes everything, including the send queue and its files. The store can then serve any user. A
    /// [`Client`](crate::store::Client) that is running on it, in any process, stops with [`StoreError::SignedOut`]
    /// instead of writing to it again.
    pub fn clear(&self) -> Result<(), StoreError> {
        if self.run_transaction(TransactionBehavior::Immediate, |tables| tables.clear())? {
            // This only returns the zeroed pages to the file system, so a failure does no harm.
            let _ = self.open.database.lock().execute_batch("VACUUM");
        }
        self.scrub(CLEAR_WAIT_MAX).map(drop)
    }

    /// Takes all removed data out of the files. Returns false if another process prevents that for longer than `wait`.
    pub(in crate::store) fn scrub(&self, wait: Duration) -> Result<bool, StoreError> {
        let Some(removals) = self.read(|tables| tables.unscrubbed_removals())? else { return Ok(true) };
        self.delete_unused_files()?;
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

impl Tables<'_> {
    /// Notes that this transaction overwrites users' text. Triggers do the same for deleted messages and files.
    pub(super) fn count_removal(&self) -> Result<(), StoreError> {
        self.execute("UPDATE account SET removals = removals + 1", [])
    }

    /// Returns the number of all removals, if some of them have not been scrubbed.
    pub(super) fn unscrubbed_removals(&self) -> Result<Option<u64>, StoreError> {
        self.query_first("SELECT removals FROM account WHERE removals > scrubbed", [], |row| row.get(0))
    }

    /// Replaces all tables with empty ones. A client whose data is gone already changes nothing and gets false, because
    /// the user may have signed in again since.
    fn clear(&self) -> Result<bool, StoreError> {
        if self.is_fenced_off {
            return Ok(false);
        }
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
        self.files.remove().map_err(|error| StoreError::of_file(self.files.path(), &error))?;
        self.streams.lock().clear();
        self.changed().everything = true;
        Ok(true)
    }
}
