//! The table `queue`: messages that wait to be sent.
//!
//! Invariants:
//!
//! - One transaction removes a message from the queue and adds it to the history. An application that displays both the
//!   queue and the history therefore shows the message exactly once.
//! - A message is ready to be sent only once it and all earlier messages of its conversation have their files uploaded,
//!   or were refused.
//! - A message is marked before the first attempt to send it. Until then it can be edited without making a duplicate.
//! - A row with `edit_of` is a lost edit. It is made as an edit, and never sent as a message.

use std::collections::BTreeSet;

use prost::Message;
use rusqlite::Row;
use skein_ids::{ClientMsgId, ConversationId, SeqId, TimeMs};
use skein_model::extras::PREVIEW_BYTES_MAX;
use skein_protocol::proto;

use super::account::read_user_and_clock;
use super::codec::{decode_column, encode_refusal, outgoing_from_wire};
use super::files::{QueuedFile, StagedFile, with_description, with_media};
use super::{Store, StoreError, Tables};
use crate::{Outgoing, Record, Refusal, SendOutcome};

/// Maximum number of messages in the send queue, including refused ones.
pub const QUEUED_MESSAGES_MAX: u32 = 10_000;
/// The server refuses a message whose id has a time further ahead of its clock than this.
const CLOCK_SKEW_MS_MAX: u64 = 30_000;
/// An id that no message has. It holds a message's files while the message gets a new id.
const NO_MESSAGE: QueueId = QueueId(0);
/// The error code of a message that a restore has lost. No server sends it.
pub(super) const LOST: u32 = 0;
/// The query for [`decode_queued`].
const SELECT_QUEUED: &str =
    "SELECT wire, refusal, id, queued_at, id IN (SELECT queue_id FROM files), may_be_sent, edit_of, thread FROM queue";

/// Messages in the form in which they are sent, in order, each with the root of its thread or 0.
type ReadyMessages = Vec<(QueueId, (Outgoing, SeqId))>;

/// Identifies a message in the send queue. A later message has a higher id. It converts to and from a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueId(i64);

impl From<i64> for QueueId {
    fn from(number: i64) -> QueueId {
        QueueId(number)
    }
}

impl From<QueueId> for i64 {
    fn from(id: QueueId) -> i64 {
        id.0
    }
}

/// A message that the user has queued for sending and that is not in the conversation's history yet.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueuedMessage {
    /// The message's id in the queue.
    pub id: QueueId,
    /// The message.
    pub message: Outgoing,
    /// When the message was queued.
    pub queued_at: TimeMs,
    /// Set if the server refused the message or one of its files permanently, or has lost it in a restore. It then
    /// stays queued until it is retried, edited or discarded.
    pub refusal: Option<Refusal>,
    /// The files to attach. `message.extras.media` does not list them.
    pub files: Vec<QueuedFile>,
    /// Whether the message can still be edited or cancelled, because the server certainly does not have it.
    pub is_editable: bool,
    /// Set if this is an edit that a restore has lost. Retrying it changes the message with this seq_id.
    pub edit_of: Option<SeqId>,
    /// The root of the thread in which the message is a reply.
    pub thread: Option<SeqId>,
}

/// The result of editing or cancelling a queued message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use]
pub enum QueueChange {
    /// The message was changed.
    Done,
    /// Nothing was changed, because the message may have reached the server or has left the queue. Edit or recall it
    /// once it is in the history.
    TooLate,
}

impl QueuedMessage {
    /// Whether the server had stored this message or edit, and has lost it in a restore.
    pub fn is_lost(&self) -> bool {
        self.refusal.as_ref().is_some_and(|refusal| refusal.number == LOST)
    }
}

impl Store {
    /// Lists the queued messages in sending order. If `within` is set, lists only the messages of that conversation.
    pub fn queued(&self, within: Option<ConversationId>) -> Result<Vec<QueuedMessage>, StoreError> {
        self.read(|tables| tables.list_queued(within))
    }

    /// Appends a message to the queue, in the thread of the message `seq` unless that is 0. A message that is already
    /// queued keeps its position, id and files.
    pub(in crate::store) fn enqueue(
        &self,
        message: &Outgoing,
        seq: SeqId,
        files: Vec<StagedFile>,
    ) -> Result<QueueId, StoreError> {
        self.write(|tables| {
            if let Some(id) = tables.find_queue_id(message)? {
                return Ok(id);
            }
            let thread = tables.find_thread_root(message.conversation, seq)?.or((seq != SeqId(0)).then_some(seq));
            let id = tables.append_to_queue(&with_description(message.clone(), &files), None, thread)?;
            tables.attach_files(id, files)?;
            Ok(id)
        })
    }

    /// Deletes a message that the server does not have, if `is_unwanted` holds for it.
    pub(in crate::store) fn delete_unsent(
        &self,
        id: QueueId,
        is_unwanted: fn(&QueuedMessage) -> bool,
    ) -> Result<QueueChange, StoreError> {
        self.write(|tables| {
            let found = tables.find_queued(id)?.filter(|queued| queued.is_editable && is_unwanted(queued));
            let Some(queued) = found else { return Ok(QueueChange::TooLate) };
            tables.changed().timelines.insert(queued.message.conversation);
            tables.execute("DELETE FROM queue WHERE id = ?1", (id.0,))?;
            tables.count_removal()?;
            Ok(QueueChange::Done)
        })
    }

    /// Replaces the text of a message that the server does not have. A refused one is then queued as a new message.
    pub(in crate::store) fn edit_unsent(&self, id: QueueId, text: &str) -> Result<QueueChange, StoreError> {
        self.write(|tables| {
            let Some(queued) = tables.find_queued(id)?.filter(|queued| queued.is_editable) else {
                return Ok(QueueChange::TooLate);
            };
            let edited = QueuedMessage { message: with_text(queued.message, text), ..queued };
            match edited.refusal {
                Some(_) => tables.requeue(edited).map(drop)?,
                None => tables.replace_queued(id, &edited.message)?,
            }
            tables.count_removal()?;
            Ok(QueueChange::Done)
        })
    }

    /// Moves a refused message to the end of the queue, as a new message. Returns `None` if there is no such message.
    pub(in crate::store) fn requeue_refused(&self, id: QueueId) -> Result<Option<QueueId>, StoreError> {
        self.write(|tables| {
            let refused = tables.find_queued(id)?.filter(|queued| queued.refusal.is_some());
            refused.map(|refused| tables.requeue(refused)).transpose()
        })
    }

    /// Returns the first `limit` messages that are ready to be sent and are not in `submitted`. Also returns that set,
    /// without the messages that have their outcome. Returns no message unless `is_online` holds in the transaction,
    /// because the caller's connection may have ended while the call waited for the database.
    pub(in crate::store) fn prepare_unsent(
        &self,
        mut submitted: BTreeSet<QueueId>,
        limit: usize,
        is_online: impl FnOnce() -> bool,
    ) -> Result<(ReadyMessages, BTreeSet<QueueId>), StoreError> {
        let sql = "SELECT id FROM queue LEFT JOIN ( \
                       SELECT conversation, min(id) AS first_upload FROM queue \
                       WHERE refusal IS NULL AND id IN (SELECT queue_id FROM files WHERE media IS NULL) \
                       GROUP BY conversation \
                   ) USING (conversation) \
                   WHERE seq_id IS NULL AND refusal IS NULL AND edit_of IS NULL AND ifnull(id < first_upload, 1)";
        self.write(|tables| {
            if !is_online() {
                return Ok((Vec::new(), submitted));
            }
            let ready = BTreeSet::from_iter(tables.query_all(sql, [], |row| Ok(QueueId(row.get(0)?)))?);
            submitted.retain(|id| ready.contains(id));
            let mut batch = Vec::new();
            for &id in ready.difference(&submitted).take(limit) {
                if let Some(queued) = tables.find_queued(id)? {
                    tables.mark_as_sent(&queued)?;
                    let message = with_media(tables.correct_future_id(id, queued.message)?, &queued.files);
                    batch.push((id, (message, queued.thread.unwrap_or_default())));
                }
            }
            Ok((batch, submitted))
        })
    }

    /// Returns the first edit that is waiting, with the seq_id of its message, if `is_online` still holds.
    pub(in crate::store) fn prepare_edit(
        &self,
        is_online: impl FnOnce() -> bool,
    ) -> Result<Option<(QueueId, SeqId, Outgoing)>, StoreError> {
        let sql =
            format!("{SELECT_QUEUED} WHERE edit_of IS NOT NULL AND seq_id IS NULL AND refusal IS NULL ORDER BY id");
        self.write(|tables| {
            let waiting = tables.query_first(&sql, [], decode_queued)?.filter(|_| is_online());
            let Some((queued, _)) = waiting else { return Ok(None) };
            tables.mark_as_sent(&queued)?;
            Ok(queued.edit_of.map(|seq| (queued.id, seq, queued.message)))
        })
    }

    /// Notes that a queued edit has become the record `seq`. It leaves the queue when that arrives.
    pub(in crate::store) fn finish_edit(&self, id: QueueId, seq: SeqId) -> Result<(), StoreError> {
        self.write(|tables| {
            tables.execute("UPDATE queue SET seq_id = ?2 WHERE id = ?1", (id.0, seq.0))?;
            tables.dequeue_acked_behind_latest_seq()
        })
    }

    /// Stores the final outcomes of queued messages.
    pub(in crate::store) fn save_outcomes(&self, outcomes: &[(QueueId, SendOutcome)]) -> Result<(), StoreError> {
        self.write(|tables| {
            outcomes.iter().try_for_each(|(id, outcome)| tables.save_outcome(*id, outcome).map(drop))?;
            tables.dequeue_acked_behind_latest_seq()
        })
    }
}

impl Tables<'_> {
    /// Removes a message from the send queue once the server has stored it as `record`.
    pub(super) fn dequeue_confirmed_message(&self, record: &Record) -> Result<(), StoreError> {
        if record.sender != self.user {
            return Ok(());
        }
        self.changed().timelines.insert(record.conversation);
        let sql = "DELETE FROM queue WHERE conversation = ?1 AND client_msg_id = ?2";
        self.execute(sql, (record.conversation.to_bytes(), record.client_msg_id.0.to_be_bytes()))
    }

    /// Removes an acknowledged message from the send queue if the locally stored conversation has already reached the
    /// message's seq_id. The session will never deliver that message's record, so it cannot be waited for.
    pub(super) fn dequeue_acked_behind_latest_seq(&self) -> Result<(), StoreError> {
        let sql = "DELETE FROM queue WHERE seq_id IS NOT NULL \
                   AND seq_id <= (SELECT highest FROM conversations WHERE conversations.id = queue.conversation) \
                   RETURNING conversation";
        let conversations = self.query_all(sql, [], decode_conversation)?;
        self.changed().timelines.extend(conversations);
        Ok(())
    }

    /// Stores a message's final outcome. Returns false if the message has left the queue.
    pub(super) fn save_outcome(&self, id: QueueId, outcome: &SendOutcome) -> Result<bool, StoreError> {
        let seq_id = outcome.as_ref().ok().map(|stored| stored.seq_id.0);
        let refusal = outcome.as_ref().err().map(encode_refusal);
        let sql = "UPDATE queue SET seq_id = ?2, refusal = ?3 WHERE id = ?1 RETURNING conversation";
        let conversations = self.query_all(sql, (id.0, seq_id, refusal), decode_conversation)?;
        self.changed().timelines.extend(&conversations);
        Ok(!conversations.is_empty())
    }

    pub(super) fn new_message_id(&self) -> Result<ClientMsgId, StoreError> {
        Ok(read_user_and_clock(self.database)?.1.id())
    }

    /// Removes the text of the message `seq` from the queued replies that can still be changed.
    pub(super) fn erase_queued_quotes_of(&self, conversation: ConversationId, seq: SeqId) -> Result<(), StoreError> {
        for mut queued in self.list_queued(Some(conversation))?.into_iter().filter(|queued| queued.is_editable) {
            let quote = queued.message.extras.reply_to.as_mut();
            if let Some(quote) = quote.filter(|quote| quote.seq_id == seq.0 && !quote.preview.is_empty()) {
                quote.preview.clear();
                self.replace_queued(queued.id, &queued.message)?;
                self.count_removal()?;
            }
        }
        Ok(())
    }

    pub(super) fn queue_length(&self) -> Result<u32, StoreError> {
        Ok(self.database.query_row("SELECT count(*) FROM queue", [], |row| row.get(0))?)
    }

    pub(super) fn find_queue_id(&self, message: &Outgoing) -> Result<Option<QueueId>, StoreError> {
        let sql = "SELECT id FROM queue WHERE conversation = ?1 AND client_msg_id = ?2";
        let key = (message.conversation.to_bytes(), message.client_msg_id.0.to_be_bytes());
        self.query_first(sql, key, |row| Ok(QueueId(row.get(0)?)))
    }

    pub(super) fn append_to_queue(
        &self,
        message: &Outgoing,
        edit_of: Option<SeqId>,
        thread: Option<SeqId>,
    ) -> Result<QueueId, StoreError> {
        if self.queue_length()? >= QUEUED_MESSAGES_MAX {
            return Err(StoreError::QueueFull { limit: QUEUED_MESSAGES_MAX });
        }
        let (conversation, client_msg_id) = (message.conversation.to_bytes(), message.client_msg_id.0.to_be_bytes());
        self.execute(
            "INSERT INTO queue (conversation, client_msg_id, queued_at, wire, edit_of, thread, may_be_sent) \
             VALUES (?1, ?2, ?3, ?4, ?5, ?6, 0)",
            (
                conversation,
                client_msg_id,
                self.now.0,
                message.to_wire().encode_to_vec(),
                edit_of.map(|seq| seq.0),
                thread.map(|seq| seq.0),
            ),
        )?;
        self.changed().timelines.insert(message.conversation);
        Ok(QueueId(self.database.last_insert_rowid()))
    }

    /// Gives a new id to a message that was queued while this device's clock was wrong. That cannot duplicate the
    /// message: its old id had a timestamp in the future, so the server has refused every attempt to send it.
    fn correct_future_id(&self, id: QueueId, mut message: Outgoing) -> Result<Outgoing, StoreError> {
        if time_of_id(message.client_msg_id).0 > self.now.0 + CLOCK_SKEW_MS_MAX {
            message.client_msg_id = self.new_message_id()?;
            self.replace_queued(id, &message)?;
        }
        Ok(message)
    }

    fn replace_queued(&self, id: QueueId, message: &Outgoing) -> Result<(), StoreError> {
        self.changed().timelines.insert(message.conversation);
        self.execute(
            "UPDATE queue SET client_msg_id = ?2, wire = ?3 WHERE id = ?1",
            (id.0, message.client_msg_id.0.to_be_bytes(), message.to_wire().encode_to_vec()),
        )
    }

    /// Replaces a refused message with a new one at the end of the queue, which gets its files.
    fn requeue(
        &self,
        QueuedMessage { id, message, edit_of, thread, .. }: QueuedMessage,
    ) -> Result<QueueId, StoreError> {
        self.move_files(id, NO_MESSAGE)?;
        self.execute("DELETE FROM queue WHERE id = ?1", (id.0,))?;
        let id =
            self.append_to_queue(&Outgoing { client_msg_id: self.new_message_id()?, ..message }, edit_of, thread)?;
        self.move_files(NO_MESSAGE, id)?;
        Ok(id)
    }

    fn mark_as_sent(&self, queued: &QueuedMessage) -> Result<(), StoreError> {
        if !queued.is_editable {
            return Ok(());
        }
        self.changed().timelines.insert(queued.message.conversation);
        self.execute("UPDATE queue SET may_be_sent = 1 WHERE id = ?1", (queued.id.0,))
    }

    fn list_queued(&self, within: Option<ConversationId>) -> Result<Vec<QueuedMessage>, StoreError> {
        let sql = format!("{SELECT_QUEUED} WHERE ifnull(conversation = ?1, 1) ORDER BY id");
        let found = self.query_all(&sql, (within.map(ConversationId::to_bytes),), decode_queued)?;
        found.into_iter().map(|found| self.with_files(found)).collect()
    }

    fn find_queued(&self, id: QueueId) -> Result<Option<QueuedMessage>, StoreError> {
        let sql = format!("{SELECT_QUEUED} WHERE id = ?1");
        self.query_first(&sql, (id.0,), decode_queued)?.map(|found| self.with_files(found)).transpose()
    }

    fn with_files(&self, (queued, has_files): (QueuedMessage, bool)) -> Result<QueuedMessage, StoreError> {
        let files = if has_files { self.files_of(queued.id)? } else { Vec::new() };
        let is_editable = queued.is_editable || files.iter().any(|file| file.media.is_none());
        Ok(QueuedMessage { files, is_editable, ..queued })
    }
}

/// Replaces a message's text or caption, and a preview that was made from it.
fn with_text(mut message: Outgoing, text: &str) -> Outgoing {
    let preview = &message.extras.preview;
    if !preview.is_empty() && message.content.starts_with(preview.as_bytes()) {
        message.extras.preview = text[..text.floor_char_boundary(PREVIEW_BYTES_MAX)].into();
    }
    Outgoing { content: text.to_owned().into(), ..message }
}

/// The time in a UUIDv7: its first 48 bits.
fn time_of_id(id: ClientMsgId) -> TimeMs {
    TimeMs((id.0 >> 80) as u64)
}

fn decode_conversation(row: &Row<'_>) -> rusqlite::Result<ConversationId> {
    Ok(ConversationId::from_bytes(row.get(0)?))
}

/// Decodes a message without its files, and whether it has any.
fn decode_queued(row: &Row<'_>) -> rusqlite::Result<(QueuedMessage, bool)> {
    let is_refused = row.get::<_, Option<Vec<u8>>>(1)?.is_some();
    let refusal = is_refused.then(|| decode_column(row, 1, |wire: proto::Error| Ok(Refusal::from(wire))));
    let queued = QueuedMessage {
        message: decode_column(row, 0, outgoing_from_wire)?,
        refusal: refusal.transpose()?,
        id: QueueId(row.get(2)?),
        queued_at: TimeMs(row.get(3)?),
        files: Vec::new(),
        is_editable: is_refused || !row.get::<_, bool>(5)?,
        edit_of: row.get::<_, Option<u64>>(6)?.map(SeqId),
        thread: row.get::<_, Option<u64>>(7)?.map(SeqId),
    };
    Ok((queued, row.get(4)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_stays_editable_if_the_connection_ends_before_it_is_taken() -> Result<(), StoreError> {
        let store = Store::in_memory()?;
        let clock = store.read(|tables| Ok(read_user_and_clock(tables.database)?.1))?;
        let message = Outgoing::text(ConversationId::from_bytes([1; 16]), "first", clock);
        let id = store.enqueue(&message, SeqId(0), Vec::new())?;

        assert_eq!(store.prepare_unsent(BTreeSet::new(), 1, || false)?.0.len(), 0);
        assert_eq!(store.edit_unsent(id, "second")?, QueueChange::Done);

        assert_eq!(store.prepare_unsent(BTreeSet::new(), 1, || true)?.0.len(), 1);
        assert_eq!(store.edit_unsent(id, "third")?, QueueChange::TooLate);
        Ok(())
    }
}
