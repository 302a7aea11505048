//! Creates a store's tables, and migrates those of earlier releases.
//!
//! Invariant: a released script never changes. A new store runs all scripts, and an older one those that it lacks.

use rusqlite::{Connection as Database, TransactionBehavior};

use super::{StoreError, audit, search};

/// Marks a SQLite file as a store: "Skei" in ASCII.
pub(super) const APPLICATION_ID: i32 = 0x536b_6569;
/// The script of each version, from 1.
const SCRIPTS: [&str; 9] = [
    include_str!("v1.sql"),
    include_str!("v2.sql"),
    include_str!("v3.sql"),
    include_str!("v4.sql"),
    include_str!("v5.sql"),
    include_str!("v6.sql"),
    include_str!("v7.sql"),
    include_str!("v8.sql"),
    include_str!("v9.sql"),
];
/// The version that last changed the contents of the search index.
const SEARCH_INDEX_VERSION: usize = 4;
/// The version that added the authors of messages.
const AUTHORS_VERSION: usize = 5;

/// Brings a database to the newest version. Fails, without changing the file, if it holds anything but a store.
/// `fill` runs on a new store, in the transaction that creates it.
pub(super) fn create_or_migrate(
    database: &mut Database,
    fill: impl FnOnce(&Database) -> Result<(), StoreError>,
) -> Result<(), Box<dyn std::error::Error>> {
    let transaction = database.transaction_with_behavior(TransactionBehavior::Immediate)?;
    let read_number = |sql: &str| transaction.query_row(sql, [], |row| row.get::<_, i32>(0));
    let is_empty = read_number("SELECT count(*) FROM sqlite_schema")? == 0;
    let (application, version) = (read_number("PRAGMA application_id")?, read_number("PRAGMA user_version")?);
    let newest = SCRIPTS.len() as i32;
    if is_empty {
        create(&transaction)?;
        fill(&transaction)?;
    } else if application != APPLICATION_ID {
        return Err("the file is another application's database".into());
    } else if !(1..=newest).contains(&version) {
        return Err(format!("the file has version {version}, but this release reads versions 1 to {newest}").into());
    } else if version < newest {
        migrate(&transaction, version as usize)?;
    }
    Ok(transaction.commit()?)
}

/// Creates the tables in a database that has none.
pub(super) fn create(database: &Database) -> Result<(), StoreError> {
    database.pragma_update(None, "application_id", APPLICATION_ID)?;
    migrate(database, 0)
}

fn migrate(database: &Database, version: usize) -> Result<(), StoreError> {
    SCRIPTS[version..].iter().try_for_each(|script| database.execute_batch(script))?;
    if version < SEARCH_INDEX_VERSION {
        search::index_all_messages(database)?;
    }
    if version < AUTHORS_VERSION {
        audit::index_all_authors(database)?;
    }
    Ok(database.pragma_update(None, "user_version", SCRIPTS.len() as i32)?)
}
