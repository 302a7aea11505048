//! Stores when users were last connected.
//!
//! Invariant: a stored time is not after the log time of the entry that stored it, and a deleted account has none.

use logstore::id::{TimeMs, UserId};

use crate::Outcome;
use crate::row::{LastSeenRow, is_valid_user_id};
use crate::state::ShardState;

impl ShardState {
    pub(super) fn record_last_seen(&mut self, users: Vec<(UserId, TimeMs)>) -> Outcome {
        let now = self.own.time;
        for (user, at) in users {
            if is_valid_user_id(user) && self.account(user).is_ok() {
                // A stored time that lies ahead came from a wrong clock.
                let stored = self.tables.last_seen.get(&user).map(|row| row.at).filter(|stored| *stored <= now);
                self.tables.last_seen.insert(user, LastSeenRow { at: at.min(now).max(stored.unwrap_or_default()) });
            }
        }
        Outcome::Done
    }

    pub(super) fn forget_last_seen(&mut self, user: UserId) {
        if let Some(row) = self.tables.last_seen.get_mut(&user) {
            *row = LastSeenRow::default();
        }
    }
}
