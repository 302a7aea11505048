//! Reads a conversation's key log, and stores its keys.
//!
//! Invariants:
//!
//! - A page's keys, the MLS state after it and the position are stored together.
//! - An entry has a row once the device has tried it, whether or not it opened. It is never tried again, so reading the log
//!   anew after a restore does not move the MLS state back.
//! - No key is ever deleted.

use skein_ids::ConversationId;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use super::requests::id_bytes;
use super::rows::{self, KeyRow, LogRow};
use super::transaction::Transaction;
use super::{Failure, Host, Keyring};
use crate::{Device, Entry, Header, Key, KeyLog};

/// A device answers the newest asks of a conversation, up to this many.
const ASKS_MAX: usize = 128;

/// One page of a key log, while it is being applied.
struct Reader<'a, H> {
    transaction: Transaction<'a, H>,
    conversation: ConversationId,
    device: &'a Device,
    row: LogRow,
    /// The MLS state, once an entry has needed it.
    log: Option<KeyLog>,
}

impl<H: Host> Keyring<H> {
    /// Reads the log to its end. The caller has the conversation's turn.
    pub(super) async fn sync(&self, conversation: ConversationId) -> Result<(), Failure> {
        let device = self.device().await?;
        while without_conflict!(self.read_page(conversation, &device))? {}
        match Device::decode(&self.get(rows::account()).await?.recovery) {
            Ok(recovery) => without_conflict!(self.replay(conversation, &recovery)),
            Err(_) => Ok(()),
        }
    }

    /// Returns the MLS state that belongs to a conversation's row.
    pub(super) async fn load_mls(&self, conversation: ConversationId) -> Result<KeyLog, Failure> {
        Ok(KeyLog::decode(&self.get(rows::mls(conversation)).await?).unwrap_or_else(|_| KeyLog::new(conversation)))
    }

    /// Returns whether there is more to read.
    async fn read_page(&self, conversation: ConversationId, device: &Device) -> Result<bool, Failure> {
        let mut transaction = self.begin();
        let row = transaction.get(rows::log(conversation)).await?;
        // A rollback during the request is then a conflict, because the page may be from before it.
        transaction.get(rows::rollbacks()).await?;
        let page = self.page_after(conversation, row.position).await?;
        let history = transaction.local_history(&page.history).await?;
        let mut reader = Reader { transaction, conversation, device, row, log: None };
        if reader.begin_again_if_needed(&history) {
            return reader.commit().await.map(|()| true);
        }
        let before = reader.row.position;
        for item in page.items {
            if item.number > reader.row.position {
                reader.row.position = item.number;
                self.apply_item(&mut reader, item).await?;
            }
        }
        reader.row.position = reader.row.position.max(page.next_after);
        reader.commit().await.map(|()| page.next_after > before)
    }

    async fn page_after(&self, conversation: ConversationId, after: u64) -> Result<proto::KeyLogPage, Failure> {
        self.call_as_device(Operation::ReadKeyLog, &proto::ReadKeyLog { conversation: id_bytes(conversation), after })
            .await
    }

    async fn apply_item(&self, reader: &mut Reader<'_, H>, item: proto::KeyLogItem) -> Result<(), Failure> {
        let is_own = |device: &[u8]| device == reader.device.id().0;
        if let Some(header) = header_of(&item, reader.conversation) {
            return self.apply_entry(reader, header, &item).await;
        }
        if item.share.as_ref().is_some_and(|share| is_own(&share.enrolled)) {
            return self.take_share(&mut reader.transaction, (reader.conversation, reader.device), &item).await;
        }
        if item.ask.as_ref().is_some_and(|ask| ask.open && !is_own(&ask.enrolled)) {
            let asks = &mut reader.row.asks;
            asks.drain(..(asks.len() + 1).saturating_sub(ASKS_MAX));
            asks.push(proto::KeyLogItem { data: Default::default(), ..item });
            reader.transaction.mark_pending(reader.conversation).await?;
        }
        Ok(())
    }

    async fn apply_entry(
        &self,
        reader: &mut Reader<'_, H>,
        header: Header,
        item: &proto::KeyLogItem,
    ) -> Result<(), Failure> {
        let known = reader.transaction.get(rows::key(header.id())).await?;
        if !known.header.is_empty() {
            reader.row.needs_recovery |= known.key.is_empty();
            return Ok(());
        }
        let log = match &mut reader.log {
            Some(log) => log,
            unloaded => unloaded.insert(self.load_mls(reader.conversation).await?),
        };
        let key = self.open_entry(log, reader.device, header, item).await?;
        match &key {
            Some(key) => reader.transaction.pin_strangers(key).await?,
            None => reader.row.needs_recovery = true,
        }
        let key = key.as_ref().map(Key::encode).unwrap_or_default();
        reader.transaction.put(rows::key(header.id()), &KeyRow { header: header.encode(), key, ..known });
        Ok(())
    }

    /// Fetches an entry's Welcome only if its commit does not do.
    async fn open_entry(
        &self,
        log: &mut KeyLog,
        device: &Device,
        header: Header,
        item: &proto::KeyLogItem,
    ) -> Result<Option<Key>, Failure> {
        let (place, size, mut data) = ((header.conversation, item.number), item.size as usize, item.data.to_vec());
        let commit_bytes = item.entry.as_ref().map_or(0, |entry| entry.commit_bytes as usize).min(size);
        if !log.needs_welcome(&header)
            && self.fetch_data(place, &mut data, commit_bytes).await?
            && let Ok(key) = log.apply(device, &Entry::new(header, data[..commit_bytes].into(), Vec::new()))
        {
            return Ok(Some(key));
        }
        if commit_bytes == size || !self.fetch_data(place, &mut data, size).await? {
            return Ok(None);
        }
        Ok(log.apply(device, &Entry::new(header, data[..commit_bytes].into(), data[commit_bytes..size].into())).ok())
    }

    /// Reads the log as the recovery device, for the keys that the device itself lacks.
    async fn replay(&self, conversation: ConversationId, recovery: &Device) -> Result<(), Failure> {
        let mut transaction = self.begin();
        let row = transaction.get(rows::log(conversation)).await?;
        let (mut log, mut after, mut newest) = (KeyLog::new(conversation), 0, None);
        while row.needs_recovery && after < row.position {
            let page = self.page_after(conversation, after).await?;
            for item in page.items.iter().filter(|item| item.number <= row.position) {
                let Some(header) = header_of(item, conversation) else { continue };
                if let Some(key) = self.open_entry(&mut log, recovery, header, item).await? {
                    without_conflict!(self.store_recovered(&key))?;
                    newest = Some(key);
                }
            }
            after = if page.next_after > after { page.next_after } else { u64::MAX };
        }
        if let Some(key) = newest {
            transaction.pin_strangers(&key).await?;
        }
        transaction.put(rows::log(conversation), &LogRow { needs_recovery: false, ..row });
        transaction.commit().await
    }

    async fn store_recovered(&self, key: &Key) -> Result<(), Failure> {
        let mut transaction = self.begin();
        let known = transaction.get(rows::key(key.id())).await?;
        if known.key.is_empty() && !known.header.is_empty() {
            transaction.put(rows::key(key.id()), &KeyRow { key: key.encode(), ..known });
        }
        transaction.commit().await
    }
}

impl<H: Host> Reader<'_, H> {
    /// Goes back to the log's start after a restore or a new enrolment. Returns whether the position has moved.
    fn begin_again_if_needed(&mut self, history: &[u8]) -> bool {
        let row = &mut self.row;
        if row.device != self.device.id().0 {
            self.log = Some(KeyLog::new(self.conversation));
        } else if row.history == history {
            return false;
        }
        (row.device, row.history, row.sending) = (self.device.id().0.into(), history.into(), Vec::new());
        (row.asks, row.readers_seq) = (Vec::new(), 0);
        std::mem::take(&mut row.position) > 0
    }

    async fn commit(mut self) -> Result<(), Failure> {
        if let Some(log) = &self.log {
            self.row.mls_version += 1;
            self.transaction.put(rows::mls(self.conversation), &log.encode());
        }
        self.transaction.put(rows::log(self.conversation), &self.row);
        self.transaction.commit().await
    }
}

fn header_of(item: &proto::KeyLogItem, conversation: ConversationId) -> Option<Header> {
    Header::decode(&item.entry.as_ref()?.header).ok().filter(|header| header.conversation == conversation)
}
