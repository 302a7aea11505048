//! Check 13, unread counts: each replica's count matches a recount of the log.

use logstore::id::SeqId;

use crate::torture::conversation_history::{ConversationHistory, ObservedUnreadCount};
use crate::torture::finding::{Finding, Findings};

/// The most unread records for which a replica's unread count is exact. Above this, the count is only a lower
/// bound, so it is not checked.
const EXACT_UNREAD_COUNT_MAX: u64 = 100_000;

pub fn check(history: &ConversationHistory<'_>, findings: &mut Findings) {
    for reported in &history.unread {
        let first = reported.above.next().max(history.joined_at(reported.user));
        let records = (reported.head.0 + 1).saturating_sub(first.0);
        if records > EXACT_UNREAD_COUNT_MAX {
            continue;
        }
        let counted = count_unread_from_log(history, reported, first);
        if counted != reported.messages {
            let &ObservedUnreadCount { user, replica, messages, .. } = reported;
            findings.add(Finding::Miscounted { conversation: history.conversation, user, replica, messages, counted });
        }
    }
}

/// Counts the messages that other users sent, starting at the seq_id `first`. Membership changes do not count. Neither
/// do records that nobody sent, which a separate check reports.
fn count_unread_from_log(history: &ConversationHistory<'_>, reported: &ObservedUnreadCount, first: SeqId) -> u64 {
    let records = (first.0..=reported.head.0).filter_map(|seq| history.log.get(&SeqId(seq)));
    let is_others = |sender| sender != reported.user;
    records.filter(|seen| seen.change.is_none() && history.sender_of(seen.id).is_some_and(is_others)).count() as u64
}
