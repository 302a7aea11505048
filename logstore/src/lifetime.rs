//! Lifetimes of disappearing messages in a conversation.
//!
//! Invariants: a lifetime is not stored with each message. It is stored once, with the first record that it applies to,
//! and covers all messages from there on. A message's expiry time depends only on its sequence number and timestamp,
//! and never changes.

use crate::id::{SeqId, TimeMs};

/// A time-to-live setting that applies to a conversation's messages from a given seq_id onwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Lifetime {
    /// The seq_id of the first record that has this lifetime.
    pub from: SeqId,
    /// The time to live in milliseconds; 0 means that messages never expire.
    pub ms: u64,
}

impl Lifetime {
    /// Returns the lifetime in milliseconds of the message with seq_id `seq`, or 0 if it never expires. `lifetimes`
    /// lists the conversation's lifetime settings, oldest first.
    pub fn ms_at(lifetimes: &[Lifetime], seq: SeqId) -> u64 {
        let begun = lifetimes.partition_point(|lifetime| lifetime.from <= seq);
        begun.checked_sub(1).map_or(0, |newest| lifetimes[newest].ms)
    }

    /// Returns those of `lifetimes` (message expiry settings) that apply to the seq_ids in `first..=last`.
    pub fn within(lifetimes: &[Lifetime], first: SeqId, last: SeqId) -> &[Lifetime] {
        let begun = lifetimes.partition_point(|lifetime| lifetime.from <= first).saturating_sub(1);
        let end = lifetimes.partition_point(|lifetime| lifetime.from <= last);
        &lifetimes[begun..end.max(begun)]
    }

    /// The expiry time of message `seq` with timestamp `time`. 0 means never.
    pub fn end_at(lifetimes: &[Lifetime], seq: SeqId, time: TimeMs) -> TimeMs {
        match Lifetime::ms_at(lifetimes, seq) {
            0 => TimeMs(0),
            ms => TimeMs(time.0.saturating_add(ms)),
        }
    }

    /// Whether message `seq` with timestamp `time` has expired by `now`.
    pub fn is_over(lifetimes: &[Lifetime], seq: SeqId, time: TimeMs, now: TimeMs) -> bool {
        let end = Lifetime::end_at(lifetimes, seq, time);
        end != TimeMs(0) && end <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_the_last_lifetime_set_before_it() {
        let lifetimes = [(5, 100), (9, 0), (12, 7)].map(|(from, ms)| Lifetime { from: SeqId(from), ms });
        let ends = [1, 4, 5, 8, 9, 11, 12, 99].map(|seq| Lifetime::end_at(&lifetimes, SeqId(seq), TimeMs(1000)).0);
        assert_eq!(ends, [0, 0, 1100, 1100, 0, 0, 1007, 1007]);
        assert_eq!(Lifetime::end_at(&[], SeqId(1), TimeMs(1000)), TimeMs(0));
        assert_eq!(Lifetime::end_at(&lifetimes, SeqId(5), TimeMs(u64::MAX)), TimeMs(u64::MAX));
    }

    #[test]
    fn a_range_selects_only_the_lifetimes_that_apply_in_it() {
        let lifetimes = [(5, 100), (9, 0), (12, 7)].map(|(from, ms)| Lifetime { from: SeqId(from), ms });
        let within = |first, last| Lifetime::within(&lifetimes, SeqId(first), SeqId(last));
        assert_eq!([within(1, 4), within(1, 5), within(6, 8)], [&lifetimes[..0], &lifetimes[..1], &lifetimes[..1]]);
        assert_eq!([within(8, 9), within(9, 11), within(1, 99)], [&lifetimes[..2], &lifetimes[1..2], &lifetimes[..]]);
        assert_eq!(Lifetime::within(&[], SeqId(1), SeqId(9)), []);
    }
}
