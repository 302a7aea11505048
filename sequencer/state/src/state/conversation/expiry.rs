//! Disappearing messages: the lifetimes of a conversation's messages.
//!
//! Invariants:
//!
//! - A message keeps the lifetime that was in force when it was sent.
//! - A change of message lifetime is appended to the conversation as a record, so all members learn of it in order.
//! - This module reads no clock. Code that reads messages compares their expiry time with the current time.
//! - Once a conversation has had a message lifetime, it must always record its current setting. Compaction reads the
//!   lifetimes from the newest row that was written to a segment, and would otherwise find an outdated setting.

use logstore::id::{SeqId, TimeMs};
use logstore::{Lifetime, RecordKind};
use skein_model::FIXED_LIMITS;

use crate::row::{ConversationRow, OwnRow, Upkeep};
use crate::{Level, Refusal};

impl Upkeep {
    /// The length up to which a conversation's history of message lifetime settings grows freely. An earlier setting
    /// stays in the history only if messages were sent under it, and until they are trimmed. The last entry is reserved
    /// for turning expiry off, so that no conversation is stuck with disappearing messages. Below format level 8, a
    /// full history refuses further changes. From level 8, it limits their rate.
    pub const LIFETIMES_MAX: usize = FIXED_LIMITS.lifetimes;
    /// How often per day a lifetime can be set once the history is full. Each change, and turning expiry off again,
    /// adds 16 bytes to the conversation's row.
    #[doc(hidden)]
    pub const LIFETIMES_PER_DAY: u64 = 8;

    /// Whether a list of message lifetimes is valid: it is not empty, and in strictly ascending order of `from`.
    pub fn are_lifetimes(lifetimes: &[Lifetime]) -> bool {
        !lifetimes.is_empty() && lifetimes.windows(2).all(|pair| pair[0].from < pair[1].from)
    }
}

impl ConversationRow {
    /// The conversation's message lifetimes, each with the first record that it applies to. Empty if messages never
    /// expire.
    pub fn lifetimes(&self) -> &[Lifetime] {
        self.upkeep.as_ref().map_or(&[][..], |upkeep| &upkeep.lifetimes[..])
    }

    /// The lifetime of new messages in milliseconds, or 0 for unlimited.
    pub fn lifetime_ms(&self) -> u64 {
        self.lifetimes().last().map_or(0, |newest| newest.ms)
    }

    /// When a record expires, or 0 for never. Records that the shard generates do not expire.
    pub fn expires(&self, kind: RecordKind, seq: SeqId, time: TimeMs) -> TimeMs {
        if kind.is_made() { TimeMs(0) } else { Lifetime::end_at(self.lifetimes(), seq, time) }
    }

    /// Whether the conversation's current message lifetime (time to live) equals the lifetime of the message at `seq`.
    pub(in crate::state) fn current_ttl_matches_message(&self, seq: SeqId) -> bool {
        Lifetime::ms_at(self.lifetimes(), seq) == self.lifetime_ms()
    }

    pub(in crate::state) fn check_lifetime_change_limit(&self, ms: u64, own: &OwnRow) -> Result<(), Refusal> {
        let is_within_rate = ms == 0 || self.beyond_limit_today(own.time) < Upkeep::LIFETIMES_PER_DAY;
        let is_allowed = self.has_room_for_lifetime(ms) || (own.level >= Level::EIGHTH && is_within_rate);
        if is_allowed { Ok(()) } else { Err(Refusal::LimitReached) }
    }

    fn has_room_for_lifetime(&self, ms: u64) -> bool {
        self.lifetimes().len() < Upkeep::LIFETIMES_MAX - usize::from(ms > 0)
    }

    /// Sets the lifetime of all future messages. The conversation's newest record must be the one that announces this
    /// change; the lifetime applies to the records after it.
    pub(in crate::state) fn set_lifetime(&mut self, ms: u64, now: TimeMs) {
        if ms > 0 && !self.has_room_for_lifetime(ms) {
            self.optional_state_mut().beyond_limit.increment(now);
        }
        let said_at = self.last_seq;
        let lifetimes = &mut self.optional_state_mut().lifetimes;
        // Forget an earlier lifetime setting if no message was sent while it applied. Also forget any imported setting
        // that would start at a later seq_id.
        lifetimes.retain(|lifetime| lifetime.from < said_at);
        if lifetimes.last().is_none_or(|newest| newest.ms != ms) {
            lifetimes.push(Lifetime { from: said_at.next(), ms });
        }
    }

    /// Call this when this conversation row replaces the row `before`. If `before` has message lifetimes (disappearing
    /// messages) and this row has none, records that new messages no longer expire.
    pub(in crate::state) fn stop_message_expiry_inherited_from(&mut self, before: &ConversationRow) {
        if self.lifetimes().is_empty() && !before.lifetimes().is_empty() {
            let ended = Lifetime { from: self.last_seq.next(), ms: 0 };
            self.optional_state_mut().lifetimes.push(ended);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use logstore::id::{LogIndex, Ordinal};

    use super::*;

    #[test]
    fn a_row_stays_decodable_whatever_lifetimes_an_import_declares() {
        let lifetimes = [(3, 5), (99, 6)].map(|(from, ms)| Lifetime { from: SeqId(from), ms }).to_vec();
        let mut row = ConversationRow {
            last_seq: SeqId(7),
            last_ordinal: Ordinal(0),
            last_index: LogIndex(0),
            last_time: TimeMs(0),
            direct: None,
            group: None,
            upkeep: Some(Arc::new(Upkeep { lifetimes, ..Upkeep::default() })),
            settings: None,
        };
        row.set_lifetime(0, TimeMs(0));
        let left = [(3, 5), (8, 0)].map(|(from, ms)| Lifetime { from: SeqId(from), ms });
        assert_eq!(row.lifetimes(), left);
        assert!(Upkeep::are_lifetimes(row.lifetimes()));
    }
}
