//! Conversations outside the device's interest, for which the server sends only the newest seq_id.
//!
//! Their records are not skipped. They are read once the conversation is wanted, or a later record of it arrives.
//!
//! Invariant: while any record is withheld, the whole session cursor stays where it is, because the server does not say
//! to which shard such a record belongs. So a later connection reports the conversation again.

use skein_ids::ConversationId;

use super::{Backlog, GAP_GRACE_MS, Inbox};
use crate::{Event, Head, Interest};

impl Inbox {
    /// Selects the conversations whose missing records are read, and the one to read first. The preferred conversation
    /// and the user's system log are read whatever `interest` says.
    pub fn select(&mut self, interest: Interest, preferred: Option<ConversationId>, now_ms: u64) {
        (self.interest, self.preferred) = (interest, preferred);
        let wanted: Vec<_> = self.withheld.iter().copied().filter(|&one| self.is_wanted(one)).collect();
        for conversation in wanted {
            self.open_gap_if_records_missing(conversation, 1, now_ms);
        }
    }

    /// Handles the newest seq_ids of conversations whose messages the server has not pushed.
    pub fn heads(&mut self, heads: Vec<Head>, now_ms: u64, out: &mut Vec<Event>) {
        for head in heads {
            let state = self.conversations.entry(head.conversation).or_default();
            if head.seq_id.0 <= state.head {
                continue;
            }
            state.head = head.seq_id.0;
            if self.backlog == Backlog::All {
                state.next = state.next.max(1);
            }
            self.withheld.insert(head.conversation);
            self.open_gap_if_records_missing(head.conversation, 1, now_ms + GAP_GRACE_MS);
            // If the records are being read, the application learns of them in order.
            if self.conversations.get(&head.conversation).is_some_and(|state| state.gap.is_none()) {
                out.push(Event::Head(head));
            }
        }
    }

    pub(super) fn is_wanted(&self, conversation: ConversationId) -> bool {
        self.interest.includes(conversation)
            || self.preferred == Some(conversation)
            || conversation == ConversationId::system(self.user)
    }

    /// Notes that a conversation has no missing records any more.
    pub(super) fn release_withheld(&mut self, conversation: ConversationId, out: &mut Vec<Event>) {
        if self.withheld.remove(&conversation) && self.withheld.is_empty() {
            let slots: Vec<u32> = self.slots.keys().copied().collect();
            for slot in slots {
                self.advance_cursor(slot, out);
            }
        }
    }
}
