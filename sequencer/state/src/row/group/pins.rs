//! The pinned messages of a group or a 1:1, as its settings store them.

use logstore::id::{SeqId, TimeMs, UserId};
use skein_model::FIXED_LIMITS;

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
    /// Maximum pinned messages per conversation. With more pins, a pinned message would no longer stand out.
    pub const PINS_MAX: usize = FIXED_LIMITS.pinned_messages;

    /// Whether the settings hold nothing but pins, as those of a 1:1 must.
    #[doc(hidden)]
    pub fn has_only_pins(&self) -> bool {
        *self == GroupSettings { pins: self.pins.clone(), ..GroupSettings::default() }
    }
}
