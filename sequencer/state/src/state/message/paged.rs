//! Writes and reads the pages of recalled messages and hidden records, for which a conversation's or a member's row has
//! no room.
//!
//! Invariants: a page is read only for a record within the range that its row gives, so a conversation without pages
//! costs no lookup. The number of pages that one call reads is bounded.

use std::sync::Arc;

use logstore::id::{ConversationId, SeqId, UserId};

use crate::row::{ConversationRow, MemberRow, PagedSeqs, SeqPage};
use crate::state::{ShardState, StateView};
use crate::{Level, Refusal};

/// Maximum number of pages in which recalled messages are counted at once. They cover a million records.
const COUNTED_PAGES_MAX: usize = 256;
/// Maximum number of pages from which hidden records are listed at once. They cover the 100,000 records for which an
/// unread count is exact.
const LISTED_PAGES_MAX: usize = 26;

impl ShardState {
    /// Whether `seq` may be stored in a page.
    pub(in crate::state) fn may_page(&self, seq: SeqId) -> bool {
        self.level() >= Level::EIGHTH && SeqPage::exists_for(seq)
    }

    /// Whether a record of the conversation, whose row is `row`, was trimmed or recalled.
    pub(in crate::state) fn is_removed(&self, conversation: ConversationId, row: &ConversationRow, seq: SeqId) -> bool {
        row.upkeep.as_ref().is_some_and(|upkeep| upkeep.has_removed(seq))
            || self.is_in_page(conversation, SeqPage::RECALLS, row.paged_recalls(), seq)
    }

    /// Whether `seq` is in the set of `user`, whose range is `set`.
    pub(in crate::state) fn is_in_page(
        &self,
        conversation: ConversationId,
        user: UserId,
        set: Option<PagedSeqs>,
        seq: SeqId,
    ) -> bool {
        let page = || self.tables.seq_pages.get(&(conversation, user, SeqPage::number_of(seq)));
        set.is_some_and(|set| set.may_hold(seq) && page().is_some_and(|page| page.holds(set, seq)))
    }

    /// Adds `seq` to the set of `user`. The range `set` must include it already.
    pub(in crate::state) fn add_to_page(
        &mut self,
        conversation: ConversationId,
        user: UserId,
        set: PagedSeqs,
        seq: SeqId,
    ) {
        self.list_in_page(conversation, user, set, seq);
        if user == SeqPage::RECALLS {
            self.unsealed_recalls.push((conversation, seq));
        }
    }

    /// Like `add_to_page`, but does not tell compaction to drop the record's body.
    pub(in crate::state) fn list_in_page(
        &mut self,
        conversation: ConversationId,
        user: UserId,
        set: PagedSeqs,
        seq: SeqId,
    ) {
        let key = (conversation, user, SeqPage::number_of(seq));
        if self.tables.seq_pages.get(&key).is_none_or(|page| page.since != set.since) {
            self.tables.seq_pages.insert(key, SeqPage::new(set.since));
        }
        self.tables.seq_pages.get_mut(&key).expect("the page was just inserted if it was absent").insert(seq);
    }

    pub(in crate::state) fn import_paged_seqs(
        &mut self,
        conversation: ConversationId,
        user: UserId,
        seqs: &[SeqId],
    ) -> Result<(), Refusal> {
        let set = match user {
            SeqPage::RECALLS => self.conversation(conversation).and_then(ConversationRow::paged_recalls),
            _ => self.member(conversation, user).and_then(MemberRow::paged_hidden),
        };
        let set = set.filter(|set| seqs.iter().all(|seq| set.may_hold(*seq))).ok_or(Refusal::ImportMisfit)?;
        for seq in seqs {
            self.add_to_page(conversation, user, set, *seq);
            self.force_next_segment_write();
        }
        Ok(())
    }
}

impl StateView<'_> {
    /// Whether a record's body is gone, because it was recalled or trimmed.
    pub fn has_removed(&self, conversation: ConversationId, seq: SeqId) -> bool {
        let Some(row) = self.conversation(conversation) else { return false };
        seq < row.floor().before || self.count_recalled(conversation, seq, seq) > 0
    }

    /// Counts the recalled messages from `first` to `last`. In a range of more than a million records, older ones may
    /// be left out.
    #[doc(hidden)]
    pub fn count_recalled(&self, conversation: ConversationId, first: SeqId, last: SeqId) -> u64 {
        let Some(upkeep) = self.conversation(conversation).and_then(|row| row.upkeep.as_deref()) else { return 0 };
        let listed = &upkeep.recalled[..upkeep.recalled.partition_point(|each| each.seq <= last)];
        let listed = listed.len() - listed.partition_point(|each| each.seq < first);
        let paged = upkeep.paged_recalls.and_then(|set| set.within(first, last)).map_or(0, |set| {
            let count = |page| Some(self.seq_page(conversation, SeqPage::RECALLS, page)?.seqs(page, set).len());
            set.page_numbers().rev().take(COUNTED_PAGES_MAX).filter_map(count).sum::<usize>()
        });
        (listed + paged) as u64
    }

    /// The records from `first` to `last` that `user` has hidden and that [`MemberRow::hidden`] does not list, in
    /// ascending order. Those that are more than 100,000 records older than the newest of them may be left out.
    #[doc(hidden)]
    pub fn paged_hidden(&self, conversation: ConversationId, user: UserId, first: SeqId, last: SeqId) -> Vec<SeqId> {
        let set = self.member(conversation, user).and_then(|member| member.paged_hidden()?.within(first, last));
        let Some(set) = set else { return Vec::new() };
        let pages = set.page_numbers();
        let older = pages.clone().count().saturating_sub(LISTED_PAGES_MAX);
        let seqs = |page| Some(self.seq_page(conversation, user, page)?.seqs(page, set));
        pages.skip(older).filter_map(seqs).flatten().collect()
    }

    /// A copy of a member's row, in which [`MemberRow::hidden`] lists `seq` if they have hidden it.
    #[doc(hidden)]
    pub fn member_for_record(&self, conversation: ConversationId, user: UserId, seq: SeqId) -> Option<MemberRow> {
        let mut member = self.member(conversation, user)?.clone();
        if let Some(personal) = &mut member.personal
            && !self.paged_hidden(conversation, user, seq, seq).is_empty()
        {
            let hidden = &mut Arc::make_mut(personal).hidden;
            hidden.insert(hidden.partition_point(|other| *other < seq), seq);
        }
        Some(member)
    }
}
