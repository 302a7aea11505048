//! Counts the unread mentions that are older than the records which an unread count reads one by one.
//!
//! ```text
//!   read cursor                                                                            newest record
//!   ├── the pages that the state lists for the reader ──┼── every page, cached ──┼── read one by one ──┤
//! ```
//!
//! Invariants: the work is bounded, however many records are unread. A mention counts only if the state shows that it is in
//! the current version of a message that the reader can still see.

use std::collections::BTreeSet;

use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::state::{ChangesRow, MentionsRow, StateView};
use sequencer::{Mention, Result, Shard};

use crate::read::blocks::BlockedUsers;
use crate::read::visibility::VisibleRecords;

/// The most mentions that are checked against the state. Each can cost a lookup.
const CHECKED_MENTIONS_MAX: usize = 1000;

/// A search for one member's older unread mentions.
pub(crate) struct OlderMentions<'a> {
    pub conversation: ConversationId,
    pub reader: UserId,
    pub blocks: &'a BlockedUsers,
    /// The unread records to search. More than a page of records must follow them.
    pub unread: VisibleRecords,
    /// From this record on, every page is searched, because imports and levels below 12 list no pages in the state.
    pub all_pages_from: SeqId,
    /// The mentions in the records that follow `unread`, where an edit may have added one to an older message.
    pub later: Vec<Mention>,
    /// The newest record that the reader may see.
    pub head: SeqId,
}

impl OlderMentions<'_> {
    pub async fn count(&self, shard: &Shard) -> Result<u64> {
        let mut found: Vec<Mention> = self.later.iter().copied().filter(|mention| self.may_count(mention)).collect();
        for page in self.pages(shard).await?.into_iter().rev() {
            if found.len() >= CHECKED_MENTIONS_MAX {
                break;
            }
            let mentions = shard.mentions_in_page(self.conversation, page, self.reader).await?;
            found.extend(mentions.into_iter().filter(|mention| self.may_count(mention)));
        }
        if found.is_empty() {
            return Ok(0);
        }
        // The newest page overlaps the records of `later`.
        found.sort_unstable_by_key(|mention| mention.version);
        found.dedup();
        shard.look(|state, _| found.iter().filter(|mention| self.is_current(state, mention)).count() as u64).await
    }

    /// The pages that may hold an unread mention.
    async fn pages(&self, shard: &Shard) -> Result<BTreeSet<u64>> {
        let Some((first, last)) = self.unread.ends() else { return Ok(BTreeSet::new()) };
        let [oldest, complete, newest] = [first, self.all_pages_from.max(first), last].map(MentionsRow::page_of);
        let mut pages = BTreeSet::from_iter(complete..=newest);
        if oldest < complete {
            let listed = |state: &StateView<'_>| {
                [self.reader, MentionsRow::EVERYONE].map(|user| state.mention_pages(self.conversation, user)).concat()
            };
            let listed = shard.look(|state, _| listed(state)).await?;
            pages.extend(listed.into_iter().filter(|page| (oldest..=newest).contains(page)));
        }
        Ok(pages)
    }

    fn may_count(&self, mention: &Mention) -> bool {
        mention.is_for(self.reader) && self.unread.holds(mention.message) && !self.blocks.has(mention.sender)
    }

    fn is_current(&self, state: &StateView<'_>, &Mention { message, version, .. }: &Mention) -> bool {
        let changes = state.changes(self.conversation, ChangesRow::page_of(message)).and_then(|row| row.get(message));
        let last_edit = changes.and_then(|changed| changed.edits.iter().copied().rfind(|edit| *edit <= self.head));
        last_edit.unwrap_or(message) == version
            && !state.has_removed(self.conversation, message)
            && !self.has_hidden(state, message)
    }

    fn has_hidden(&self, state: &StateView<'_>, message: SeqId) -> bool {
        state.member(self.conversation, self.reader).is_some_and(|member| member.hidden().contains(&message))
            || !state.paged_hidden(self.conversation, self.reader, message, message).is_empty()
    }
}
