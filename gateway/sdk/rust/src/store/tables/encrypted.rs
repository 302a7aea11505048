//! The table `encrypted`: the conversations that take no plaintext.
//!
//! Invariant: a conversation never leaves the table while the store has its user's messages, and its start only moves back.

use std::collections::BTreeMap;

use skein_ids::{ConversationId, SeqId};

use super::messages::{SEQ_ID_MAX, decode_position};
use super::{Store, StoreError};

impl Store {
    /// Returns the record from which a conversation is encrypted, if it is. Mark its earlier messages as not encrypted.
    pub fn encrypted_from(&self, conversation: ConversationId) -> Result<Option<SeqId>, StoreError> {
        let sql = "SELECT from_seq_id FROM encrypted WHERE id = ?1";
        self.read(|tables| tables.query_first(sql, (conversation.to_bytes(),), |row| row.get(0).map(SeqId)))
    }

    pub(in crate::store) fn encrypted_conversations(&self) -> Result<BTreeMap<ConversationId, SeqId>, StoreError> {
        let rows =
            self.read(|tables| tables.query_all("SELECT id, from_seq_id FROM encrypted", [], decode_position))?;
        Ok(BTreeMap::from_iter(rows))
    }

    pub(in crate::store) fn mark_encrypted(
        &self,
        conversations: &BTreeMap<ConversationId, SeqId>,
    ) -> Result<(), StoreError> {
        let sql = "INSERT INTO encrypted VALUES (?1, ?2) ON CONFLICT DO UPDATE SET from_seq_id = min(from_seq_id, ?2)";
        self.write(|tables| {
            for (conversation, from) in conversations {
                tables.execute(sql, (conversation.to_bytes(), from.0.min(SEQ_ID_MAX)))?;
                tables.note_message_change(*conversation);
            }
            Ok(())
        })
    }
}
