//! Conversations whose missing records cannot be read, as when the server's copy is damaged.
//!
//! Invariant: such a conversation delays only its own later records. Its gap stays open and holds back the session
//! cursor, so the records are delivered once the server returns them, on this connection or a later one.

use std::collections::BTreeSet;

use skein_ids::{ConversationId, SeqId};

use super::{BEHIND_RETRY_MS, Fill, Inbox};
use crate::Event;
use crate::session::UnreadableHeads;

/// After this many failed reads in a row, the catch-up no longer waits for the conversation.
const AWAITED_FAILURES_MAX: u32 = 3;
/// The longest pause between two reads of a conversation that keep failing.
const RETRY_DELAY_MS_MAX: u64 = 30_000;

impl Inbox {
    /// Handles a history read that has failed for a reason that lies in its conversation. It is repeated less and less
    /// often.
    pub fn failed(&mut self, fill: Fill, now_ms: u64, out: &mut Vec<Event>) {
        let gap = self.conversations.get_mut(&fill.conversation).and_then(|state| state.gap.as_mut());
        let Some(gap) = gap.filter(|_| fill.generation == self.generation) else { return };
        let delay_ms = (BEHIND_RETRY_MS << gap.failures.min(16)).min(RETRY_DELAY_MS_MAX);
        gap.failures = gap.failures.saturating_add(1);
        if gap.failures >= AWAITED_FAILURES_MAX {
            self.unreadable.insert(fill.conversation);
        }
        self.deliver_buffered_and_update_gap(fill.conversation, true, now_ms + delay_ms, out);
        self.report_caught_up(out);
    }

    /// The conversations whose reads keep failing.
    pub fn unreadable(&self) -> &BTreeSet<ConversationId> {
        &self.unreadable
    }

    pub(in crate::session) fn unreadable_heads(&self) -> UnreadableHeads {
        self.unreadable.iter().filter_map(|id| Some((*id, SeqId(self.conversations.get(id)?.head)))).collect()
    }
}
