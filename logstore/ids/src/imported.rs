//! The message ids of records that were imported from another system.
//!
//! ```text
//!   127    112 111         80 79  76 75        64 63       0
//!  +----------+--------------+------+------------+----------+
//!  | ffff     | time >> 12   | 8    | time & fff | key      |
//!  +----------+--------------+------+------------+----------+
//! ```
//!
//! Invariant: no client can send a message with such an id. As a UUIDv7, it would be dated after the year 10000.

use crate::{ClientMsgId, TimeMs};

const MARK: u128 = 0xffff << 112 | 0x8 << 76;
const MARK_MASK: u128 = 0xffff << 112 | 0xf << 76;
const TIME_MAX: u64 = (1 << 44) - 1;

impl ClientMsgId {
    /// Builds the id of an imported record from its original time, and a key that is unique in its conversation.
    #[doc(hidden)]
    pub fn imported(time: TimeMs, key: u64) -> ClientMsgId {
        let time = u128::from(time.0.min(TIME_MAX));
        ClientMsgId(MARK | (time >> 12) << 80 | (time & 0xfff) << 64 | u128::from(key))
    }

    /// Whether the record with this id was imported from another system. Clients should not notify of it, and bots
    /// should not answer it.
    #[inline]
    pub fn is_imported(self) -> bool {
        self.0 & MARK_MASK == MARK
    }

    /// Returns the original time and the key of an imported record.
    #[doc(hidden)]
    #[inline]
    pub fn import_parts(self) -> Option<(TimeMs, u64)> {
        let time = || u64::from((self.0 >> 80) as u32) << 12 | (self.0 >> 64) as u64 & 0xfff;
        self.is_imported().then(|| (TimeMs(time()), self.0 as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_imported_id_keeps_its_time_and_key() {
        for (time, key) in [(0, u64::MAX), (1_523_383_337_123, 7), (TIME_MAX, 0)] {
            assert_eq!(ClientMsgId::imported(TimeMs(time), key).import_parts(), Some((TimeMs(time), key)));
        }
        assert!(!ClientMsgId(0xffff_ffff_ffff_4fff_bfff_ffff_ffff_ffff).is_imported());
    }
}
