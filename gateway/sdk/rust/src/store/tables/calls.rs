//! The column `call` of the table `messages`, which has the `extras.call` of a call's message.
//!
//! Invariant: an edit record only raises the state, because a message from history may already have a later one.

use prost::Message;
use skein_ids::{ConversationId, SeqId};
use skein_model::CallInfo;

use super::codec::decode_column;
use super::messages::SEQ_ID_MAX;
use super::{Store, StoreError, Tables};
use crate::{CallSummary, MessageChange, Record};

impl Store {
    /// The call that a stored message stands for. Word such a message in the user's language, and neither mark it as
    /// edited nor offer to edit it.
    pub fn call(&self, conversation: ConversationId, seq: SeqId) -> Result<Option<CallSummary>, StoreError> {
        self.read(|tables| Ok(tables.find_call(conversation, seq)?.map(CallSummary::from)))
    }
}

impl Tables<'_> {
    /// Stores the call of a message, or of the message that `record` edits.
    pub(super) fn save_call(&self, record: &Record, call: CallInfo) -> Result<(), StoreError> {
        let (conversation, seq) =
            (record.conversation, record.change.as_ref().map_or(record.seq_id, MessageChange::seq_id));
        let is_outdated = |known: CallInfo| record.change.is_some() && known.state > call.state;
        if self.find_call(conversation, seq)?.is_some_and(is_outdated) {
            return Ok(());
        }
        // A removed message has no author.
        let sql = "UPDATE messages SET call = ?3 \
                   WHERE conversation = ?1 AND seq_id = ?2 AND author IS NOT NULL AND call IS NOT ?3";
        if self.database.execute(sql, (conversation.to_bytes(), seq.0.min(SEQ_ID_MAX), call.encode_to_vec()))? > 0 {
            self.note_message_change(conversation);
        }
        Ok(())
    }

    fn find_call(&self, conversation: ConversationId, seq: SeqId) -> Result<Option<CallInfo>, StoreError> {
        let sql = "SELECT call FROM messages WHERE conversation = ?1 AND seq_id = ?2 AND call IS NOT NULL";
        self.query_first(sql, (conversation.to_bytes(), seq.0.min(SEQ_ID_MAX)), |row| decode_column(row, 0, Ok))
    }
}
