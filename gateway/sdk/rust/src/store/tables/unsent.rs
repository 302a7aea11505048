//! The user's unsent messages: the send queue, its files, and the messages and edits that a restore may have lost.
//! These rows are carried over, with their owner, when all other data is thrown away. So is the list of encrypted
//! conversations, and after damage the device's keys.
//!
//! Invariant: they are never kept without their owner, because the next user would then send them.

use rusqlite::types::Value;
use rusqlite::{Connection as Database, Row, params_from_iter};
use skein_model::Code;

use super::StoreError;
use super::codec::{decode_column, encode_refusal, outgoing_from_wire};
use crate::Refusal;

/// The user's unsent messages, apart from any database.
pub(super) struct UnsentMessages {
    /// The user's id and name, and the readings of the two clocks.
    owner: (i64, String, i64, i64),
    queue: CopiedTable,
    files: CopiedTable,
    unconfirmed: CopiedTable,
    encrypted: CopiedTable,
    keys: CopiedTable,
}

/// The rows of a table that could be read.
#[derive(Default)]
struct CopiedTable {
    name: &'static str,
    columns: Vec<String>,
    rows: Vec<Vec<Value>>,
    /// Why some rows are missing.
    failure: Option<rusqlite::Error>,
}

impl UnsentMessages {
    /// Reads all rows but the keys, or fails.
    pub(super) fn read(database: &Database) -> Result<UnsentMessages, StoreError> {
        let mut unsent = UnsentMessages { keys: CopiedTable::default(), ..UnsentMessages::salvage(database)? };
        let tables = [&mut unsent.queue, &mut unsent.files, &mut unsent.unconfirmed, &mut unsent.encrypted];
        let failure = tables.into_iter().find_map(|table| table.failure.take());
        failure.map_or(Ok(unsent), |failure| Err(failure.into()))
    }

    /// Reads the rows that a damaged store, of any version, still gives. Fails if its owner is unknown.
    pub(super) fn salvage(database: &Database) -> Result<UnsentMessages, StoreError> {
        let sql = "SELECT user, name, server_time, local_time FROM account";
        Ok(UnsentMessages {
            owner: database.query_row(sql, [], |row| row.try_into())?,
            queue: CopiedTable::read(database, "queue"),
            files: CopiedTable::read(database, "files"),
            unconfirmed: CopiedTable::read(database, "unconfirmed"),
            encrypted: CopiedTable::read(database, "encrypted"),
            keys: CopiedTable::read(database, "keys"),
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.rows.is_empty() && self.unconfirmed.rows.is_empty()
    }

    /// Writes the rows into a new store. A message that was acknowledged is sent again with its id, which stores no
    /// duplicate, because its record may never arrive.
    pub(super) fn write(self, database: &Database) -> Result<(), StoreError> {
        database.execute("UPDATE account SET user = ?1, name = ?2, server_time = ?3, local_time = ?4", self.owner)?;
        let tables = [&self.queue, &self.files, &self.unconfirmed, &self.encrypted, &self.keys];
        tables.iter().try_for_each(|table| table.write(database))?;
        // With keys missing, the device could not read its history. A new enrolment recovers all of them.
        if self.keys.failure.is_some() {
            database.execute("DELETE FROM keys WHERE id NOT GLOB 'pin/*'", [])?;
        }
        database.execute("UPDATE queue SET seq_id = NULL", [])?;
        database.execute("DELETE FROM files WHERE queue_id NOT IN (SELECT id FROM queue)", [])?;
        if self.files.failure.is_some() {
            let refusal = Refusal::local(Code::NotUploaded, "the store was damaged, so files may be missing".into());
            database.execute("UPDATE queue SET refusal = ifnull(refusal, ?1)", (encode_refusal(&refusal),))?;
        }
        Ok(())
    }
}

impl CopiedTable {
    /// A scan ends at the first damaged page, so a second one comes from the other end.
    fn read(database: &Database, name: &'static str) -> CopiedTable {
        let mut table = CopiedTable { name, ..CopiedTable::default() };
        if let Err(failure) = table.scan(database, "ASC") {
            table.failure = Some(failure);
            let _ = table.scan(database, "DESC");
        }
        table
    }

    fn scan(&mut self, database: &Database, order: &str) -> rusqlite::Result<()> {
        if !database.table_exists(None::<&str>, self.name)? {
            return Ok(());
        }
        let mut statement = database.prepare(&format!("SELECT * FROM {} ORDER BY id {order}", self.name))?;
        self.columns = statement.column_names().map(String::from).collect();
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            match self.copy_row(row) {
                Ok(values) => self.rows.push(values),
                Err(failure) => self.failure = Some(failure),
            }
        }
        Ok(())
    }

    fn copy_row(&self, row: &Row<'_>) -> rusqlite::Result<Vec<Value>> {
        if let Some(wire) = self.columns.iter().position(|column| column == "wire") {
            decode_column(row, wire, outgoing_from_wire)?;
        }
        (0..self.columns.len()).map(|column| row.get(column)).collect()
    }

    /// Leaves out the rows that both scans have found, and those whose values are damaged.
    fn write(&self, database: &Database) -> Result<(), StoreError> {
        let (columns, values) = (self.columns.join(", "), vec!["?"; self.columns.len()].join(", "));
        let sql = format!("INSERT INTO {} ({columns}) VALUES ({values})", self.name);
        for row in &self.rows {
            match database.execute(&sql, params_from_iter(row)) {
                Err(error) if error.sqlite_error_code() != Some(rusqlite::ErrorCode::ConstraintViolation) => {
                    return Err(error.into());
                }
                _ => {}
            }
        }
        Ok(())
    }
}
