//! The table `keys`, which holds the rows of the device's keyring, and the messages that wait for one of its keys.

use bytes::Bytes;
use skein_ids::SeqId;
use skein_keys::keyring::Row;

use super::codec::decode_record;
use super::{Store, StoreError, Tables};
use crate::Record;

/// A stored message that has not opened.
pub(in crate::store) struct WaitingMessage {
    pub id: i64,
    pub record: Record,
    pub thread: SeqId,
}

impl Store {
    pub(in crate::store) fn read_keys(&self, names: &[String]) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        self.read(|tables| names.iter().map(|name| tables.find_key_row(name)).collect())
    }

    /// Returns `false`, and changes nothing, unless the rows `expected` have those values.
    pub(in crate::store) fn write_keys(&self, expected: &[Row], changes: &[Row]) -> Result<bool, StoreError> {
        self.write(|tables| {
            for (name, value) in expected {
                if tables.find_key_row(name)? != *value {
                    return Ok(false);
                }
            }
            changes.iter().try_for_each(|(name, value)| tables.save_key_row(name, value.as_deref()))?;
            Ok(true)
        })
    }

    /// The id of the server's history, to which the stored messages belong.
    pub(in crate::store) fn history(&self) -> Result<Vec<u8>, StoreError> {
        self.read(|tables| Ok(tables.database.query_row("SELECT history FROM account", [], |row| row.get(0))?))
    }

    /// Returns once a message has been stored that waits for its key. The key may have arrived since it failed to open.
    pub(in crate::store) async fn next_waiting_message(&self) {
        self.open.waiting.notified().await;
    }

    /// Lists the messages that wait for their keys, from the one after `after`.
    pub(in crate::store) fn waiting_messages(&self, after: i64, limit: u32) -> Result<Vec<WaitingMessage>, StoreError> {
        let sql = "SELECT wire, id, ifnull(thread, 0) FROM messages WHERE is_waiting AND id > ?1 ORDER BY id LIMIT ?2";
        let decode = |row: &rusqlite::Row<'_>| {
            Ok(WaitingMessage { record: decode_record(row)?, id: row.get(1)?, thread: SeqId(row.get(2)?) })
        };
        self.read(|tables| tables.query_all(sql, (after, limit), decode))
    }

    /// Gives each message that still has its envelope the kind, content and extras of its opened form. Returns those messages.
    pub(in crate::store) fn save_opened(&self, opened: &[(Bytes, Record)]) -> Result<Vec<Record>, StoreError> {
        self.write(|tables| {
            let mut saved = Vec::new();
            for (envelope, Record { conversation, seq_id, kind, content, extras, .. }) in opened {
                let found = tables.find_message(*conversation, *seq_id)?;
                let Some(stored) = found.filter(|stored| stored.content == envelope) else { continue };
                let mut message = Record { kind: *kind, content: content.clone(), extras: extras.clone(), ..stored };
                tables.correct_quote(&mut message)?;
                tables.save_message(&message)?;
                saved.push(message);
            }
            Ok(saved)
        })
    }
}

impl Tables<'_> {
    fn find_key_row(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        self.query_first("SELECT value FROM keys WHERE id = ?1", (name,), |row| row.get(0))
    }

    fn save_key_row(&self, name: &str, value: Option<&[u8]>) -> Result<(), StoreError> {
        // These rows drop the recovery device's seed, and the names of files.
        if name == "account" || name.starts_with("file/") {
            self.count_removal()?;
        }
        match value {
            Some(value) => self.execute("INSERT OR REPLACE INTO keys VALUES (?1, ?2)", (name, value)),
            None => self.execute("DELETE FROM keys WHERE id = ?1", (name,)),
        }
    }
}
