//! The records that a member has hidden, if there are more than their row holds.
//!
//! Invariants: a page of history never has a hidden record. Nothing more is read for a member whose hidden records all
//! fit in their row.

use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::ShardHandle;
use sequencer::state::{MemberRow, PersonalRow, SeqPage, StateView};

use crate::read::visibility::VisibleRecords;

/// How far from its start a page of history reaches, in records, if the member has hidden records in pages.
const REACH_RECORDS: u64 = 2 * SeqPage::SEQS;

/// A member's hidden records, for the summary of a conversation. Both lists are in ascending order.
pub(crate) struct HiddenRecords {
    /// What a device is told: the records in the member's row, and at most as many of the newest in pages.
    pub listed: Vec<SeqId>,
    /// The records in the newest pages.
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
        let paged = state.paged_hidden(conversation, user, set.first, set.last);
        listed.extend(&paged[paged.len().saturating_sub(PersonalRow::HIDDEN_MAX)..]);
        listed.sort_unstable();
        HiddenRecords { listed, paged }
    }
}

impl HiddenNearby {
    /// Reads the hidden records on both sides of the start of `wanted`, because an edit in the page may belong to an
    /// earlier message.
    pub async fn read(
        shard: &ShardHandle,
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
