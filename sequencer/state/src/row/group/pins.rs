//! A group's pinned messages, as its settings store them.

use logstore::id::{SeqId, TimeMs, UserId};

use crate::row::GroupSettings;

/// A pinned message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Pin {
    /// The pinned message's seq_id.
    pub seq: SeqId,
    /// The user who pinned the message.
    pub by: UserId,
    /// The log time at which the message was pinned.
    pub since: TimeMs,
}

impl GroupSettings {
    /// Maximum pinned messages per group. With more pins, a pinned message would no longer stand out.
    pub const PINS_MAX: usize = 50;
}
