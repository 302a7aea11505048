//! Hides the bodies of recalled, erased, trimmed and expired messages that are still in files.
//!
//! Invariants: the filter reflects one snapshot of the shard's state. Which pages of recalls a read needs is known only
//! once it has its records, so those are checked afterwards. A record whose body is hidden keeps its seq_id,
//! its ordinal (its position for unread counts) and the rest of its header.

use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{ConversationId, SeqId, TimeMs};
use logstore::{BodyPlace, Lifetime, RecordHead};

use crate::redaction::strip_erased_users_text;
use crate::shard::core::ShardCore;
use crate::shard::{Record, Shard};
use crate::state::{Erasures, StateView, Upkeep, changed_by};
use crate::{Level, Result};

/// A filter that hides the bodies of one conversation's recalled, erased, trimmed and expired messages.
pub(in crate::shard) struct RemovalFilter {
    upkeep: Option<Arc<Upkeep>>,
    erasures: Erasures,
    /// Whether to also hide copies of an erased user's text, such as quotes, because an erasure in progress is removing
    /// them.
    hides_copies: bool,
    now: TimeMs,
}

impl RemovalFilter {
    /// Builds the filter for a conversation's removed and expired messages as of time `now`.
    pub(crate) fn for_conversation(state: &StateView<'_>, conversation: ConversationId, now: TimeMs) -> RemovalFilter {
        let upkeep = state.conversation(conversation).and_then(|row| row.upkeep.clone());
        let hides_copies = state.level() >= Level::SECOND && !state.erasures().list().is_empty();
        RemovalFilter { upkeep, erasures: state.erasures().clone(), hides_copies, now }
    }

    /// Returns the record as a reader may see it, without its body if that was removed.
    pub(in crate::shard) fn hide_body_if_removed(&self, record: Record) -> Record {
        let Record { mut head, body } = record;
        head.expires = self.expiry_time(&head, &body);
        let is_gone = |seq| self.upkeep.as_ref().is_some_and(|upkeep| upkeep.has_removed(seq));
        let erased = !head.kind.is_made() && self.erasures.has_removed(head.sender, head.index);
        // When a message is removed, its edit and reaction records are hidden too.
        let changes_removed = || changed_by(head.kind, &body).is_some_and(is_gone);
        if erased || is_gone(head.seq) || head.has_expired(self.now) || changes_removed() {
            return without_body(head);
        }
        let is_erased = |user| self.erasures.has_removed(user, head.index);
        let left = self.hides_copies.then(|| strip_erased_users_text(head.kind, head.sender, &body, is_erased));
        Record { head, body: left.flatten().unwrap_or(body) }
    }

    /// Hides the bodies of those `records` whose recall is stored in a page. It reads the state only if the
    /// conversation has such recalls in their range.
    pub(in crate::shard) async fn hide_paged_recalls(
        &self,
        core: &Arc<ShardCore>,
        records: &mut [Record],
    ) -> Result<()> {
        let Some(set) = self.upkeep.as_ref().and_then(|upkeep| upkeep.paged_recalls) else { return Ok(()) };
        if !records.iter().flat_map(record_and_its_target).any(|seq| set.may_hold(seq)) {
            return Ok(());
        }
        let find = |state: &StateView<'_>| records.iter().map(|record| is_removed(state, record)).collect::<Vec<_>>();
        let removed = Box::pin(core.look(|state, _| find(state))).await?;
        for (record, _) in records.iter_mut().zip(removed).filter(|(_, is_removed)| *is_removed) {
            *record = without_body(record.head);
        }
        Ok(())
    }

    /// When a record expires, or 0 for never. An edit or reaction has the lifetime of the message that it changes.
    fn expiry_time(&self, head: &RecordHead, body: &[u8]) -> TimeMs {
        let ends = |upkeep: &&Upkeep| !upkeep.lifetimes.is_empty() && !head.kind.is_made();
        let Some(upkeep) = self.upkeep.as_deref().filter(ends) else { return TimeMs(0) };
        Lifetime::end_at(&upkeep.lifetimes, changed_by(head.kind, body).unwrap_or(head.seq), head.time)
    }
}

/// Returns a record that was read earlier as a reader may see it in `state` at the time `now`.
pub(in crate::shard) fn as_visible(state: &StateView<'_>, record: &Record, now: TimeMs) -> Record {
    let shown =
        RemovalFilter::for_conversation(state, record.head.conversation, now).hide_body_if_removed(record.clone());
    if is_removed(state, &shown) { without_body(shown.head) } else { shown }
}

/// Whether a record, or the message that it changes, was recalled or trimmed.
fn is_removed(state: &StateView<'_>, record: &Record) -> bool {
    record_and_its_target(record).any(|seq| state.has_removed(record.head.conversation, seq))
}

/// The seq_id of a record and, for an edit or reaction, that of its message.
fn record_and_its_target(record: &Record) -> impl Iterator<Item = SeqId> + use<> {
    std::iter::once(record.head.seq).chain(changed_by(record.head.kind, &record.body))
}

fn without_body(head: RecordHead) -> Record {
    Record { head: RecordHead { body: BodyPlace::Removed, ..head }, body: Bytes::new() }
}

impl Shard {
    /// Reads the records from the log again if the erasure of some user's messages has completed since they were first
    /// read. [`RemovalFilter`] cannot hide the erased bodies in that case: it knows only the erasures listed in the
    /// shard's state, and completed erasures are no longer listed there.
    pub(in crate::shard) async fn read_again_if_erased(&self, mut records: Vec<Record>) -> Result<Vec<Record>> {
        let clean_upto = self.core.sealing().erasure().clean_upto();
        for record in records.iter_mut().filter(|record| record.head.index <= clean_upto && !record.body.is_empty()) {
            let RecordHead { conversation, seq, .. } = record.head;
            let now = self.history(conversation, seq, seq, 1, usize::MAX).await?.pop();
            let gone = without_body(record.head);
            *record = now.filter(|now| now.head.seq == seq).unwrap_or(gone);
        }
        Ok(records)
    }
}
