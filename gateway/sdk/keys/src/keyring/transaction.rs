//! Reads rows, and changes them all at once unless another keyring has changed one of them.
//!
//! Invariant: a row that does not decode counts as absent. What it held is then fetched, asked for or pinned again.

use std::collections::BTreeMap;

use prost::Message;

use super::rows::{self, Name};
use super::{Failure, Host, Keyring};

pub(super) struct Transaction<'a, H> {
    host: &'a H,
    /// The rows as they were read.
    read: BTreeMap<String, Option<Vec<u8>>>,
    changed: BTreeMap<String, Option<Vec<u8>>>,
}

impl<H: Host> Keyring<H> {
    pub(super) fn begin(&self) -> Transaction<'_, H> {
        Transaction { host: &self.host, read: BTreeMap::new(), changed: BTreeMap::new() }
    }

    /// Reads a row outside any transaction.
    pub(super) async fn get<T: Message + Default>(&self, name: Name<T>) -> Result<T, Failure> {
        self.begin().get(name).await
    }
}

impl<H: Host> Transaction<'_, H> {
    /// Reads these rows with one call, for later use.
    pub async fn load(&mut self, mut names: Vec<String>) -> Result<(), Failure> {
        names.sort_unstable();
        names.dedup();
        names.retain(|name| !self.read.contains_key(name) && !self.changed.contains_key(name));
        if !names.is_empty() {
            let values = self.host.read(names.clone()).await.map_err(Failure::Store)?;
            self.read.extend(names.into_iter().zip(values));
        }
        Ok(())
    }

    pub async fn get<T: Message + Default>(&mut self, name: Name<T>) -> Result<T, Failure> {
        self.load(vec![name.0.clone()]).await?;
        let value = self.changed.get(&name.0).or_else(|| self.read.get(&name.0)).and_then(Option::as_deref);
        Ok(value.and_then(|bytes| T::decode(bytes).ok()).unwrap_or_default())
    }

    /// An empty row is deleted.
    pub fn put<T: Message>(&mut self, name: Name<T>, row: &T) {
        self.changed.insert(name.0, Some(row.encode_to_vec()).filter(|bytes| !bytes.is_empty()));
    }

    /// Writes the rows that differ from what was read.
    pub async fn commit(mut self) -> Result<(), Failure> {
        self.changed.retain(|name, value| self.read.get(name) != Some(value));
        if self.changed.is_empty() {
            return Ok(());
        }
        let changes_state = [rows::account().0, rows::notices().0].iter().any(|name| self.changed.contains_key(name));
        let (expected, changes) = (self.read.into_iter().collect(), self.changed.into_iter().collect());
        if !self.host.write(expected, changes).await.map_err(Failure::Store)? {
            return Err(Failure::Conflict);
        }
        if changes_state {
            self.host.state_changed();
        }
        Ok(())
    }
}
