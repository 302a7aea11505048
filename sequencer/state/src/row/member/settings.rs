//! A member's own settings for a conversation, as their row stores them.

use std::sync::Arc;

use logstore::id::{Ordinal, SeqId};
use skein_model::Marks;

use crate::Refusal;

/// A member's own settings, which only they can see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PersonalRow {
    /// The pin, mute, archive and similar flags.
    pub marks: Marks,
    /// The seq_ids of the records that the member has hidden, in ascending order.
    pub hidden: Vec<SeqId>,
    /// The member's unsent draft in a group. Never an empty string. The drafts of a 1:1 conversation are stored in
    /// [`crate::state::Upkeep::drafts`] instead.
    pub draft: Option<Arc<str>>,
}

impl PersonalRow {
    /// Maximum records that a member can hide individually. That many occupy 8 KiB of the member row. To hide more, a
    /// member clears the conversation.
    pub const HIDDEN_MAX: usize = 1000;
    /// Maximum draft length, chosen so that the drafts of a page of conversations fit in one response.
    pub const DRAFT_BYTES_MAX: usize = 4096;

    /// Whether these settings include data that version 2 of a member's row cannot represent.
    pub(crate) fn has_parts(&self) -> bool {
        self.draft.is_some() || self.marks.hidden_below > Ordinal(0)
    }

    pub(crate) fn hide(&mut self, seq: SeqId) -> Result<(), Refusal> {
        let Err(place) = self.hidden.binary_search(&seq) else { return Ok(()) };
        if self.hidden.len() >= Self::HIDDEN_MAX {
            return Err(Refusal::LimitReached);
        }
        self.hidden.insert(place, seq);
        Ok(())
    }
}
