//! The table `messages`: each conversation's history, with every message in its newest version.

use rusqlite::params;
use skein_ids::{ConversationId, SeqId, TimeMs};
use skein_model::Changes;

use super::codec::{decode_record, encode_record};
use super::conversation_row::ConversationRow;
use super::{Store, StoreError, Tables};
use crate::{Conversation, HistoryPage, Record};

/// The largest seq_id that SQLite can compare.
const SEQ_ID_MAX: u64 = i64::MAX as u64;

/// Selects a page of a conversation's stored history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Page {
    /// The newest messages.
    Newest,
    /// Selects the messages that immediately precede this seq_id.
    Before(SeqId),
    /// The messages that immediately follow a seq_id.
    After(SeqId),
}

impl Store {
    /// Returns at most `limit` stored records of a conversation, oldest first.
    ///
    /// The result contains messages, membership changes and group changes. Edits, reactions and recalls are not
    /// separate records in it. Instead, each message has its newest content and reactions, and a recalled message has
    /// `removed` set.
    pub fn messages(&self, conversation: ConversationId, page: Page, limit: u32) -> Result<Vec<Record>, StoreError> {
        self.read(|tables| match page {
            Page::Newest => tables.messages_before(conversation, SeqId(SEQ_ID_MAX), limit),
            Page::Before(seq) => tables.messages_before(conversation, seq, limit),
            Page::After(seq) => tables.messages_after(conversation, seq, limit),
        })
    }

    /// Returns one stored message.
    pub fn message(&self, conversation: ConversationId, seq: SeqId) -> Result<Option<Record>, StoreError> {
        self.read(|tables| tables.find_message(conversation, seq))
    }

    /// Whether [`Client::load_older`](crate::store::Client::load_older) may find messages before the stored history.
    pub fn has_older(&self, conversation: ConversationId) -> Result<bool, StoreError> {
        Ok(self.newest_missing(conversation)?.is_some())
    }

    /// Deletes the expired messages, and any quotes of them in other messages. Returns whether any message had expired.
    ///
    /// [`Store::open`] calls this, and a [`Client`](crate::store::Client) calls it whenever a message expires.
    pub fn remove_expired(&self) -> Result<bool, StoreError> {
        self.write(|tables| {
            let sql = "DELETE FROM messages WHERE expires_at <= ?1 RETURNING conversation, seq_id";
            let expired = tables.query_all(sql, (tables.now.0,), decode_position)?;
            expired.iter().try_for_each(|&(conversation, seq)| tables.erase_quotes_of(conversation, seq))?;
            Ok(!expired.is_empty())
        })
    }

    /// Milliseconds until the next stored message expires, or `None` if none will.
    pub(in crate::store) fn next_expiry_in_ms(&self) -> Result<Option<u64>, StoreError> {
        let sql = "SELECT expires_at FROM messages WHERE expires_at IS NOT NULL ORDER BY expires_at LIMIT 1";
        self.read(|tables| {
            let expiry = tables.query_first(sql, [], |row| row.get::<_, u64>(0))?;
            Ok(expiry.map(|expires_at| expires_at.saturating_sub(tables.now.0)))
        })
    }

    /// The seq_id just before the oldest stored record, or `None` if no older history is missing.
    pub(in crate::store) fn newest_missing(&self, conversation: ConversationId) -> Result<Option<SeqId>, StoreError> {
        let row = self.read(|tables| tables.find_conversation(conversation))?;
        Ok(row.filter(ConversationRow::has_older).map(|row| SeqId(row.oldest.0 - 1)))
    }

    /// Extends the stored history with a page that was read backwards from the record `from`. Returns the number of
    /// messages added, or `None` if the page is outdated and must be read again.
    pub(in crate::store) fn prepend_history(
        &self,
        conversation: ConversationId,
        from: SeqId,
        page: HistoryPage,
    ) -> Result<Option<usize>, StoreError> {
        self.write(|tables| {
            let is_current =
                |row: &ConversationRow| row.oldest == from.next() && page.head >= row.last_change.max(from);
            let Some(mut row) = tables.find_conversation(conversation)?.filter(is_current) else { return Ok(None) };
            row.oldest = page.next_from.unwrap_or_default().next();
            tables.save_conversation(&row)?;
            let mut added = 0;
            for record in page.records.into_iter().filter(|record| record.change.is_none() && record.recalled.is_none())
            {
                added += usize::from(tables.add_message(&row, record)?);
            }
            Ok(Some(added))
        })
    }

    /// Lists at most `limit` messages that must be read from the server again.
    pub(in crate::store) fn stale_messages(&self, limit: u32) -> Result<Vec<(ConversationId, SeqId)>, StoreError> {
        let sql = "SELECT conversation, seq_id FROM messages WHERE is_stale LIMIT ?1";
        self.read(|tables| tables.query_all(sql, (limit,), decode_position))
    }

    /// Replaces an outdated local message with the server's version from the history page `page`. Deletes the message
    /// if the server no longer shows it. If the page is itself outdated, the message stays marked as stale.
    pub(in crate::store) fn refresh_message(
        &self,
        (conversation, seq): (ConversationId, SeqId),
        page: HistoryPage,
    ) -> Result<(), StoreError> {
        self.write(|tables| {
            let row = tables.find_or_new_conversation(conversation)?;
            if page.head < row.last_change.max(seq) {
                return Ok(());
            }
            tables.delete_message(conversation, seq)?;
            if let Some(message) = page.records.into_iter().find(|record| record.seq_id == seq) {
                if message.removed {
                    tables.erase_quotes_of(conversation, seq)?;
                }
                tables.add_message(&row, message)?;
            }
            Ok(())
        })
    }
}

impl Tables<'_> {
    /// Stores a message that is new to the store, unless it has expired or the user has hidden it. Returns whether the
    /// message was stored.
    pub(super) fn add_message(&self, row: &ConversationRow, mut message: Record) -> Result<bool, StoreError> {
        let is_expired = message.expires_at != TimeMs(0) && message.expires_at <= self.now;
        if is_expired || !row.shows(message.seq_id) {
            return Ok(false);
        }
        if let Some(quote) = &mut message.extras.reply_to
            && self.find_message(message.conversation, SeqId(quote.seq_id))?.is_some_and(|quoted| quoted.removed)
        {
            quote.preview.clear();
        }
        self.insert_profile_placeholder(message.sender)?;
        if let Some(change) = &message.membership {
            let mut users = change.joined.iter().chain(&change.left).chain([&change.actor]);
            users.try_for_each(|&user| self.insert_profile_placeholder(user))?;
        }
        self.save_message(&message)?;
        Ok(true)
    }

    /// Inserts or replaces a message, and its entry in the search index.
    pub(super) fn save_message(&self, message: &Record) -> Result<(), StoreError> {
        let id = self.database.query_row(
            "INSERT INTO messages (conversation, seq_id, sent_at, expires_at, quoted_seq_id, is_countable, \
                 is_incoming, mentions_user, is_changed, wire) \
             VALUES (?1, ?2, ?3, nullif(?4, 0), ?5, ?6, ?7, ?8, ?9, ?10) \
             ON CONFLICT (conversation, seq_id) DO UPDATE \
             SET quoted_seq_id = ?5, is_incoming = ?7, mentions_user = ?8, is_changed = is_changed OR ?9, wire = ?10 \
             RETURNING id",
            params![
                message.conversation.to_bytes(),
                message.seq_id.0,
                message.sent_at.0,
                message.expires_at.0,
                // Clamp the quoted seq_id, because the sender chooses it and it can be out of range.
                message.extras.reply_to.as_ref().map(|quote| quote.seq_id.min(SEQ_ID_MAX)),
                message.kind.is_countable(),
                message.kind.is_countable() && message.sender != self.user && !message.removed,
                message.extras.calls(self.user),
                message.removed || message.changes != Changes::default(),
                encode_record(message),
            ],
            |row| row.get::<_, i64>(0),
        )?;
        self.index_message(id, message)
    }

    pub(super) fn mark_message_stale(&self, conversation: ConversationId, seq: SeqId) -> Result<(), StoreError> {
        let sql = "UPDATE messages SET is_stale = 1 WHERE conversation = ?1 AND seq_id = ?2";
        self.execute(sql, (conversation.to_bytes(), seq.0))
    }

    /// Removes a message's text from the replies that quote it.
    pub(super) fn erase_quotes_of(&self, conversation: ConversationId, seq: SeqId) -> Result<(), StoreError> {
        let sql = "SELECT wire FROM messages WHERE conversation = ?1 AND quoted_seq_id = ?2";
        for mut reply in self.query_all(sql, (conversation.to_bytes(), seq.0), decode_record)? {
            if let Some(quote) = &mut reply.extras.reply_to {
                quote.preview.clear();
            }
            self.save_message(&reply)?;
        }
        Ok(())
    }

    /// Deletes the messages that were trimmed, or that the user has cleared or hidden.
    pub(super) fn delete_invisible_messages(&self, state: &Conversation) -> Result<(), StoreError> {
        let sql = "DELETE FROM messages WHERE conversation = ?1 AND seq_id < ?2";
        self.execute(sql, (state.conversation.to_bytes(), state.visible_from.0))?;
        state.hidden.iter().try_for_each(|&seq| self.delete_message(state.conversation, seq))
    }

    fn delete_message(&self, conversation: ConversationId, seq: SeqId) -> Result<(), StoreError> {
        self.execute("DELETE FROM messages WHERE conversation = ?1 AND seq_id = ?2", (conversation.to_bytes(), seq.0))
    }

    pub(super) fn find_message(&self, conversation: ConversationId, seq: SeqId) -> Result<Option<Record>, StoreError> {
        let sql = "SELECT wire FROM messages WHERE conversation = ?1 AND seq_id = ?2 AND ifnull(expires_at > ?3, 1)";
        self.query_first(sql, (conversation.to_bytes(), seq.0.min(SEQ_ID_MAX), self.now.0), decode_record)
    }

    /// Returns the newest message or, if there is none, the newest announcement.
    pub(super) fn find_preview(&self, conversation: ConversationId) -> Result<Option<Record>, StoreError> {
        let sql = "SELECT wire FROM messages WHERE conversation = ?1 AND is_countable AND ifnull(expires_at > ?2, 1) \
                   ORDER BY seq_id DESC LIMIT 1";
        match self.query_first(sql, (conversation.to_bytes(), self.now.0), decode_record)? {
            None => Ok(self.messages_before(conversation, SeqId(SEQ_ID_MAX), 1)?.pop()),
            message => Ok(message),
        }
    }

    /// Counts other users' messages after the record `seq`, and those among them that mention the user.
    pub(super) fn count_incoming_after(&self, id: ConversationId, seq: SeqId) -> Result<(u64, u64), StoreError> {
        let sql = "SELECT count(*), ifnull(sum(mentions_user), 0) FROM messages \
                   WHERE conversation = ?1 AND seq_id > ?2 AND is_incoming AND ifnull(expires_at > ?3, 1)";
        Ok(self.database.query_row(sql, (id.to_bytes(), seq.0, self.now.0), |row| Ok((row.get(0)?, row.get(1)?)))?)
    }

    pub(super) fn messages_after(&self, id: ConversationId, seq: SeqId, limit: u32) -> Result<Vec<Record>, StoreError> {
        let sql = "SELECT wire FROM messages WHERE conversation = ?1 AND seq_id > ?2 AND ifnull(expires_at > ?3, 1) \
                   ORDER BY seq_id LIMIT ?4";
        self.query_all(sql, (id.to_bytes(), seq.0.min(SEQ_ID_MAX), self.now.0, limit), decode_record)
    }

    fn messages_before(&self, id: ConversationId, seq: SeqId, limit: u32) -> Result<Vec<Record>, StoreError> {
        let sql = "SELECT wire FROM messages WHERE conversation = ?1 AND seq_id < ?2 AND ifnull(expires_at > ?3, 1) \
                   ORDER BY seq_id DESC LIMIT ?4";
        let params = (id.to_bytes(), seq.0.min(SEQ_ID_MAX), self.now.0, limit);
        let mut messages = self.query_all(sql, params, decode_record)?;
        messages.reverse();
        Ok(messages)
    }
}

fn decode_position(row: &rusqlite::Row<'_>) -> rusqlite::Result<(ConversationId, SeqId)> {
    Ok((ConversationId::from_bytes(row.get(0)?), SeqId(row.get(1)?)))
}
