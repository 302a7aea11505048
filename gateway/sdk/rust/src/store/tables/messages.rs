//! The table `messages`: each conversation's history, with every message in its newest version.

use rusqlite::params;
use skein_ids::{ConversationId, RecordKind, SeqId, TimeMs, UserId};
use skein_model::Changes;

use super::audit::authors_of;
use super::codec::{decode_record, encode_record};
use super::conversation_row::ConversationRow;
use super::nicknames::want_nickname;
use super::search::index_message;
use super::{Store, StoreError, Tables};
use crate::{Conversation, Record, StreamState, ThreadedPage, Unreadable};

/// The largest seq_id that SQLite can compare.
pub(super) const SEQ_ID_MAX: u64 = i64::MAX as u64;
/// The priority of a sender's profile: below the names in the conversation list, and above those of silent members.
const SENDER_PRIORITY: u64 = 1;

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
    /// `removed` set. An open stream has its text so far.
    pub fn messages(&self, conversation: ConversationId, page: Page, limit: u32) -> Result<Vec<Record>, StoreError> {
        self.read(|tables| {
            let stored = match page {
                Page::Newest => tables.messages_before(conversation, SeqId(SEQ_ID_MAX), limit),
                Page::Before(seq) => tables.messages_before(conversation, seq, limit),
                Page::After(seq) => tables.messages_after(conversation, seq, limit),
            };
            Ok(stored?.into_iter().map(|message| tables.with_streamed_text(message)).collect())
        })
    }

    /// Returns one stored message.
    pub fn message(&self, conversation: ConversationId, seq: SeqId) -> Result<Option<Record>, StoreError> {
        self.read(|tables| {
            Ok(tables.find_message(conversation, seq)?.map(|message| tables.with_streamed_text(message)))
        })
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
            for &(conversation, seq) in &expired {
                tables.note_message_change(conversation);
                tables.erase_quotes_of(conversation, seq)?;
            }
            if tables.database.execute("DELETE FROM unconfirmed WHERE expires_at <= ?1", (tables.now.0,))? > 0 {
                tables.count_removal()?;
            }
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
        page: ThreadedPage,
    ) -> Result<Option<usize>, StoreError> {
        self.write(|tables| {
            let is_current =
                |row: &ConversationRow| row.oldest == from.next() && page.head >= row.last_change.max(from);
            let Some(mut row) = tables.find_conversation(conversation)?.filter(is_current) else { return Ok(None) };
            (row.oldest, row.highest) = (page.next_from.unwrap_or_default().next(), row.highest.max(from));
            tables.save_conversation(&row)?;
            tables.changed().timelines.insert(conversation);
            let mut added = 0;
            for record in page.records.into_iter().filter(is_stored_itself) {
                added += usize::from(tables.add_message(&row, record.clone())?);
                tables.save_thread_and_call(&record, &page.roots)?;
            }
            Ok(Some(added))
        })
    }
}

impl Tables<'_> {
    /// Stores a message from the server, unless it has expired or the user has hidden it. Returns whether the message
    /// was stored.
    pub(super) fn add_message(&self, row: &ConversationRow, mut message: Record) -> Result<bool, StoreError> {
        let is_expired = message.expires_at != TimeMs(0) && message.expires_at <= self.now;
        if is_expired || !row.shows(message.seq_id) {
            return Ok(false);
        }
        self.correct_quote(&mut message)?;
        self.want_profile(message.sender, SENDER_PRIORITY)?;
        want_nickname(self.database, &message)?;
        if let Some(change) = &message.membership {
            let mut users = change.joined.iter().chain(&change.left).chain([&change.actor]);
            users.try_for_each(|&user| self.want_profile(user, 0))?;
        }
        self.save_message(&message)?;
        Ok(true)
    }

    /// Inserts or replaces a message, and its entry in the search index.
    pub(super) fn save_message(&self, message: &Record) -> Result<(), StoreError> {
        let (author, quoted_author) = authors_of(message);
        quoted_author.map_or(Ok(()), |user| self.want_profile(UserId(user.cast_unsigned()), 0))?;
        let is_waiting = self.note_if_waiting(message);
        let id = self.database.query_row(
            "INSERT INTO messages (conversation, seq_id, sent_at, expires_at, quoted_seq_id, is_countable, \
                 is_incoming, mentions_user, is_changed, wire, is_streaming, author, quoted_author, is_waiting) \
             VALUES (?1, ?2, ?3, nullif(?4, 0), ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?15) \
             ON CONFLICT (conversation, seq_id) DO UPDATE \
             SET expires_at = nullif(?4, 0), quoted_seq_id = ?5, is_incoming = ?7, mentions_user = ?8, \
                 is_changed = is_changed OR ?9, wire = ?10, is_streaming = ?11, author = ?12, quoted_author = ?13, \
                 thread = iif(?14, NULL, thread), call = iif(?14, NULL, call), is_waiting = ?15 \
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
                message.stream_state() == Some(StreamState::Open),
                author,
                quoted_author,
                message.removed,
                is_waiting,
            ],
            |row| row.get::<_, i64>(0),
        )?;
        self.note_message_change(message.conversation);
        index_message(self.database, id, message)
    }

    /// Returns whether a record waits for its key, and if so wakes the client, whose read then waits for this transaction.
    pub(super) fn note_if_waiting(&self, record: &Record) -> bool {
        let is_waiting = record.unreadable() == Some(Unreadable::Waiting);
        if is_waiting {
            self.waiting.notify_one();
        }
        is_waiting
    }

    /// Deletes the messages that were trimmed, that the user has cleared, or that they have just hidden.
    pub(super) fn delete_invisible_messages(
        &self,
        state: &Conversation,
        newly_hidden: impl IntoIterator<Item = SeqId>,
    ) -> Result<(), StoreError> {
        self.note_message_change(state.conversation);
        let sql = "DELETE FROM messages WHERE conversation = ?1 AND seq_id < ?2";
        self.execute(sql, (state.conversation.to_bytes(), state.visible_from.0))?;
        self.replace_quotes(state.conversation, SeqId(1)..=SeqId(state.visible_from.0.saturating_sub(1)), "")?;
        newly_hidden.into_iter().try_for_each(|seq| {
            self.delete_message(state.conversation, seq)?;
            self.erase_quotes_of(state.conversation, seq)
        })
    }

    pub(super) fn delete_message(&self, conversation: ConversationId, seq: SeqId) -> Result<(), StoreError> {
        self.note_message_change(conversation);
        self.execute("DELETE FROM messages WHERE conversation = ?1 AND seq_id = ?2", (conversation.to_bytes(), seq.0))
    }

    pub(super) fn delete_messages_after(&self, conversation: ConversationId, seq: SeqId) -> Result<(), StoreError> {
        self.note_message_change(conversation);
        self.execute("DELETE FROM messages WHERE conversation = ?1 AND seq_id > ?2", (conversation.to_bytes(), seq.0))
    }

    /// Notes a change to a history, which can also change the conversation's preview and unread counts.
    pub(super) fn note_message_change(&self, conversation: ConversationId) {
        let mut changed = self.changed();
        changed.timelines.insert(conversation);
        changed.conversations.insert(conversation);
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

    /// Lists the stored membership and group changes after the record `seq`.
    pub(super) fn announcements_after(&self, id: ConversationId, seq: SeqId) -> Result<Vec<Record>, StoreError> {
        let sql =
            "SELECT wire FROM messages WHERE conversation = ?1 AND seq_id > ?2 AND NOT is_countable ORDER BY seq_id";
        self.query_all(sql, (id.to_bytes(), seq.0), decode_record)
    }

    pub(super) fn messages_before(
        &self,
        id: ConversationId,
        seq: SeqId,
        limit: u32,
    ) -> Result<Vec<Record>, StoreError> {
        let sql = "SELECT wire FROM messages WHERE conversation = ?1 AND seq_id < ?2 AND ifnull(expires_at > ?3, 1) \
                   ORDER BY seq_id DESC LIMIT ?4";
        let params = (id.to_bytes(), seq.0.min(SEQ_ID_MAX), self.now.0, limit);
        let mut messages = self.query_all(sql, params, decode_record)?;
        messages.reverse();
        Ok(messages)
    }
}

/// Whether a record gets a row of its own. Edits, reactions and recalls only change the row of their message, and
/// a record about a key log changes none.
pub(super) fn is_stored_itself(record: &Record) -> bool {
    record.change.is_none()
        && record.recalled.is_none()
        && (record.kind != RecordKind::KEYS || record.begins_encryption())
}

pub(super) fn decode_position(row: &rusqlite::Row<'_>) -> rusqlite::Result<(ConversationId, SeqId)> {
    Ok((ConversationId::from_bytes(row.get(0)?), SeqId(row.get(1)?)))
}
