//! Makes stored messages agree with the server's history, after changes that no record has brought.
//!
//! History omits whatever happened while the user was not a member and, on servers before 0.3.0, whatever lies between
//! expired messages. A recall or an edit in such a hole never arrives. A conversation's row therefore notes the range
//! of messages that the hole may have changed, and the client works through it, newest first and a page at a time.
//!
//! Invariant: a page is used only if it was read after the newest change that the store knows of.

use std::collections::BTreeSet;

use skein_ids::{ConversationId, RecordKind, SeqId};

use super::conversation_row::ConversationRow;
use super::conversations::decode_row;
use super::messages::{decode_position, is_stored_itself};
use super::{Store, StoreError, Tables, encode_skipped};
use crate::{HistoryQuery, Interest, Record, ThreadedPage};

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
                    let last_hole = row.last_hole;
                    row.pass_over_rest();
                    if row.last_hole != last_hole {
                        tables.mark_nicknames_stale(row.state.conversation)?;
                    }
                    tables.changed().timelines.insert(row.state.conversation);
                    tables.save_conversation(&row)?;
                }
            }
            Ok(())
        })
    }

    /// Returns the request for the next page to compare. Conversations take turns at random.
    pub(in crate::store) fn next_verification(
        &self,
        skipped: &[ConversationId],
    ) -> Result<Option<HistoryQuery>, StoreError> {
        let sql = "SELECT * FROM conversations WHERE unverified_to IS NOT NULL AND instr(?1, id) = 0 \
                   ORDER BY random() LIMIT 1";
        let row = self.read(|tables| tables.query_first(sql, (encode_skipped(skipped),), decode_row))?;
        Ok(row.and_then(|row| row.unverified.map(|(first, from)| page_query(&row, first, from))))
    }

    /// Applies the answer to a request from [`Store::next_verification`]. Without a page, the server has refused the
    /// request for good, and the messages stay as they are.
    pub(in crate::store) fn verify(&self, query: HistoryQuery, page: Option<ThreadedPage>) -> Result<(), StoreError> {
        self.write(|tables| {
            let Some(mut row) = tables.find_conversation(query.conversation)? else { return Ok(()) };
            let Some((first, last)) = row.unverified.filter(|&(_, last)| last == query.from) else { return Ok(()) };
            row.unverified = None;
            if let Some(page) = page {
                if page.head < row.last_change.max(last) {
                    return Ok(());
                }
                let floor = row.oldest.max(first);
                row.unverified = tables.compare_page(&row, floor, query, page)?.map(|next| (floor, next));
            }
            tables.save_conversation(&row)
        })
    }

    /// Lists at most `limit` single messages that must be read from the server again.
    pub(in crate::store) fn stale_messages(
        &self,
        skipped: &[ConversationId],
        limit: u32,
    ) -> Result<Vec<(ConversationId, SeqId)>, StoreError> {
        let sql = "SELECT conversation, seq_id FROM messages WHERE is_stale AND instr(?1, conversation) = 0 LIMIT ?2";
        self.read(|tables| tables.query_all(sql, (encode_skipped(skipped), limit), decode_position))
    }

    /// Replaces an outdated local message with the server's version from the history page `page`. Deletes the message
    /// if the server no longer shows it. If the page is itself outdated, the message stays marked as stale.
    pub(in crate::store) fn refresh_message(
        &self,
        (conversation, seq): (ConversationId, SeqId),
        page: ThreadedPage,
    ) -> Result<(), StoreError> {
        self.write(|tables| tables.refresh_message((conversation, seq), page))
    }
}

impl Tables<'_> {
    pub(super) fn refresh_message(
        &self,
        (conversation, seq): (ConversationId, SeqId),
        page: ThreadedPage,
    ) -> Result<(), StoreError> {
        let row = self.find_or_new_conversation(conversation)?;
        if page.head < row.last_change.max(seq) {
            return Ok(());
        }
        self.reconcile(&row, (seq, seq), page)
    }

    /// Applies the answer to a [`page_query`]. Returns the seq_id at which to go on, unless `first` has been reached.
    pub(super) fn compare_page(
        &self,
        row: &ConversationRow,
        first: SeqId,
        query: HistoryQuery,
        page: ThreadedPage,
    ) -> Result<Option<SeqId>, StoreError> {
        // The range may have grown since the request was made.
        let beyond = (query.to > first).then(|| SeqId(query.to.0 - 1));
        let rest = page.next_from.or(beyond).filter(|&next| next >= first);
        self.reconcile(row, (rest.map_or(first, SeqId::next), query.from.min(row.highest)), page)?;
        Ok(rest)
    }

    pub(super) fn mark_message_stale(&self, conversation: ConversationId, seq: SeqId) -> Result<(), StoreError> {
        let sql = "UPDATE messages SET is_stale = 1 WHERE conversation = ?1 AND seq_id = ?2";
        self.execute(sql, (conversation.to_bytes(), seq.0))
    }

    /// Makes the stored messages from `first` to `last` equal to those of `page`, which are all that the server shows
    /// of that range. Stored announcements stay, because history also omits those that merely lie between expired
    /// messages.
    fn reconcile(
        &self,
        row: &ConversationRow,
        (first, last): (SeqId, SeqId),
        page: ThreadedPage,
    ) -> Result<(), StoreError> {
        let conversation = row.state.conversation;
        let range = (conversation.to_bytes(), first.0, last.0);
        let sql = "SELECT seq_id FROM messages WHERE conversation = ?1 AND seq_id BETWEEN ?2 AND ?3 AND is_countable";
        let mut gone = BTreeSet::from_iter(self.query_all(sql, range, |found| Ok(SeqId(found.get(0)?)))?);
        let (mut recalled, mut edited, mut returned) = (Vec::new(), Vec::new(), Vec::new());
        let is_compared = |record: &Record| {
            record.conversation == conversation && (first..=last).contains(&record.seq_id) && is_stored_itself(record)
        };
        for record in page.records.into_iter().filter(is_compared) {
            let seq = record.seq_id;
            recalled.extend(record.removed.then_some(seq));
            let stored = self.find_message(conversation, seq)?;
            let has_returned = !record.removed && stored.as_ref().is_none_or(|stored| stored.removed);
            let is_edited = record.changes.edits > 0 || stored.as_ref().is_some_and(|stored| stored.changes.edits > 0);
            if self.replace_message(row, stored, record.clone())? {
                self.save_thread_and_call(&record, &page.roots)?;
                gone.remove(&seq);
                returned.extend(has_returned.then_some(seq));
                edited.extend((is_edited || record.kind == RecordKind::MERGED).then_some(record));
            }
        }
        edited.iter().try_for_each(|message| self.update_quotes_of(message.seq_id, message))?;
        gone.iter().try_for_each(|&seq| self.delete_message(conversation, seq))?;
        gone.iter().chain(&recalled).try_for_each(|&seq| self.erase_quotes_of(conversation, seq))?;
        let sql = "UPDATE messages SET is_stale = 0 WHERE conversation = ?1 AND seq_id BETWEEN ?2 AND ?3 AND is_stale";
        self.execute(sql, range)?;
        // Only the server knows whether a quote gets its text back with its original.
        let sql = "UPDATE messages SET is_stale = 1 WHERE conversation = ?1 AND quoted_seq_id = ?2";
        returned.iter().try_for_each(|seq| self.execute(sql, (conversation.to_bytes(), seq.0)))
    }

    /// Stores the server's version of a message. Returns false if that version is not to be shown.
    fn replace_message(
        &self,
        row: &ConversationRow,
        stored: Option<Record>,
        mut message: Record,
    ) -> Result<bool, StoreError> {
        // A quote that has lost its text, as when its original expired, does not get it back while that is gone.
        if let Some(quote) = &mut message.extras.reply_to
            && let Some(known) = stored.as_ref().and_then(|stored| stored.extras.reply_to.as_ref())
            && known.seq_id == quote.seq_id
            && known.preview.is_empty()
            && self.find_message(message.conversation, SeqId(quote.seq_id))?.is_none_or(|original| original.removed)
        {
            quote.preview.clear();
        }
        match stored {
            Some(stored) if stored == message => return Ok(true),
            Some(_) => self.count_removal()?,
            None => {}
        }
        self.add_message(row, message)
    }
}

/// The request for the newest page of the stored records from `first` to `from`.
pub(super) fn page_query(row: &ConversationRow, first: SeqId, from: SeqId) -> HistoryQuery {
    let first = first.max(row.oldest).min(from);
    let to = if from.0 - first.0 < RANGE_RECORDS_MAX { first } else { SeqId(0) };
    HistoryQuery { conversation: row.state.conversation, from, to, limit: PAGE_RECORDS, newest_first: true }
}
