//! Threads, which are derived from the table `messages`.
//!
//! A reply is later than its root, and the stored history is contiguous. So a store that has a root has all of its
//! replies, and counts them itself. Whatever removes a message, be it a recall, an expiry or an erasure, therefore
//! corrects the count.

use skein_ids::{ConversationId, SeqId};

use super::codec::decode_record;
use super::messages::SEQ_ID_MAX;
use super::{Page, Store, StoreError, Tables};
use crate::{Record, ThreadRoots, ThreadSummary};

/// The rows of the replies in the conversation `?1` to the root `?2` that have not expired at the time `?3`.
const FROM_REPLIES: &str =
    "FROM messages INDEXED BY thread_replies WHERE conversation = ?1 AND thread = ?2 AND ifnull(expires_at > ?3, 1)";

impl Store {
    /// The root of the thread in which a stored message is a reply.
    pub fn thread_root(&self, conversation: ConversationId, seq: SeqId) -> Result<Option<SeqId>, StoreError> {
        self.read(|tables| tables.find_thread_root(conversation, seq))
    }

    /// Like [`Store::messages`], for the message `root` and its replies. Removed replies are left out.
    pub fn thread(
        &self,
        conversation: ConversationId,
        root: SeqId,
        page: Page,
        limit: u32,
    ) -> Result<Vec<Record>, StoreError> {
        let (after, before, order) = match page {
            Page::Newest => (0, SEQ_ID_MAX, "DESC"),
            Page::Before(seq) => (0, seq.0.min(SEQ_ID_MAX), "DESC"),
            Page::After(seq) => (seq.0.min(SEQ_ID_MAX), SEQ_ID_MAX, "ASC"),
        };
        let sql =
            format!("SELECT wire {FROM_REPLIES} AND seq_id > ?4 AND seq_id < ?5 ORDER BY seq_id {order} LIMIT ?6");
        self.read(|tables| {
            let params = (conversation.to_bytes(), root.0.min(SEQ_ID_MAX), tables.now.0, after, before, limit);
            let mut messages = tables.query_all(&sql, params, decode_record)?;
            if let Some(root) = tables.find_message(conversation, root)?.filter(|_| after < root.0 && root.0 < before) {
                messages.insert(if matches!(page, Page::After(_)) { 0 } else { messages.len() }, root);
            }
            messages.truncate(limit as usize);
            messages.sort_by_key(|message| message.seq_id);
            Ok(messages.into_iter().map(|message| tables.with_streamed_text(message)).collect())
        })
    }

    /// The number of replies to a message, and the newest one. `None` if it has none, or if the thread
    /// [began before the stored history](Store::has_older_in_thread).
    pub fn thread_summary(
        &self,
        conversation: ConversationId,
        root: SeqId,
    ) -> Result<Option<ThreadSummary>, StoreError> {
        let sql = format!("SELECT count(*), ifnull(max(seq_id), 0) {FROM_REPLIES}");
        self.read(|tables| {
            let params = (conversation.to_bytes(), root.0.min(SEQ_ID_MAX), tables.now.0);
            let (count, newest): (u32, u64) = tables.database.query_row(&sql, params, |row| row.try_into())?;
            if count == 0 || tables.has_older_in_thread(conversation, root)? {
                return Ok(None);
            }
            Ok(tables.find_message(conversation, SeqId(newest))?.map(|reply| ThreadSummary {
                count,
                newest: reply.seq_id,
                newest_sender: reply.sender,
                newest_at: reply.sent_at,
            }))
        })
    }

    /// Whether a thread began before the stored history. [`Client::read_thread`](crate::store::Client::read_thread)
    /// then reads it from the server.
    pub fn has_older_in_thread(&self, conversation: ConversationId, root: SeqId) -> Result<bool, StoreError> {
        self.read(|tables| tables.has_older_in_thread(conversation, root))
    }
}

impl Tables<'_> {
    /// Stores what a record that has just been applied cannot hold itself.
    pub(super) fn save_thread_and_call(&self, record: &Record, roots: &ThreadRoots) -> Result<(), StoreError> {
        self.save_thread_root(record, roots)?;
        roots.call_info_of(record).map_or(Ok(()), |call| self.save_call(record, call))
    }

    fn save_thread_root(&self, message: &Record, roots: &ThreadRoots) -> Result<(), StoreError> {
        let Some(root) = roots.of(message) else { return Ok(()) };
        let sql = "UPDATE messages SET thread = ?3 WHERE conversation = ?1 AND seq_id = ?2 AND thread IS NULL";
        if self.database.execute(sql, (message.conversation.to_bytes(), message.seq_id.0, root.0.min(SEQ_ID_MAX)))? > 0
        {
            self.note_message_change(message.conversation);
        }
        Ok(())
    }

    pub(super) fn find_thread_root(
        &self,
        conversation: ConversationId,
        seq: SeqId,
    ) -> Result<Option<SeqId>, StoreError> {
        let sql = "SELECT thread FROM messages WHERE conversation = ?1 AND seq_id = ?2 AND thread IS NOT NULL";
        self.query_first(sql, (conversation.to_bytes(), seq.0.min(SEQ_ID_MAX)), |row| Ok(SeqId(row.get(0)?)))
    }

    fn has_older_in_thread(&self, conversation: ConversationId, root: SeqId) -> Result<bool, StoreError> {
        let is_before = self.find_conversation(conversation)?.is_some_and(|row| row.has_older() && root < row.oldest);
        Ok(is_before && self.find_message(conversation, root)?.is_none())
    }
}
