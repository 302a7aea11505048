//! The table `unconfirmed`: the user's own messages from before a restore of the server.
//!
//! Those that the server has lost return to the send queue as refused, for the user to send again, edit or discard. A
//! restored conversation is a prefix of the former one. So the client asks for the messages from the newest down, until
//! it finds one. Below that, it asks only for the edited ones, whose newest versions may be lost.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message;
use rusqlite::{Row, params};
use skein_ids::{ConversationId, RecordKind, SeqId, TimeMs};

use super::codec::{decode_column, decode_record, encode_refusal, outgoing_from_wire};
use super::messages::decode_position;
use super::queue::LOST;
use super::{QUEUED_MESSAGES_MAX, Store, StoreError, Tables, encode_skipped};
use crate::{Outgoing, Record, Refusal, ThreadedPage};

/// Lost messages fill the queue only up to this length, so that the user can still write. The others wait for room.
const QUEUE_LENGTH_WITH_LOST_MAX: u32 = QUEUED_MESSAGES_MAX / 2;
/// The query for [`decode_unconfirmed`].
const SELECT_UNCONFIRMED: &str = "SELECT wire, id, seq_id, edited_at, edit_of, thread FROM unconfirmed";
/// The condition for the rows from the same conversation and restore as the row `?1`.
const SIBLINGS: &str = "(conversation, history) = (SELECT conversation, history FROM unconfirmed WHERE id = ?1)";

type Position = (ConversationId, SeqId);

/// A row of the table.
struct Unconfirmed {
    id: i64,
    message: Outgoing,
    seq_id: SeqId,
    edited_at: TimeMs,
    edit_of: Option<SeqId>,
    thread: Option<SeqId>,
}

impl Store {
    pub(in crate::store) fn has_unconfirmed(&self) -> Result<bool, StoreError> {
        self.read(|tables| Ok(tables.query_first("SELECT 1 FROM unconfirmed", [], |_| Ok(()))?.is_some()))
    }

    /// Returns the position of the next message to ask the server for, and its id in the table.
    pub(in crate::store) fn next_unconfirmed(
        &self,
        skipped: &[ConversationId],
    ) -> Result<Option<(Position, i64)>, StoreError> {
        let sql = "SELECT conversation, max(seq_id), id FROM unconfirmed \
                   WHERE NOT is_lost AND instr(?1, conversation) = 0 GROUP BY conversation, history LIMIT 1";
        let decode = |row: &Row<'_>| Ok((decode_position(row)?, row.get(2)?));
        self.read(|tables| tables.query_first(sql, (encode_skipped(skipped),), decode))
    }

    /// Applies the server's record at the position of the message `id`. Without a page, it has no such conversation.
    pub(in crate::store) fn confirm(&self, id: i64, page: Option<ThreadedPage>) -> Result<(), StoreError> {
        self.write(|tables| {
            let sql = format!("{SELECT_UNCONFIRMED} WHERE id = ?1");
            let Some(own) = tables.query_first(&sql, (id,), decode_unconfirmed)? else { return Ok(()) };
            let (head, records) = page.map(|page| (page.head, page.records)).unwrap_or_default();
            match records.iter().find(|record| record.client_msg_id == own.message.client_msg_id) {
                Some(record) => tables.confirm_up_to(&own, record),
                // The message has outlived the restore, and has gone since.
                None if own.edit_of.is_some() => tables.delete_unconfirmed(id),
                None => {
                    let sql = format!("UPDATE unconfirmed SET is_lost = 1 WHERE {SIBLINGS} AND seq_id >= ?2");
                    tables.execute(&sql, (id, own.seq_id.0.min(head.0.saturating_add(1))))
                }
            }
        })
    }

    /// Moves lost messages and edits to the send queue, in their former order, once all of their conversation are
    /// known.
    pub(in crate::store) fn hand_back_lost(&self) -> Result<(), StoreError> {
        let sql = format!(
            "{SELECT_UNCONFIRMED} WHERE conversation NOT IN (SELECT conversation FROM unconfirmed WHERE NOT is_lost) \
             ORDER BY id LIMIT ?1"
        );
        self.write(|tables| {
            let room = QUEUE_LENGTH_WITH_LOST_MAX.saturating_sub(tables.queue_length()?);
            for Unconfirmed { id, mut message, edit_of, thread, .. } in
                tables.query_all(&sql, (room,), decode_unconfirmed)?
            {
                if edit_of.is_some() {
                    message.client_msg_id = tables.new_message_id()?;
                }
                if tables.find_queue_id(&message)?.is_none() {
                    let refusal = lost_refusal(if edit_of.is_some() { "edit" } else { "message" });
                    tables.save_outcome(tables.append_to_queue(&message, edit_of, thread)?, &Err(refusal))?;
                }
                tables.delete_unconfirmed(id)?;
            }
            Ok(())
        })
    }
}

impl Tables<'_> {
    /// Copies the user's messages that are in doubt because the server's history has become `history`: those after
    /// their conversation's fork, and the edited ones before it.
    pub(super) fn keep_own_messages(
        &self,
        forks: &BTreeMap<ConversationId, SeqId>,
        history: &[u8],
    ) -> Result<(), StoreError> {
        // The seq_id of an edit from an earlier restore may now be that of another message.
        let sql = "UPDATE queue SET edit_of = NULL, refusal = ?1 WHERE edit_of IS NOT NULL";
        self.execute(sql, (encode_refusal(&lost_refusal("edit")),))?;
        self.execute("UPDATE unconfirmed SET edit_of = NULL", [])?;
        // A call's message cannot be sent again.
        let sql = "SELECT wire FROM messages WHERE author = ?1 AND call IS NULL ORDER BY conversation, seq_id";
        for message in self.query_all(sql, (self.user.0,), decode_record)?.into_iter().filter(is_sendable) {
            let is_on_server = forks.get(&message.conversation).is_some_and(|&fork| message.seq_id <= fork);
            if !is_on_server || message.is_edited() {
                self.add_unconfirmed(message, is_on_server, history)?;
            }
        }
        Ok(())
    }

    fn add_unconfirmed(&self, message: Record, is_on_server: bool, history: &[u8]) -> Result<(), StoreError> {
        let Record { conversation, seq_id, client_msg_id, kind, content, extras, expires_at, changes, .. } = message;
        let wire = Outgoing { conversation, client_msg_id, kind, content, extras }.to_wire().encode_to_vec();
        self.execute(
            "INSERT INTO unconfirmed (conversation, history, seq_id, expires_at, wire, edited_at, edit_of, thread) \
             VALUES (?1, ?2, ?3, nullif(?4, 0), ?5, ?6, iif(?7, ?3, NULL), \
                     (SELECT thread FROM messages WHERE conversation = ?1 AND seq_id = ?3))",
            params![conversation.to_bytes(), history, seq_id.0, expires_at.0, wire, changes.edited_at.0, is_on_server],
        )
    }

    /// Notes that the server has `own` as `record`, and so has all earlier messages too. Their edits stay in doubt.
    fn confirm_up_to(&self, own: &Unconfirmed, record: &Record) -> Result<(), StoreError> {
        let sql = format!("UPDATE unconfirmed SET edit_of = seq_id WHERE {SIBLINGS} AND seq_id <= ?2");
        self.execute(&sql, (own.id, own.seq_id.0))?;
        self.execute("DELETE FROM unconfirmed WHERE edit_of IS NOT NULL AND edited_at = 0", [])?;
        self.count_removal()?;
        if !record.removed && record.changes.edited_at < own.edited_at && record.content != own.message.content {
            return self.execute("UPDATE unconfirmed SET is_lost = 1 WHERE id = ?1", (own.id,));
        }
        self.delete_unconfirmed(own.id)
    }

    fn delete_unconfirmed(&self, id: i64) -> Result<(), StoreError> {
        self.count_removal()?;
        self.execute("DELETE FROM unconfirmed WHERE id = ?1", (id,))
    }
}

fn lost_refusal(subject: &str) -> Refusal {
    let message = format!("the server was restored from a backup that lacks this {subject}");
    Refusal { number: LOST, message, retry_after: Duration::ZERO }
}

fn decode_unconfirmed(row: &Row<'_>) -> rusqlite::Result<Unconfirmed> {
    Ok(Unconfirmed {
        message: decode_column(row, 0, outgoing_from_wire)?,
        id: row.get(1)?,
        seq_id: SeqId(row.get(2)?),
        edited_at: TimeMs(row.get(3)?),
        edit_of: row.get::<_, Option<u64>>(4)?.map(SeqId),
        thread: row.get::<_, Option<u64>>(5)?.map(SeqId),
    })
}

/// Whether a client has written the message in one piece, and so could send it again.
fn is_sendable(message: &Record) -> bool {
    (RecordKind::TEXT.0..=RecordKind::FORWARD.0).contains(&message.kind.0)
        && message.stream_state().is_none()
        && !message.client_msg_id.is_imported()
}
