//! The JSON line for a user's ban from a group.
//!
//! Invariant: a lifted ban has no line. One that has ended keeps its line, so that an export does not depend on its time.

use logstore::id::{TimeMs, UserId};
use sequencer::state::Ban;
use serde::{Deserialize, Serialize};

use super::value::Number;

/// Export line for a ban. It belongs to the most recent conversation line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BanLine {
    /// The banned user, whose account need not be in the export.
    pub user: Number,
    /// The user who imposed the ban, or 0 for the system user.
    pub by: Number,
    /// When the ban was imposed.
    pub since_ms: u64,
    /// When the ban ends. 0 if it is permanent.
    pub until_ms: u64,
    /// The reason, if one was given.
    #[serde(skip_serializing_if = "String::is_empty", default)]
    pub reason: String,
}

impl BanLine {
    /// Builds the export line from a stored ban.
    pub fn of(user: UserId, ban: Ban) -> BanLine {
        let Ban { by, since, until, reason } = ban;
        BanLine { user: Number(user.0), by: Number(by.0), since_ms: since.0, until_ms: until.0, reason }
    }

    /// Converts this line to the banned user and the stored form of the ban.
    pub fn into_ban(self) -> (UserId, Ban) {
        let (since, until) = (TimeMs(self.since_ms), TimeMs(self.until_ms));
        (UserId(self.user.0), Ban { by: UserId(self.by.0), since, until, reason: self.reason })
    }
}
