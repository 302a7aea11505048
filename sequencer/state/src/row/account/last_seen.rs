//! The row that says when a user was last connected.

use logstore::id::TimeMs;

/// The latest time at which a user is known to have been connected, on the shard that stores their account. It has a
/// row of its own because it changes more often than the account, which may be large.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LastSeenRow {
    /// The time, or 0 once the account is deleted.
    pub at: TimeMs,
}
