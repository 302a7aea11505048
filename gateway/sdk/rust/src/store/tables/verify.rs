//! Makes stored messages agree with the server's history, after changes that no record has brought.
//!
//! History omits whatever happened while the user was not a member and, on servers before 0.3.0, whatever lies between
//! expired messages. A recall or an edit in such a hole never arrives. A conversation's row therefore notes the range
//! of messages that the hole may have changed, and the client works through it, newest first and a page at a time.
//!
//! Invariant: a page is used only if it was read after the newest change that the store knows of.

use std::collections::BTreeSet;

use skein_ids::{ConversationId, SeqId};

use super::conversation_row::ConversationRow;
use super::conversations::decode_row;
use super::messages::{decode_position, is_stored_itself};
use super::{Store, StoreError, Tables};
use crate::{HistoryPage, HistoryQuery, Interest, Record};

/// Number of records that one request compares. A page is small, because other replies wait behind it on a slow link.
const PAGE_RECORDS: u32 = 50;
/// The widest range that a request names. Servers refuse very wide ranges, but not open-ended ones.
const RANGE_RECORDS_MAX: u64 = 10_000;

impl Store {
    /// Notes the holes at the ends of the conversations in `interest`, which no later record reveals. Call it once the
    /// session has delivered all that it can get.
    pub(in crate::store) fn note_trailing_holes(&self, interest: &Interest) -> Result<(), StoreError> {
        self.write(|tables| {
            for mut row in tables.query_all("SELECT * FROM conversations WHERE is_behind", [], decode_row)? {
                if interest.includes(row.state.conversation) {
                    row.pass_over_rest();
                    tables.changed().timelines.insert(row.state.conversation);
                    tables.save_conversation(&row)?;
                }
            }
            Ok(())
        })
    }

    /// Returns the request for the next page to compare. Conversations take turns at random, so that an unavailable one
    /// does not hold up the others.
    pub(in crate::store) fn next_verification(&self) -> Result<Option<HistoryQuery>, StoreError> {
        let sql = "SELECT * FROM conversations WHERE unverified_to IS NOT NULL ORDER BY random() LIMIT 1";
        let row = self.read(|tables| tables.query_first(sql, [], decode_row))?;
        Ok(row.and_then(|row| {
            let (first, from) = row.unverified?;
            let first = first.max(row.oldest).min(from);
            let to = if from.0 - first.0 < RANGE_RECORDS_MAX { first } else { SeqId(0) };
            Some(HistoryQuery {
                conversation: row.state.conversation,
                from,
                to,
                limit: PAGE_RECORDS,
                newest_first: true,
            })
        }))
    }

    /// Applies the answer to a request from [`Store::next_verification`]. Without a page, the server has refused the
    /// request for good, and the messages stay as they are.
    pub(in crate::store) fn verify(&self, query: HistoryQuery, page: Option<HistoryPage>) -> Result<(), StoreError> {
        self.write(|tables| {
            let Some(mut row) = tables.find_conversation(query.conversation)? else { return Ok(()) };
            let Some((first, last)) = row.unverified.filter(|&(_, last)| last == query.from) else { return Ok(()) };
            let first = first.max(row.oldest).max(query.to);
            row.unverified = None;
            if let Some(page) = page {
                if page.head < row.last_change.max(last) {
                    return Ok(());
                }
                let rest = page.next_from.filter(|&next| next >= first);
                tables.reconcile(&row, (rest.map_or(first, SeqId::next), last.min(row.highest)), page.records)?;
                row.unverified = rest.map(|next| (first, next));
            }
            tables.save_conversation(&row)
        })
    }

    /// Lists at most `limit` single messages that must be read from the server again.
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
            tables.reconcile(&row, (seq, seq), page.records)
        })
    }
}

impl Tables<'_> {
    pub(super) fn mark_message_stale(&self, conversation: ConversationId, seq: SeqId) -> Result<(), StoreError> {
        let sql = "UPDATE messages SET is_stale = 1 WHERE conversation = ?1 AND seq_id = ?2";
        self.execute(sql, (conversation.to_bytes(), seq.0))
    }

    /// Makes the stored messages from `first` to `last` equal to `records`, which are all that the server shows of that
    /// range. Stored announcements stay, because history also omits those that merely lie between expired messages.
    fn reconcile(
        &self,
        row: &ConversationRow,
        (first, last): (SeqId, SeqId),
        records: Vec<Record>,
    ) -> Result<(), StoreError> {
        let conversation = row.state.conversation;
        let range = (conversation.to_bytes(), first.0, last.0);
        let sql = "SELECT seq_id FROM messages WHERE conversation = ?1 AND seq_id BETWEEN ?2 AND ?3 AND is_countable";
        let mut gone = BTreeSet::from_iter(self.query_all(sql, range, |found| Ok(SeqId(found.get(0)?)))?);
        let mut recalled = Vec::new();
        let is_compared = |record: &Record| {
            record.conversation == conversation && (first..=last).contains(&record.seq_id) && is_stored_itself(record)
        };
        for record in records.into_iter().filter(is_compared) {
            let seq = record.seq_id;
            recalled.extend(record.removed.then_some(seq));
            if self.replace_message(row, record)? {
                gone.remove(&seq);
            }
        }
        gone.iter().try_for_each(|&seq| self.delete_message(conversation, seq))?;
        gone.iter().chain(&recalled).try_for_each(|&seq| self.erase_quotes_of(conversation, seq))?;
        let sql = "UPDATE messages SET is_stale = 0 WHERE conversation = ?1 AND seq_id BETWEEN ?2 AND ?3 AND is_stale";
        self.execute(sql, range)
    }

    /// Stores the server's version of a message. Returns false if that version is not to be shown.
    fn replace_message(&self, row: &ConversationRow, message: Record) -> Result<bool, StoreError> {
        match self.find_message(message.conversation, message.seq_id)? {
            Some(stored) if stored == message => return Ok(true),
            Some(_) => self.count_removal()?,
            None => {}
        }
        self.add_message(row, message)
    }
}
