//! Tracks the latest seq_id that a connection has received in each conversation, so that no record is pushed twice.
//!
//! The table has a size limit, and is emptied when it is full. After that, a conversation's absence from the table no
//! longer proves that none of its records were pushed.

use hashbrown::HashMap;
use logstore::id::{ConversationId, SeqId};

/// Maximum number of conversations for which a connection remembers the last seq_id delivered.
pub(super) const CONVERSATIONS_MAX: usize = 4096;

/// One connection's delivery position in one conversation.
#[derive(Clone, Copy)]
pub(super) struct ConversationPosition {
    /// The newest record that was pushed to the connection or skipped. The next live record must follow it.
    pub(super) last: SeqId,
    /// Records up to this seq_id are never pushed again. Any later records, up to `last`, are messages that the client
    /// itself sent on this connection, so they were not pushed to it.
    pub(super) pushed: SeqId,
}

/// The latest seq_id that one connection has received in each conversation.
#[derive(Default)]
pub(super) struct ConversationPositions {
    table: HashMap<ConversationId, ConversationPosition>,
    has_forgotten: bool,
}

impl ConversationPositions {
    pub(super) fn get(&self, conversation: ConversationId) -> Option<ConversationPosition> {
        self.table.get(&conversation).copied()
    }

    /// Whether the table of per-conversation delivery positions was ever emptied. If so, a conversation's absence from
    /// the table does not prove that the client has been sent none of its records.
    pub(super) fn was_ever_cleared(&self) -> bool {
        self.has_forgotten
    }

    /// Records that the client knows about the record with seq_id `seq`. The client was sent either the record itself,
    /// or a conversation summary or latest-seq_id update that covers it.
    pub(super) fn mark_pushed(&mut self, conversation: ConversationId, seq: SeqId) {
        let position = self.advance(conversation, seq);
        position.pushed = position.pushed.max(seq);
    }

    /// The position in a conversation, if it is known.
    #[inline(always)]
    pub(super) fn get_mut(&mut self, conversation: ConversationId) -> Option<&mut ConversationPosition> {
        self.table.get_mut(&conversation)
    }

    /// Moves the position in a conversation to `seq`, unless it is further already.
    pub(super) fn advance(&mut self, conversation: ConversationId, seq: SeqId) -> &mut ConversationPosition {
        if self.table.len() >= CONVERSATIONS_MAX && !self.table.contains_key(&conversation) {
            self.table.clear();
            self.has_forgotten = true;
        }
        let first = ConversationPosition { last: seq, pushed: SeqId(seq.0.saturating_sub(1)) };
        let position = self.table.entry(conversation).or_insert(first);
        position.last = position.last.max(seq);
        position
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.table.len()
    }
}
