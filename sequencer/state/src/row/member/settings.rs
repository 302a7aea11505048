//! A member's own settings for a conversation, as their row stores them.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use logstore::id::{LogIndex, Ordinal, SeqId};
use skein_model::{FIXED_LIMITS, Marks};

use crate::Refusal;
use crate::row::PagedSeqs;

/// A member's own settings, which only they can see.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PersonalRow {
    /// The pin, mute, archive and similar flags.
    pub marks: Marks,
    /// The seq_ids of the records that the member has hidden, in ascending order.
    pub hidden: Vec<SeqId>,
    /// The member's unsent draft in a group. Never an empty string. The drafts of a 1:1 conversation are stored in
    /// [`crate::state::Upkeep::drafts`] instead.
    pub draft: Option<Arc<str>>,
    /// The range of the hidden records that did not fit in `hidden`, and are stored in pages. Only at format level 8
    /// and above.
    #[doc(hidden)]
    pub paged_hidden: Option<PagedSeqs>,
}

/// `paged_hidden` is left out of the hash while it is unset, so that rows below format level 8 hash to the same state
/// digest in every release.
impl Hash for PersonalRow {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let PersonalRow { marks, hidden, draft, paged_hidden } = self;
        (marks, hidden, draft).hash(hasher);
        if let Some(set) = paged_hidden {
            set.hash(hasher);
        }
    }
}

impl PersonalRow {
    /// Maximum hidden records in a member's row, of which they occupy 8 KiB. From format level 8, further ones are
    /// stored in separate rows. Below it, a member must clear the conversation to hide more.
    pub const HIDDEN_MAX: usize = FIXED_LIMITS.hidden_messages;
    /// Maximum draft length, chosen so that the drafts of a page of conversations fit in one response.
    pub const DRAFT_BYTES_MAX: usize = FIXED_LIMITS.draft_bytes;

    /// Whether these settings include data that version 2 of a member's row cannot represent.
    pub(crate) fn has_parts(&self) -> bool {
        self.draft.is_some() || self.marks.hidden_below > Ordinal(0) || self.paged_hidden.is_some()
    }

    /// Hides a record. If the list is full and the log entry `paging_at` may use pages, returns the set to whose page
    /// the caller must add the record.
    pub(crate) fn hide(&mut self, seq: SeqId, paging_at: Option<LogIndex>) -> Result<Option<PagedSeqs>, Refusal> {
        let Err(place) = self.hidden.binary_search(&seq) else { return Ok(None) };
        if self.hidden.len() < Self::HIDDEN_MAX {
            self.hidden.insert(place, seq);
            return Ok(None);
        }
        let index = paging_at.ok_or(Refusal::LimitReached)?;
        self.paged_hidden = Some(PagedSeqs::including(self.paged_hidden, seq, index));
        Ok(self.paged_hidden)
    }
}
