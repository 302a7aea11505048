//! Keeps track of the encrypted conversations, and passes their records and messages through the keyring.
//!
//! Invariant: once the client knows a conversation as encrypted, it sends no plaintext there. That holds in a build without
//! the feature `encryption` too, which can only refuse.

use std::collections::BTreeMap;

use bytes::Bytes;
use skein_ids::{ClientMsgId, ConversationId, RecordKind, SeqId};
use skein_model::{Extras, ReportReason};

use super::{Client, SharedClientState, Store, StoreError};
use crate::{Connection, Event, HistoryQuery, Record, ThreadRoots, ThreadedPage};

/// The source of records.
#[derive(Clone, Copy)]
pub(super) enum Source {
    Session,
    History,
}

impl Client {
    /// Edits one of the user's messages, and returns the edit record. Unlike [`Connection::edit`], it works in an encrypted
    /// conversation too. Needs a connection.
    pub async fn edit(
        &self,
        message: (ConversationId, SeqId),
        content: Bytes,
        extras: Extras,
    ) -> Result<SeqId, StoreError> {
        let request = self.shared.with_store(Store::clock).await?.id();
        self.shared.edit(&self.connection()?, message, (request, content, extras), false).await
    }

    /// Like [`Client::edit`], but an empty `extra` removes the message's.
    pub async fn edit_replacing_extra(
        &self,
        message: (ConversationId, SeqId),
        content: Bytes,
        extras: Extras,
    ) -> Result<SeqId, StoreError> {
        let request = self.shared.with_store(Store::clock).await?.id();
        self.shared.edit(&self.connection()?, message, (request, content, extras), true).await
    }

    /// Like [`Connection::report_message`]. For an encrypted message, it shows the moderators the plaintext and the sender's
    /// signature. Needs a connection.
    pub async fn report_message(
        &self,
        message: (ConversationId, SeqId),
        reason: ReportReason,
        text: &str,
    ) -> Result<bool, StoreError> {
        let signed =
            if self.shared.is_encrypted(message.0) { self.shared.signed_message(message).await? } else { Vec::new() };
        Ok(self.connection()?.report_signed_message(message, reason, text, signed).await?)
    }
}

impl SharedClientState {
    pub(super) fn is_encrypted(&self, conversation: ConversationId) -> bool {
        self.encrypted.lock().contains_key(&conversation)
    }

    /// Remembers for good that these conversations are encrypted from these records.
    pub(super) async fn mark_encrypted(&self, mut marks: BTreeMap<ConversationId, SeqId>) -> Result<(), StoreError> {
        marks.retain(|conversation, from| self.encrypted.lock().get(conversation).is_none_or(|known| *from < *known));
        if marks.is_empty() {
            return Ok(());
        }
        let marks = self.with_store(move |store| store.mark_encrypted(&marks).map(|()| marks)).await?;
        let link = self.link.borrow().clone();
        let listed = link.map(|link| link.connection.exchange_encrypted(&marks)).unwrap_or_default();
        self.encrypted.lock().extend(marks);
        Box::pin(self.mark_encrypted(listed)).await
    }

    /// Stores what the server's rows have said about encryption.
    pub(super) async fn take_encrypted_rows(&self, connection: &Connection) -> Result<(), StoreError> {
        self.mark_encrypted(connection.exchange_encrypted(&BTreeMap::new())).await
    }

    pub(super) async fn edit(
        &self,
        connection: &Connection,
        message: (ConversationId, SeqId),
        (request, content, extras): (ClientMsgId, Bytes, Extras),
        replaces_extra: bool,
    ) -> Result<SeqId, StoreError> {
        match () {
            () if self.is_encrypted(message.0) => {
                self.edit_encrypted(connection, message, (request, content, extras), replaces_extra).await
            }
            () if replaces_extra => Ok(connection.edit_replacing_extra(message, request, content, extras).await?),
            () => Ok(connection.edit(message, request, content, extras).await?),
        }
    }

    /// Reads a page of history, and opens its records.
    pub(super) async fn read_history(
        &self,
        connection: &Connection,
        query: HistoryQuery,
    ) -> Result<ThreadedPage, StoreError> {
        let mut page = connection.history_with_threads(query).await?;
        self.open_records(page.records.iter_mut().collect(), &page.roots, Source::History).await?;
        Ok(page)
    }

    /// Opens the records among a session's events.
    pub(super) async fn open_events(
        &self,
        mut events: Vec<Event>,
        roots: &ThreadRoots,
    ) -> Result<Vec<Event>, StoreError> {
        let records =
            events.iter_mut().filter_map(|event| if let Event::Record(record) = event { Some(record) } else { None });
        self.open_records(records.collect(), roots, Source::Session).await?;
        Ok(events)
    }

    pub(super) async fn open_records(
        &self,
        mut records: Vec<&mut Record>,
        roots: &ThreadRoots,
        source: Source,
    ) -> Result<(), StoreError> {
        let mut marks = BTreeMap::new();
        for record in
            records.iter().filter(|record| matches!(record.content_kind(), RecordKind::ENCRYPTED | RecordKind::KEYS))
        {
            let from = marks.entry(record.conversation).or_insert(record.seq_id);
            *from = record.seq_id.min(*from);
        }
        self.mark_encrypted(marks).await?;
        {
            let encrypted = self.encrypted.lock();
            records.retain(|record| encrypted.get(&record.conversation).is_some_and(|from| record.seq_id >= *from));
        }
        if records.is_empty() { Ok(()) } else { self.open_encrypted(records, roots, source).await }
    }
}
