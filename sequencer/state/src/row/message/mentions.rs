//! The row that says where in a conversation a user was mentioned, so that an old mention is found without reading all
//! records since.
//!
//! Invariants: the row is bounded, and forgets its oldest page first. It is only a hint: recalls, edits and reads leave it
//! as it is, and readers check the records. It is stored only from format level 12 on.

use logstore::RecordKind;
use logstore::id::{SeqId, UserId};
use skein_model::Extras;

/// The newest pages of a conversation's records in which a message or an edit mentions one user, or everyone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct MentionsRow {
    /// The pages' numbers, in ascending order.
    pub pages: Vec<u64>,
}

impl MentionsRow {
    /// The user in the key of the row for mentions of everyone. No account has this id.
    pub const EVERYONE: UserId = UserId(0);
    /// The number of consecutive records in a page.
    pub const PAGE_RECORDS: u64 = 256;
    /// The number of pages in a full row. It bounds the records that one unread count reads for their mentions.
    pub const PAGES_MAX: usize = 64;

    /// The number of a record's page. Page 0 begins with seq_id 1.
    pub fn page_of(seq: SeqId) -> u64 {
        seq.0.saturating_sub(1) / Self::PAGE_RECORDS
    }

    /// The users whom a message's body mentions, each once, or only [`MentionsRow::EVERYONE`].
    pub fn mentioned_by(kind: RecordKind, body: &[u8]) -> Vec<UserId> {
        if !kind.has_extras() {
            return Vec::new();
        }
        let Extras { mut mentions, mentions_all, .. } = Extras::of(kind, body);
        if mentions_all {
            return vec![Self::EVERYONE];
        }
        mentions.sort_unstable();
        mentions.dedup();
        mentions.into_iter().map(UserId).filter(|user| *user != Self::EVERYONE).collect()
    }

    pub(crate) fn push(&mut self, page: u64) {
        if self.pages.len() == Self::PAGES_MAX {
            self.pages.remove(0);
        }
        self.pages.push(page);
    }
}
