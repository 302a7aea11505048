//! Encodes a message's scheduled send time and sequence number in its message id, so that its text can stay unchanged.
//!
//! ```text
//! UUIDv7:  48 bits Unix ms | 0111 | 12 bits number (high) | 10 | 12 bits number (low) | 50 bits due, ns / 256
//! ```
//!
//! The encoded time wraps around after nine years of uptime, and the message number after 16 million messages in a
//! conversation.

use crate::load::ids::uuid_v7;
use crate::load::wire::Id;

const SEND_TIME_BITS: u32 = 50;
const SEND_TIME_SHIFT: u32 = 8;
const MESSAGE_NUMBER_HALF_BITS: u32 = 12;
/// The number of distinct message numbers. Numbering wraps around to 0 at this value.
pub const NUMBERS: u32 = 1 << (2 * MESSAGE_NUMBER_HALF_BITS);

/// A message's scheduled send time and its number within the conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageStamp {
    /// The scheduled send time on the machine's monotonic clock, with a resolution of 256 ns.
    pub due_ns: u64,
    /// The message's sequence number in the benchmark, which starts at 1, modulo [`NUMBERS`].
    pub number: u32,
}

impl MessageStamp {
    /// Encodes the scheduled send time and the message number as a message id.
    pub fn to_id(self, unix_ms: u64) -> Id {
        let (high, low) = (self.number >> MESSAGE_NUMBER_HALF_BITS, u64::from(self.number) & 0xfff);
        let due = self.due_ns >> SEND_TIME_SHIFT & ((1 << SEND_TIME_BITS) - 1);
        uuid_v7(unix_ms, high as u16, (low << SEND_TIME_BITS | due) << 2)
    }

    /// Decodes the stamp that the benchmark embedded in a message id, which includes the scheduled send time.
    pub fn of_id(id: &Id) -> MessageStamp {
        let bits = u128::from_be_bytes(*id);
        let (high, low) = ((bits >> 64) as u32 & 0xfff, (bits >> SEND_TIME_BITS) as u32 & 0xfff);
        let due = bits as u64 & ((1 << SEND_TIME_BITS) - 1);
        MessageStamp { due_ns: due << SEND_TIME_SHIFT, number: high << MESSAGE_NUMBER_HALF_BITS | low }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn send_time_and_number_round_trip_through_a_message_id(due_ns in 0u64..1 << 58, number in 0u32..NUMBERS, ms in 0u64..1 << 48) {
            let id = MessageStamp { due_ns, number }.to_id(ms);
            prop_assert_eq!(MessageStamp::of_id(&id), MessageStamp { due_ns: due_ns >> 8 << 8, number });
            let uuid = uuid::Uuid::from_bytes(id);
            prop_assert_eq!((uuid.get_version_num(), uuid.get_variant()), (7, uuid::Variant::RFC4122));
            prop_assert_eq!((u128::from_be_bytes(id) >> 80) as u64, ms);
        }
    }
}
