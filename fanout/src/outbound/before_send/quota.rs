//! Per-sender quotas in the pre-send hook's queue.
//!
//! Invariants: no single sender can fill the queue. Depending on `on_failure`, a full queue would cause other users'
//! messages to be refused, or let the flooding sender's messages through unchecked. A request's share of the quota is
//! released once nobody waits for its verdicts.

use std::sync::Arc;

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use logstore::id::UserId;
use parking_lot::Mutex;

/// Maximum number of messages from one sender that may wait for the pre-send hook. This is as many as fit in two client
/// frames, and a quarter of what all concurrent hook requests can carry.
pub(super) const PENDING_MESSAGES_PER_SENDER_MAX: usize = 512;

/// Number of messages awaiting verdicts, per sender.
#[derive(Default)]
pub(super) struct SenderQuotas(Mutex<HashMap<UserId, usize>>);

/// The part of a sender's quota in the pre-send hook's queue that one request occupies.
pub(super) struct QuotaShare {
    quotas: Arc<SenderQuotas>,
    sender: UserId,
    messages: usize,
}

impl SenderQuotas {
    /// Reserves quota for `messages` messages of this sender. Returns `None` if the sender's quota is used up.
    pub fn take(self: &Arc<Self>, sender: UserId, messages: usize) -> Option<QuotaShare> {
        let mut all = self.0.lock();
        let waiting = all.entry(sender).or_default();
        (*waiting < PENDING_MESSAGES_PER_SENDER_MAX).then(|| {
            *waiting += messages;
            QuotaShare { quotas: Arc::clone(self), sender, messages }
        })
    }
}

impl Drop for QuotaShare {
    fn drop(&mut self) {
        if let Entry::Occupied(waiting) = self.quotas.0.lock().entry(self.sender) {
            waiting.replace_entry_with(|_, waiting| Some(waiting - self.messages).filter(|left| *left > 0));
        }
    }
}
