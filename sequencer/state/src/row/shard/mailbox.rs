//! How far a shard has sent and applied cross-shard messages (effects): the positions of its outboxes and inboxes. The
//! delivery rules are in `state/engine/effect.rs`.

use std::ops::Range;

use crate::Refusal;
use crate::codec::layout;

/// This shard's progress in applying the cross-shard messages (effects) from one other shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct InboxRow {
    /// Identifies the sending shard's current run of sequence numbers, which restart after a restore, for example.
    /// `last` belongs to this run.
    pub incarnation: u64,
    /// The sequence number of the last effect (cross-shard message) that was applied from the sending shard.
    pub last: u64,
}

layout!(InboxRow { incarnation, last });

impl InboxRow {
    /// Returns the inbox row after it receives `count` cross-shard messages, whose sequence numbers start at `first`.
    /// Returns `None` if the messages come from an older `incarnation` of the sender (one from before a restore).
    #[doc(hidden)]
    pub fn after(self, incarnation: u64, first: u64, count: u64) -> Result<Option<InboxRow>, Refusal> {
        if incarnation < self.incarnation {
            return Ok(None);
        }
        let last = self.last_applied_for_incarnation(incarnation);
        if first == 0 || first > last + 1 {
            return Err(Refusal::EffectGap);
        }
        Ok(Some(InboxRow { incarnation, last: last.max(first - 1 + count) }))
    }

    /// Returns the sequence number of the last cross-shard message (effect) applied from the sending shard. Sequence
    /// numbers are relative to `incarnation`, the epoch of the sender's numbering, which must not be older than the
    /// stored epoch.
    pub(crate) fn last_applied_for_incarnation(self, incarnation: u64) -> u64 {
        if incarnation > self.incarnation { 0 } else { self.last }
    }
}

/// The range of sequence numbers of the cross-shard messages (effects) that still await delivery to one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct OutboxHead {
    /// The sequence number of the first pending effect (cross-shard message), or of the next effect if none is pending.
    pub first: u64,
    /// The number of effects (cross-shard messages) that await delivery.
    pub count: u64,
}

impl OutboxHead {
    /// The number of effects (messages to another shard) per outbox page. A shard's outbox, its queue of outgoing
    /// effects, is stored in segment files as pages of this size.
    pub(crate) const PAGE_LEN: u64 = 64;

    /// The numbers of the outbox pages that hold undelivered effects (cross-shard messages).
    pub fn pages(&self) -> Range<u64> {
        let (begin, next) = (self.first / Self::PAGE_LEN, self.first.saturating_add(self.count));
        if self.count == 0 { begin..begin } else { begin..next.div_ceil(Self::PAGE_LEN) }
    }

    /// The sequence numbers of the undelivered cross-shard messages (effects) in one page of the outbox. Empty if the
    /// page holds none.
    pub fn numbers_of(&self, page: u64) -> Range<u64> {
        let next = self.first.saturating_add(self.count);
        let bound = |page: u64| page.saturating_mul(Self::PAGE_LEN).clamp(self.first, next);
        bound(page)..bound(page.saturating_add(1))
    }
}
