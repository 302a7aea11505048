//! The messages that follow history which the server cannot read.
//!
//! They are ordinary rows of `messages`, above their conversation's highest seq_id. That alone marks the gap, so it is
//! still known offline and after a restart, and it closes when the session has delivered the records before them.

use skein_ids::{ConversationId, SeqId};

use super::{Store, StoreError};
use crate::{Record, ThreadRoots};

impl Store {
    /// The first stored message after history that the server cannot read, as when its copy is damaged. Show the user
    /// that messages are missing before it. They arrive once the server is repaired.
    pub fn first_after_gap(&self, conversation: ConversationId) -> Result<Option<SeqId>, StoreError> {
        self.read(|tables| {
            let Some(row) = tables.find_conversation(conversation)? else { return Ok(None) };
            Ok(tables.messages_after(conversation, row.highest, 1)?.pop().map(|message| message.seq_id))
        })
    }

    /// The last stored message after history that the server cannot read.
    pub(in crate::store) fn last_after_gap(&self, conversation: ConversationId) -> Result<Option<SeqId>, StoreError> {
        self.read(|tables| {
            let Some(row) = tables.find_conversation(conversation)? else { return Ok(None) };
            let last = tables.messages_before(conversation, SeqId(u64::MAX), 1)?.pop();
            Ok(last.map(|message| message.seq_id).filter(|last| *last > row.highest))
        })
    }

    /// Stores a conversation's records, in order, that the session has yet to deliver. It applies them again when it
    /// does. Unless they join those that are stored after the gap, the gap grows over those.
    pub(in crate::store) fn apply_past_gap(
        &self,
        records: &[Record],
        roots: &ThreadRoots,
        is_joined: bool,
    ) -> Result<(), StoreError> {
        self.write(|tables| {
            if let Some(first) = records.first().filter(|_| !is_joined) {
                let highest = tables.find_or_new_conversation(first.conversation)?.highest;
                tables.delete_messages_after(first.conversation, highest)?;
            }
            for record in records {
                let mut row = tables.find_or_new_conversation(record.conversation)?;
                if record.seq_id > row.highest {
                    tables.dequeue_confirmed_message(record)?;
                    row.note_change(record);
                    row.advance_state(record, tables.user);
                    tables.apply_content(&row, record)?;
                    tables.save_thread_and_call(record, roots)?;
                    tables.save_conversation(&row)?;
                }
            }
            Ok(())
        })
    }
}
