//! The row that records a user's ban from a group.
//!
//! Invariants: each ban has a row of its own, so a group can have any number of them and a send reads none. A ban
//! creates no member row, so it adds nothing to the user's conversations. Bans are stored only from format level 8 on.

use logstore::id::{TimeMs, UserId};
use skein_model::FIXED_LIMITS;

/// A user's ban from a group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct Ban {
    /// The user who imposed the ban and wrote its reason, or the system user.
    pub by: UserId,
    /// The log time at which the ban was imposed.
    pub since: TimeMs,
    /// The log time at which the ban ends. 0 if it is permanent.
    pub until: TimeMs,
    /// A note for the group's owner and admins.
    pub reason: String,
}

impl Ban {
    /// Maximum length of a reason, chosen so that a page of bans fits in one response.
    pub const REASON_BYTES_MAX: usize = FIXED_LIMITS.ban_reason_bytes;

    /// Whether the ban keeps its user out at `now`.
    pub fn is_in_force(&self, now: TimeMs) -> bool {
        self.until == TimeMs(0) || now < self.until
    }
}

/// The latest ban of one user from one group. `None` once it has been lifted, because a table cannot delete a row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct BanRow(pub Option<Ban>);

impl BanRow {
    /// The ban, unless it has been lifted or has ended by `now`.
    pub fn in_force(&self, now: TimeMs) -> Option<&Ban> {
        self.0.as_ref().filter(|ban| ban.is_in_force(now))
    }

    /// The author of the reason, if there is one.
    pub fn reason_author(&self) -> Option<UserId> {
        self.0.as_ref().filter(|ban| !ban.reason.is_empty()).map(|ban| ban.by)
    }

    /// Clears the reason if `user` wrote it. The ban stays.
    pub(crate) fn clear_reason_by(&mut self, user: UserId) {
        if let Some(ban) = self.0.as_mut().filter(|ban| ban.by == user) {
            ban.reason.clear();
        }
    }
}
