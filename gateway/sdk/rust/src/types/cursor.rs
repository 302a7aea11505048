//! Positions in the session cursor, which tracks how far a device has synced each shard.

use skein_protocol::proto;

/// A device's sync position in one shard (one slot of the session cursor). Values are opaque, but ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The number of the shard that this position belongs to.
    pub slot: u32,
    /// The position in the shard's log up to which the device has synced.
    pub value: u64,
}

impl From<proto::CursorStep> for Step {
    fn from(step: proto::CursorStep) -> Step {
        Step { slot: step.slot, value: step.value }
    }
}
