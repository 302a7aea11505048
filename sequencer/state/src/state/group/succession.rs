//! Chooses a group's next owner when the current one leaves.
//!
//! Choosing the next owner needs a scan of all members, which is too much work while applying an entry. The proposing
//! node scans instead, a bounded number of rows at a time, and puts the successor (the "heir") in the command. The scan
//! cannot distinguish bots from people, so a service that can distinguish them names the successor itself.
//!
//! Invariant: the state machine makes a user the owner only if they are a member after the change. If the successor
//! leaves after the scan but before the command is applied, the search is repeated.

use std::collections::BTreeSet;

use logstore::id::{SeqId, UserId};

use crate::GroupChange;
use crate::row::Role;
use crate::state::StateView;

/// A search for a group's next owner: the longest-standing admin or, if there is none, the longest-standing member.
/// Ties go to the lowest user id.
#[derive(Debug)]
pub struct HeirSearch<'a> {
    change: &'a GroupChange,
    removed: BTreeSet<UserId>,
    /// The id of the last member examined in the search for the group's next owner.
    after: UserId,
    best: Option<SuccessorRank>,
}

/// A group member's rank as a candidate for the next owner, where lower is better: (not an admin, join seq_id, user
/// id).
type SuccessorRank = (bool, SeqId, UserId);

impl<'a> HeirSearch<'a> {
    /// Starts a search for the group's next owner if the change requires one. That is the case if the user who makes
    /// the change owns the group, is leaving, and has not named a successor.
    pub fn begin(state: &StateView<'_>, change: &'a GroupChange) -> Option<HeirSearch<'a>> {
        let owner = state.conversation(change.group)?.group.as_ref()?.owner;
        let leaves = change.heir == UserId(0) && change.actor == owner && change.remove.contains(&owner);
        let removed = || change.remove.iter().copied().collect();
        leaves.then(|| HeirSearch { change, removed: removed(), after: UserId(0), best: None })
    }

    /// Scans up to `rows_max` more members, and returns whether there may be more. If some member rows were not in
    /// memory, the results are discarded and the next call scans the same members.
    pub fn step(&mut self, state: &StateView<'_>, rows_max: usize) -> bool {
        let next = state.members_after(self.change.group, self.after, rows_max);
        let best = next.users.iter().filter_map(|&user| self.rank(state, user)).chain(self.best).min();
        if !state.is_complete() {
            return true;
        }
        self.best = best;
        self.after = next.next_after.unwrap_or(self.after);
        next.next_after.is_some()
    }

    /// The group's next owner: the best candidate among the members scanned. If no current member stays in the group,
    /// it is one of the users being added. 0 if there is nobody.
    pub fn heir(&self) -> UserId {
        let coming = || self.change.add.iter().copied().min();
        self.best.map(|(.., user)| user).or_else(coming).unwrap_or_default()
    }

    fn rank(&self, state: &StateView<'_>, user: UserId) -> Option<SuccessorRank> {
        let row = state.member(self.change.group, user)?;
        let since = row.intervals.last()?.join;
        let stays = row.is_active() && !self.removed.contains(&user);
        stays.then_some((row.role != Role::Admin, since, user))
    }
}
