//! The records that a member has hidden, if there are more than their row holds.
//!
//! Invariants: a page of history never has a hidden record. Nothing more is read for a member whose hidden records all
//! fit in their row.

use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::BucketOwner;
use sequencer::state::{MemberRow, PersonalRow, SeqPage, StateView};

use crate::read::visibility::VisibleRecords;

/// How far from its start a page of history reaches, in records, if the member has hidden records in pages.
const REACH_RECORDS: u64 = 2 * SeqPage::SEQS;

/// Maximum number of paged records that a summary lists. They take up to a quarter of a frame.
pub(crate) const LISTED_MAX: usize = 50_000;
/// The longest range of records for which [`StateView::paged_hidden`] leaves nothing out.
const SPAN_RECORDS: u64 = 100_000;
/// Maximum number of such ranges that are read for a summary.
const SPANS_MAX: usize = 10;
/// Maximum number of hidden records that an unread count takes into account. Each can cost a read.
const COUNTED_MAX: usize = 2 * PersonalRow::HIDDEN_MAX;

/// A member's hidden records, for the summary of a conversation. Both lists are in ascending order.
pub(crate) struct HiddenRecords {
    /// The records in the member's row and in `paged`. Nothing says when each was hidden, so a device needs all of them.
    pub listed: Vec<SeqId>,
    /// The records in pages. Beyond the limits above, the oldest are left out.
    pub paged: Vec<SeqId>,
}

/// The hidden records around the start of a page of history that are stored in pages.
pub(crate) struct HiddenNearby {
    /// The first and last record that the page may hold.
    pub reach: (SeqId, SeqId),
    /// The hidden records within `reach`, in ascending order.
    pub seqs: Vec<SeqId>,
}

impl HiddenRecords {
    pub fn of(state: &StateView<'_>, conversation: ConversationId, user: UserId, member: &MemberRow) -> HiddenRecords {
        let mut listed = member.hidden().to_vec();
        let Some(set) = member.paged_hidden() else { return HiddenRecords { listed, paged: Vec::new() } };
        let (mut paged, mut rest) = (Vec::new(), Some(set));
        for _ in 0..SPANS_MAX {
            let Some(set) = rest.filter(|_| paged.len() < LISTED_MAX) else { break };
            let below = SeqId(set.last.0.saturating_sub(SPAN_RECORDS));
            paged = [state.paged_hidden(conversation, user, below.next(), set.last), paged].concat();
            rest = set.within(set.first, below);
        }
        paged.drain(..paged.len().saturating_sub(LISTED_MAX));
        listed.extend(&paged);
        listed.sort_unstable();
        HiddenRecords { listed, paged }
    }

    /// The newest hidden records, which an unread count leaves out.
    pub fn for_unread_count(&self) -> &[SeqId] {
        &self.listed[self.listed.len().saturating_sub(COUNTED_MAX)..]
    }
}

impl HiddenNearby {
    /// Reads the hidden records on both sides of the start of `wanted`, because an edit in the page may belong to an
    /// earlier message.
    pub async fn read(
        shard: BucketOwner<'_>,
        (conversation, user): (ConversationId, UserId),
        wanted: &VisibleRecords,
        newest_first: bool,
    ) -> sequencer::Result<HiddenNearby> {
        let start = wanted.ends().map_or(0, |(first, last)| if newest_first { last.0 } else { first.0 });
        let (first, last) = (SeqId(start.saturating_sub(REACH_RECORDS)), SeqId(start.saturating_add(REACH_RECORDS)));
        let seqs = shard.look(|state| state.paged_hidden(conversation, user, first, last)).await?;
        Ok(HiddenNearby { reach: (first, last), seqs })
    }

    /// The start of the next page, if nothing within reach is visible.
    pub fn next_beyond_reach(&self, wanted: &VisibleRecords, newest_first: bool) -> Option<SeqId> {
        if newest_first { wanted.before(self.reach.0) } else { wanted.after(self.reach.1) }
    }
}
