//! Finds stored text that the server has removed without a record. A connected member gets a notice of that. For the
//! notices that this device has missed:
//!
//! - An erasure removes all that a user has written so far. So a *probe* reads their oldest stored message, and their
//!   oldest quote. If that text is gone, all stored messages with their text are compared with the server's (`verify`).
//! - A *sweep* compares a whole conversation, a page at a time. It finds recalls in a group that the user has left, and
//!   erased text that no probe stands for, such as that in a merged forward.
//!
//! Invariant: whatever was checked longest ago comes next, so a small budget still reaches all of a large store.

use rusqlite::Connection as Database;
use skein_ids::{ConversationId, SeqId, UserId};

use super::codec::decode_record;
use super::conversations::decode_row;
use super::messages::decode_position;
use super::nicknames::want_nickname;
use super::people::decode_user;
use super::verify::page_query;
use super::{Store, StoreError, Tables, encode_skipped};
use crate::{HistoryQuery, Record, Redacted, ThreadedPage};

impl Store {
    /// Lists at most `limit` users whose text is stored.
    pub(in crate::store) fn authors_to_probe(&self, limit: u32) -> Result<Vec<UserId>, StoreError> {
        let sql = "SELECT user FROM profiles \
                   WHERE EXISTS (SELECT 1 FROM messages WHERE author = user) \
                       OR EXISTS (SELECT 1 FROM messages WHERE quoted_author = user) \
                   ORDER BY audited_at LIMIT ?1";
        self.read(|tables| tables.query_all(sql, (limit,), decode_user))
    }

    /// Returns the messages that would show an erasure of `user`.
    pub(in crate::store) fn probes_of(
        &self,
        user: UserId,
        skipped: &[ConversationId],
    ) -> Result<Vec<(ConversationId, SeqId)>, StoreError> {
        self.read(|tables| {
            let find_oldest = |column: &str| {
                let sql = format!(
                    "SELECT conversation, seq_id FROM messages WHERE {column} = ?1 AND instr(?2, conversation) = 0 \
                     ORDER BY sent_at LIMIT 1"
                );
                tables.query_first(&sql, (user.0.cast_signed(), encode_skipped(skipped)), decode_position)
            };
            Ok(find_oldest("author")?.into_iter().chain(find_oldest("quoted_author")?).collect())
        })
    }

    /// Applies the server's version of a message from [`Store::probes_of`]. Returns whether it has lost text.
    pub(in crate::store) fn apply_probe(
        &self,
        (conversation, seq): (ConversationId, SeqId),
        page: ThreadedPage,
    ) -> Result<bool, StoreError> {
        self.write(|tables| {
            let Some(before) = tables.find_message(conversation, seq)? else { return Ok(false) };
            tables.refresh_message((conversation, seq), page)?;
            let Some(after) = tables.find_message(conversation, seq)? else { return Ok(false) };
            let (before, after) = (authors_of(&before), authors_of(&after));
            let erased = [before.0.filter(|_| after.0.is_none()), before.1.filter(|_| after.1.is_none())];
            erased.into_iter().flatten().try_for_each(|user| tables.distrust_text_of(user, None))?;
            Ok(before != after)
        })
    }

    pub(in crate::store) fn note_probed(&self, users: &[UserId]) -> Result<(), StoreError> {
        let sql = "UPDATE profiles SET audited_at = ?2 WHERE user = ?1";
        self.write(|tables| users.iter().try_for_each(|user| tables.execute(sql, (user.0.cast_signed(), tables.now.0))))
    }

    /// Lists at most `limit` conversations that the user has left or, without `has_left`, is still in.
    pub(in crate::store) fn conversations_to_sweep(
        &self,
        has_left: bool,
        limit: usize,
    ) -> Result<Vec<ConversationId>, StoreError> {
        let sql = "SELECT conversations.* FROM conversations LEFT JOIN sweeps ON conversation = id \
                   WHERE highest > 0 ORDER BY swept_at, last_time DESC";
        let rows = self.read(|tables| tables.query_all(sql, [], decode_row))?;
        let states = rows.into_iter().map(|row| row.state).filter(|state| state.active != has_left);
        Ok(states.map(|state| state.conversation).take(limit).collect())
    }

    /// Returns the request for the next page of a conversation's sweep, which begins with the newest messages.
    pub(in crate::store) fn next_sweep(
        &self,
        conversation: ConversationId,
    ) -> Result<Option<HistoryQuery>, StoreError> {
        let sql = "SELECT next_seq_id FROM sweeps WHERE conversation = ?1 AND next_seq_id IS NOT NULL";
        self.read(|tables| {
            let next = tables.query_first(sql, (conversation.to_bytes(),), |row| Ok(SeqId(row.get(0)?)))?;
            let row = tables.find_conversation(conversation)?;
            Ok(row.map(|row| page_query(&row, SeqId(1), next.unwrap_or(row.highest))))
        })
    }

    /// Applies the answer to a request from [`Store::next_sweep`]. Returns whether the sweep has more pages. If the
    /// server gave no page or an outdated one, the sweep passes over those messages.
    pub(in crate::store) fn apply_sweep(
        &self,
        query: HistoryQuery,
        page: Option<ThreadedPage>,
    ) -> Result<bool, StoreError> {
        self.write(|tables| {
            let Some(row) = tables.find_conversation(query.conversation)? else { return Ok(false) };
            let first = row.oldest.max(SeqId(1));
            let next = match page.filter(|page| page.head >= row.last_change.max(query.from)) {
                Some(page) => tables.compare_page(&row, first, query, page)?,
                None => Some(SeqId(query.from.0.saturating_sub(query.limit.into()))).filter(|&next| next >= first),
            };
            let sweep = (query.conversation.to_bytes(), next.map(|next| next.0), tables.now.0);
            tables.execute("REPLACE INTO sweeps VALUES (?1, ?2, ?3)", sweep)?;
            Ok(next.is_some())
        })
    }
}

impl Tables<'_> {
    /// Makes the client read again what a notice names.
    pub(super) fn apply_redaction(&self, notice: &Redacted) -> Result<(), StoreError> {
        notice.seq_ids.iter().try_for_each(|&seq| self.mark_message_stale(notice.conversation, seq))?;
        notice.user.map_or(Ok(()), |user| self.distrust_text_of(user.0.cast_signed(), Some(notice.conversation)))
    }

    /// Makes the client read everything again that holds a user's text, in one conversation or in all.
    fn distrust_text_of(&self, user: i64, only_in: Option<ConversationId>) -> Result<(), StoreError> {
        let key = (user, only_in.map(|conversation| conversation.to_bytes()));
        let sql = "SELECT conversation, min(seq_id), max(seq_id) FROM messages \
                   WHERE (author = ?1 OR quoted_author = ?1) AND ifnull(conversation = ?2, 1) GROUP BY conversation";
        let decode = |row: &rusqlite::Row<'_>| Ok((decode_position(row)?, SeqId(row.get(2)?)));
        for ((conversation, first), last) in self.query_all(sql, key, decode)? {
            if let Some(mut row) = self.find_conversation(conversation)? {
                row.mark_unverified(first, last);
                self.save_conversation(&row)?;
            }
        }
        self.execute("UPDATE nicknames SET is_stale = 1 WHERE user = ?1 AND ifnull(conversation = ?2, 1)", key)?;
        self.execute("UPDATE profiles SET read_at = 0 WHERE user = ?1", (user,))
    }
}

/// The columns `author` and `quoted_author` of a message.
pub(super) fn authors_of(message: &Record) -> (Option<i64>, Option<i64>) {
    let author = (message.kind.is_countable() && !message.removed).then_some(message.sender.0);
    let quote = message.extras.reply_to.as_ref().filter(|quote| !quote.preview.is_empty());
    let to_column = |user: Option<u64>| user.filter(|&user| user != 0).map(u64::cast_signed);
    (to_column(author), to_column(quote.map(|quote| quote.sender)))
}

/// Notes the authors of the messages of an earlier version's store, and asks for their nicknames.
pub(super) fn index_all_authors(database: &Database) -> Result<(), StoreError> {
    let mut statement = database.prepare("SELECT wire, id FROM messages ORDER BY id")?;
    let mut update = database.prepare("UPDATE messages SET author = ?2, quoted_author = ?3 WHERE id = ?1")?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        if let Ok(message) = decode_record(row) {
            let (author, quoted_author) = authors_of(&message);
            update.execute((row.get::<_, i64>(1)?, author, quoted_author))?;
            want_nickname(database, &message)?;
        }
    }
    let sql =
        "INSERT OR IGNORE INTO profiles (user) SELECT quoted_author FROM messages WHERE quoted_author IS NOT NULL";
    Ok(database.execute_batch(sql)?)
}
