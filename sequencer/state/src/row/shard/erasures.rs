//! The erasures of users' messages that are in progress in a shard.
//!
//! Invariants: the list is sorted by user id. A user stays listed until no replica holds a readable copy of their
//! messages. While a user is listed, all reads omit the bodies of their erased messages.

use std::sync::Arc;

use logstore::id::{LogIndex, TimeMs, UserId};
use skein_model::FIXED_LIMITS;

use crate::Refusal;

/// A request to erase all messages that one user sent up to a given log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Erasure {
    /// The messages' sender.
    pub user: UserId,
    /// The index of the log entry that requested the erasure. Messages in later entries are kept.
    pub upto: LogIndex,
    /// The log time at which the erasure was requested.
    pub asked: TimeMs,
}

/// A permanent row which records that a user's messages were erased. It remains after the erasure finishes, so that
/// restored or imported data is erased again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ErasedRow {
    /// The index of the log entry that requested the erasure.
    pub upto: LogIndex,
    /// The log time at which the erasure was requested.
    pub asked: TimeMs,
}

/// A shard's erasures of users' messages that have been requested but have not finished.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Erasures(Arc<Vec<Erasure>>);

impl Erasures {
    /// Maximum user erasures in progress per shard. At this limit they take 24 KiB of the shard's metadata row. An
    /// erasure is in progress until the segments that it affects have been rewritten.
    pub const MAX: usize = FIXED_LIMITS.erasures;

    /// Creates the list of erasures. Returns `None` if `list` is not in strictly ascending user order or has more than
    /// `MAX` items.
    pub fn of(list: Vec<Erasure>) -> Option<Erasures> {
        let ascends = list.windows(2).all(|pair| pair[0].user < pair[1].user);
        (ascends && list.len() <= Erasures::MAX).then(|| Erasures(Arc::new(list)))
    }

    /// The unfinished erasures, in ascending user order.
    pub fn list(&self) -> &[Erasure] {
        &self.0
    }

    /// Whether a record that `sender` wrote in log entry `index` is among the messages that are currently being erased.
    pub fn has_removed(&self, sender: UserId, index: LogIndex) -> bool {
        !self.0.is_empty() && self.position_of_user(sender).is_ok_and(|place| index <= self.0[place].upto)
    }

    /// Begins erasing a user's messages, or extends that user's unfinished erasure to a later log entry.
    pub(crate) fn begin(&mut self, new: Erasure) -> Result<(), Refusal> {
        let place = self.position_of_user(new.user);
        if place.is_err() && self.0.len() >= Erasures::MAX {
            return Err(Refusal::LimitReached);
        }
        let list = Arc::make_mut(&mut self.0);
        match place {
            Ok(place) => list[place] = new,
            Err(place) => list.insert(place, new),
        }
        Ok(())
    }

    /// Removes a user's finished erasure from the list, unless a later request has extended it beyond log index `upto`.
    pub(crate) fn end(&mut self, user: UserId, upto: LogIndex) {
        if let Ok(place) = self.position_of_user(user)
            && self.0[place].upto <= upto
        {
            Arc::make_mut(&mut self.0).remove(place);
        }
    }

    fn position_of_user(&self, user: UserId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&user, |erasure| erasure.user)
    }
}
