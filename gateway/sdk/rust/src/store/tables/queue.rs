//! The table `queue`: messages that wait to be sent.
//!
//! Invariant: one transaction removes a message from the queue and adds it to the history. An application that displays
//! both the queue and the history therefore shows the message exactly once.

use prost::Message;
use rusqlite::Row;
use skein_ids::{ClientMsgId, ConversationId, TimeMs};
use skein_protocol::proto;

use super::account::read_user_and_clock;
use super::codec::{decode_column, outgoing_from_wire};
use super::{Store, StoreError, Tables};
use crate::{Outgoing, Record, Refusal, SendOutcome};

/// Maximum number of messages in the send queue, including refused ones.
pub const QUEUED_MESSAGES_MAX: u32 = 10_000;
/// The server refuses a message whose id has a time further ahead of its clock than this.
const CLOCK_SKEW_MS_MAX: u64 = 30_000;

/// Identifies a message in the send queue. A later message has a higher id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueId(i64);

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
    /// Set if the server refused the message permanently. It then stays queued until it is retried or discarded.
    pub refusal: Option<Refusal>,
}

impl Store {
    /// Lists the queued messages in sending order. If `within` is set, lists only the messages of that conversation.
    pub fn queued(&self, within: Option<ConversationId>) -> Result<Vec<QueuedMessage>, StoreError> {
        let sql = "SELECT wire, refusal, id, queued_at FROM queue WHERE ifnull(conversation = ?1, 1) ORDER BY id";
        self.read(|tables| tables.query_all(sql, (within.map(ConversationId::to_bytes),), decode_queued))
    }

    /// Appends a message to the queue. A message that is already queued keeps its position and id.
    pub(in crate::store) fn enqueue(&self, message: &Outgoing) -> Result<QueueId, StoreError> {
        self.write(|tables| tables.enqueue(message))
    }

    /// Deletes a refused message. Returns false if there is no such message.
    pub(in crate::store) fn discard_refused_message(&self, id: QueueId) -> Result<bool, StoreError> {
        self.write(|tables| Ok(tables.dequeue_refused_message(id)?.is_some()))
    }

    /// Moves a refused message to the end of the queue, as a new message. Returns `None` if there is no such message.
    pub(in crate::store) fn requeue_refused(&self, id: QueueId) -> Result<Option<QueueId>, StoreError> {
        self.write(|tables| {
            let Some(message) = tables.dequeue_refused_message(id)? else { return Ok(None) };
            tables.enqueue(&Outgoing { client_msg_id: tables.new_message_id()?, ..message }).map(Some)
        })
    }

    /// Returns the first `limit` queued messages after the message `after` that have no outcome yet.
    ///
    /// A message that was queued while this device's clock was wrong gets a new id. That cannot duplicate the message:
    /// its old id had a timestamp in the future, so the server has refused every attempt to send it.
    pub(in crate::store) fn prepare_unsent(
        &self,
        after: Option<QueueId>,
        limit: usize,
    ) -> Result<Vec<QueuedMessage>, StoreError> {
        let sql = "SELECT wire, refusal, id, queued_at FROM queue \
                   WHERE id > ?1 AND seq_id IS NULL AND refusal IS NULL ORDER BY id LIMIT ?2";
        self.write(|tables| {
            let mut unsent = tables.query_all(sql, (after.map_or(0, |id| id.0), limit), decode_queued)?;
            for QueuedMessage { id, message, .. } in &mut unsent {
                if time_of_id(message.client_msg_id).0 > tables.now.0 + CLOCK_SKEW_MS_MAX {
                    message.client_msg_id = tables.new_message_id()?;
                    tables.execute(
                        "UPDATE queue SET client_msg_id = ?2, wire = ?3 WHERE id = ?1",
                        (id.0, message.client_msg_id.0.to_be_bytes(), message.to_wire().encode_to_vec()),
                    )?;
                }
            }
            Ok(unsent)
        })
    }

    /// Stores the final outcomes of queued messages.
    pub(in crate::store) fn save_outcomes(&self, outcomes: &[(QueueId, SendOutcome)]) -> Result<(), StoreError> {
        self.write(|tables| {
            for (id, outcome) in outcomes {
                let seq_id = outcome.as_ref().ok().map(|stored| stored.seq_id.0);
                let refusal = outcome.as_ref().err().map(|refusal| proto::Error::from(refusal).encode_to_vec());
                tables.execute("UPDATE queue SET seq_id = ?2, refusal = ?3 WHERE id = ?1", (id.0, seq_id, refusal))?;
            }
            tables.dequeue_acked_behind_latest_seq()
        })
    }
}

impl Tables<'_> {
    /// Removes a message from the send queue once the server has stored it. `record` is the stored message, which this
    /// user sent.
    pub(super) fn dequeue_confirmed_message(&self, record: &Record) -> Result<(), StoreError> {
        let sql = "DELETE FROM queue WHERE conversation = ?1 AND client_msg_id = ?2";
        self.execute(sql, (record.conversation.to_bytes(), record.client_msg_id.0.to_be_bytes()))
    }

    /// Removes an acknowledged message from the send queue if the locally stored conversation has already reached the
    /// message's seq_id. The session will never deliver that message's record, so it cannot be waited for.
    pub(super) fn dequeue_acked_behind_latest_seq(&self) -> Result<(), StoreError> {
        self.execute(
            "DELETE FROM queue WHERE seq_id IS NOT NULL \
             AND seq_id <= (SELECT highest FROM conversations WHERE conversations.id = queue.conversation)",
            [],
        )
    }

    fn enqueue(&self, message: &Outgoing) -> Result<QueueId, StoreError> {
        let (conversation, client_msg_id) = (message.conversation.to_bytes(), message.client_msg_id.0.to_be_bytes());
        let sql = "SELECT id FROM queue WHERE conversation = ?1 AND client_msg_id = ?2";
        if let Some(id) = self.query_first(sql, (conversation, client_msg_id), |row| row.get(0))? {
            return Ok(QueueId(id));
        }
        let length: u32 = self.database.query_row("SELECT count(*) FROM queue", [], |row| row.get(0))?;
        if length >= QUEUED_MESSAGES_MAX {
            return Err(StoreError::QueueFull { limit: QUEUED_MESSAGES_MAX });
        }
        self.execute(
            "INSERT INTO queue (conversation, client_msg_id, queued_at, wire) VALUES (?1, ?2, ?3, ?4)",
            (conversation, client_msg_id, self.now.0, message.to_wire().encode_to_vec()),
        )?;
        Ok(QueueId(self.database.last_insert_rowid()))
    }

    fn dequeue_refused_message(&self, id: QueueId) -> Result<Option<Outgoing>, StoreError> {
        let sql = "DELETE FROM queue WHERE id = ?1 AND refusal IS NOT NULL RETURNING wire";
        self.query_first(sql, (id.0,), |row| decode_column(row, 0, outgoing_from_wire))
    }

    fn new_message_id(&self) -> Result<ClientMsgId, StoreError> {
        Ok(read_user_and_clock(self.database)?.1.id())
    }
}

/// The time in a UUIDv7: its first 48 bits.
fn time_of_id(id: ClientMsgId) -> TimeMs {
    TimeMs((id.0 >> 80) as u64)
}

fn decode_queued(row: &Row<'_>) -> rusqlite::Result<QueuedMessage> {
    let is_refused = row.get::<_, Option<Vec<u8>>>(1)?.is_some();
    let refusal = is_refused.then(|| decode_column(row, 1, |wire: proto::Error| Ok(Refusal::from(wire))));
    Ok(QueuedMessage {
        message: decode_column(row, 0, outgoing_from_wire)?,
        refusal: refusal.transpose()?,
        id: QueueId(row.get(2)?),
        queued_at: TimeMs(row.get(3)?),
    })
}
