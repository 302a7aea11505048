//! A shard's list of operations in progress that take several commands. The node that runs such an operation may stop
//! when it is half done.
//!
//! Invariants: the log entry that starts an operation adds it to the list, keyed by its conversation. It stays there
//! until another entry marks it as done, so the next node responsible for the shard can resume it. The list is sorted
//! by conversation id and has no duplicates.
//!
//! | listed | remaining work |
//! |---|---|
//! | a group | it is dissolved but still has members |
//! | a user's system log | not all of the user's 1:1s have received the new write permissions, or the account is being deleted |

use std::sync::Arc;

use logstore::id::{ConversationId, LogIndex};
use skein_model::FIXED_LIMITS;

use crate::Refusal;

/// An operation that takes several commands, and that has begun but not yet finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Begun {
    /// The conversation that the operation applies to.
    pub of: ConversationId,
    /// The index of the log entry that most recently started the operation.
    pub at: LogIndex,
}

/// All operations in progress on one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Unfinished(Arc<Vec<Begun>>);

impl Unfinished {
    /// Maximum concurrent multi-command operations per shard. At this limit, they occupy 24 KiB of the shard's metadata
    /// row. Each usually finishes within seconds.
    pub const MAX: usize = FIXED_LIMITS.shard_unfinished;

    /// Creates the set of unfinished operations from a list. Returns `None` if the list is unsorted or too long.
    pub fn of(list: Vec<Begun>) -> Option<Unfinished> {
        let ascends = list.windows(2).all(|pair| pair[0].of < pair[1].of);
        (ascends && list.len() <= Unfinished::MAX).then(|| Unfinished(Arc::new(list)))
    }

    /// Returns the unfinished operations, sorted by conversation id.
    pub fn list(&self) -> &[Begun] {
        &self.0
    }

    /// Returns the index of the log entry that started the conversation's unfinished multi-command operation, if it has
    /// one.
    pub fn begun_at(&self, of: ConversationId) -> Option<LogIndex> {
        self.position_of_conversation(of).ok().map(|place| self.0[place].at)
    }

    /// Checks that the shard's list of unfinished operations has room for one on the conversation `of`. If it is full,
    /// the caller retries after other operations have finished.
    pub(crate) fn check_room(&self, of: ConversationId) -> Result<(), Refusal> {
        let has_room = self.0.len() < Unfinished::MAX || self.position_of_conversation(of).is_ok();
        has_room.then_some(()).ok_or(Refusal::LimitReached)
    }

    /// Adds to the list of unfinished operations an operation on the conversation `of`, started by the log entry `at`.
    /// The caller must have checked that the list has room.
    pub(crate) fn begin(&mut self, of: ConversationId, at: LogIndex) {
        let (place, begun) = (self.position_of_conversation(of), Begun { of, at });
        let list = Arc::make_mut(&mut self.0);
        match place {
            Ok(place) => list[place] = begun,
            Err(place) => list.insert(place, begun),
        }
    }

    /// Removes the conversation's operation from the list of unfinished ones, unless it was restarted after log index
    /// `upto`.
    pub(crate) fn end(&mut self, of: ConversationId, upto: LogIndex) {
        if let Ok(place) = self.position_of_conversation(of)
            && self.0[place].at <= upto
        {
            Arc::make_mut(&mut self.0).remove(place);
        }
    }

    /// The operations on the conversations that satisfy `is_kept`.
    pub(crate) fn filtered(&self, is_kept: impl Fn(ConversationId) -> bool) -> Unfinished {
        Unfinished(Arc::new(self.0.iter().copied().filter(|begun| is_kept(begun.of)).collect()))
    }

    fn position_of_conversation(&self, of: ConversationId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&of, |begun| begun.of)
    }
}
