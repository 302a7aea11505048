//! Decides for how long receipts may wait to share the entry of a shard's next message. An entry of their own would
//! double the cost of a lone message.
//!
//! Invariant: only receipts for the newest messages wait, and only until [`WAIT_AFTER_MESSAGE_MS`] after the last of
//! those. So a client that works through older messages, and awaits each reply, is not slowed.

use std::collections::VecDeque;
use std::time::Duration;

use logstore::id::TimeMs;

use crate::shard::core::ShardCore;
use crate::shard::proposer::member_lookup::try_read_state;
use crate::shard::proposer::pending::PendingProposal;
use crate::state::StateView;
use crate::{Clock, Command, CursorMove};

/// Half of the 50 ms for which a receipt may wait. The rest is for merging receipts on the node that accepted them.
const WAIT_AFTER_MESSAGE_MS: u64 = 25;
/// How far a waiting receipt may be behind its conversation. A read receipt that has just missed the batch of its
/// delivery receipt is proposed one message later.
const RECORDS_BEHIND_MAX: u64 = 1;
/// More receipts than this are worth an entry.
const WAITING_RECEIPTS_MAX: usize = 64;

/// How long the pending proposals may still wait. `None` unless all of them are receipts that may.
pub(super) fn time_left(core: &ShardCore, pending: &VecDeque<PendingProposal>, clock: &dyn Clock) -> Option<Duration> {
    let count: usize = pending.iter().map(|work| Some(receipts_in(work)?.len())).sum::<Option<_>>()?;
    if count > WAITING_RECEIPTS_MAX {
        return None;
    }
    let receipts = pending.iter().filter_map(receipts_in).flatten();
    // `None` is the lowest value, so one receipt that must not wait decides.
    let oldest = try_read_state(core, |state| receipts.map(|one| message_time(state, one)).min());
    let age_ms = clock.now().0.saturating_sub(oldest???.0);
    (age_ms < WAIT_AFTER_MESSAGE_MS).then(|| Duration::from_millis(WAIT_AFTER_MESSAGE_MS - age_ms))
}

pub(super) fn receipts_in(work: &PendingProposal) -> Option<&[CursorMove]> {
    match work.remaining() {
        [Command::MoveCursors(moves)] => Some(moves),
        _ => None,
    }
}

/// The time of the conversation's last message, unless the receipt is for an older one.
fn message_time(state: &StateView<'_>, receipt: &CursorMove) -> Option<TimeMs> {
    let row = state.conversation(receipt.conversation)?;
    let behind = row.last_seq.0.saturating_sub(receipt.delivered.max(receipt.read).0);
    (behind <= RECORDS_BEHIND_MAX).then_some(row.last_time)
}
