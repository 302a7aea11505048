//! The part of an encrypted conversation's row that says which keys are valid.
//!
//! Invariant: a key that has become invalid never becomes valid again.

use logstore::id::{HistoryId, SeqId, UserId};
use skein_key_formats::{Header, KeyId};
use skein_model::FIXED_LIMITS;

use crate::Refusal;
use crate::codec::layout;
use crate::row::ConversationRow;

/// The keys of an encrypted conversation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct Encryption {
    /// The record that turned encryption on.
    pub from: SeqId,
    /// The number of joins, departures and notices from members' accounts.
    pub changes: u64,
    /// The key log's items up to this number have been trimmed.
    pub trimmed: u64,
    /// The number of the key log's newest item, or 0.
    pub last_item: u64,
    pub newest: Option<KeyId>,
    /// The history in which the newest entry was stored. In any other, no key is valid.
    pub history: HistoryId,
    /// The keys since the last change, oldest first, each with its author.
    pub valid: Vec<(KeyId, UserId)>,
    /// The members who have stored an entry since the last restart. Empty if the next entry must be a restart.
    pub authors: Vec<UserId>,
}

layout!(Encryption { from, changes, trimmed, last_item, newest, history, valid, authors });

impl Encryption {
    /// An entry for more members would take a phone several seconds to make.
    pub const MEMBERS_MAX: usize = FIXED_LIMITS.encrypted_members;
    /// An honest member needs one, and another for each of their devices that races it.
    pub const ENTRIES_PER_MEMBER_MAX: usize = FIXED_LIMITS.member_key_entries;

    /// The keys under which messages are accepted, oldest first.
    pub fn valid_keys(&self, history: HistoryId) -> impl Iterator<Item = KeyId> {
        self.valid_in(history).iter().map(|(key, _)| *key)
    }

    /// Whether the next entry may be a commit, rather than a restart.
    pub fn accepts_commit(&self, history: HistoryId) -> bool {
        self.history == history && self.valid.is_empty() && !self.authors.is_empty()
    }

    /// Counts a user's join or departure, or a notice from their account.
    pub(crate) fn change(&mut self, user: UserId) {
        self.changes += 1;
        self.valid.clear();
        if self.authors.contains(&user) {
            self.authors.clear();
        }
    }

    /// Checks an entry whose roster was verified when there had been `changes`.
    pub(crate) fn check_entry(
        &self,
        header: &Header,
        (author, changes): (UserId, u64),
        history: HistoryId,
    ) -> Result<(), Refusal> {
        let follows = header.parent == self.newest && (header.is_restart || self.accepts_commit(history));
        if changes != self.changes || !follows {
            return Err(Refusal::StaleKey);
        }
        let own = self.valid_in(history).iter().filter(|(_, by)| *by == author).count();
        if own < Encryption::ENTRIES_PER_MEMBER_MAX { Ok(()) } else { Err(Refusal::LimitReached) }
    }

    pub(crate) fn add_entry(&mut self, header: &Header, author: UserId, history: HistoryId) {
        if std::mem::replace(&mut self.history, history) != history {
            self.valid.clear();
        }
        self.authors.retain(|user| !header.is_restart && *user != author);
        self.authors.push(author);
        self.valid.push((*self.newest.insert(header.id()), author));
    }

    fn valid_in(&self, history: HistoryId) -> &[(KeyId, UserId)] {
        if self.history == history { &self.valid } else { &[] }
    }
}

impl ConversationRow {
    /// The conversation's keys, if it is encrypted.
    #[doc(hidden)]
    pub fn encryption(&self) -> Option<&Encryption> {
        self.upkeep.as_ref()?.encryption.as_deref()
    }
}
