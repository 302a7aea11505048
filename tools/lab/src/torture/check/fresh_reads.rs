//! Check 8, fresh reads: a read that starts after an ack returns that record or a newer one.

use logstore::id::{SeqId, UserId};

use crate::torture::conversation_history::ConversationHistory;
use crate::torture::finding::{Finding, Findings};

pub fn check(history: &ConversationHistory<'_>, findings: &mut Findings) {
    let highest = highest_acked_seq_over_time(history);
    for read in &history.reads {
        let before = highest.partition_point(|&(acked_ns, _)| acked_ns < read.since_ns);
        let Some(&(_, acked)) = before.checked_sub(1).and_then(|at| highest.get(at)) else { continue };
        if acked <= read.head {
            continue;
        }
        if let Some(acked) = newest_visible_seq(history, read.user, read.head, acked) {
            let conversation = history.conversation;
            findings.add(Finding::Stale { conversation, user: read.user, acked, head: read.head });
        }
    }
}

/// Returns one pair for each ack, in time order: the time of the ack, and the highest seq_id acknowledged up to that
/// time.
fn highest_acked_seq_over_time(history: &ConversationHistory<'_>) -> Vec<(u64, SeqId)> {
    let mut acks: Vec<_> = history.acks.iter().map(|ack| (ack.t_ns, ack.seq)).collect();
    acks.sort_unstable();
    let mut highest = SeqId(0);
    for (_, seq) in &mut acks {
        highest = highest.max(*seq);
        *seq = highest;
    }
    acks
}

/// Returns the highest seq_id in the range `(head, upto]` that the user is allowed to see.
fn newest_visible_seq(history: &ConversationHistory<'_>, user: UserId, head: SeqId, upto: SeqId) -> Option<SeqId> {
    (head.0 + 1..=upto.0).rev().map(SeqId).find(|&seq| history.may_see(user, seq))
}
