//! Decides which records the receiver reads from history. A connection that falls behind catches up again, and a
//! catch-up carries only the newest records of each conversation.
//!
//! Invariant: only a gap that the server has announced is filled. Any other gap reaches the checker, as a fault.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use crate::bench::check::Checker;

/// Delay before a refused read is repeated. An overloaded server sheds reads of history.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The announced gaps. They are read one page at a time.
#[derive(Default)]
pub(super) struct Backfill {
    /// For each conversation, its receiver's connection and the last seq_id to read.
    gaps: BTreeMap<usize, (usize, u64)>,
    is_reading: bool,
    refused_at: Option<Instant>,
}

/// A request for history.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Read {
    pub(super) connection: usize,
    pub(super) conversation: usize,
    pub(super) seq_ids: RangeInclusive<u64>,
}

impl Backfill {
    /// Records that a catch-up covers a conversation up to `head`.
    pub(super) fn announce(&mut self, connection: usize, conversation: usize, head: u64) {
        let (_, last) = self.gaps.entry(conversation).or_insert((connection, head));
        *last = head.max(*last);
    }

    /// Whether a pushed record lies behind an open gap. It is then read together with the gap.
    pub(super) fn defers(&mut self, conversation: usize, seq_id: u64, checker: &Checker) -> bool {
        let Some((_, last)) = self.gaps.get_mut(&conversation) else { return false };
        let received = checker.seq_id(conversation);
        let is_deferred = received < *last && seq_id > received + 1;
        if is_deferred {
            *last = seq_id.max(*last);
        }
        is_deferred
    }

    /// Returns the next request, unless one is in flight.
    pub(super) fn next_read(&mut self, checker: &Checker) -> Option<Read> {
        if self.is_reading || self.refused_at.is_some_and(|at| at.elapsed() < RETRY_DELAY) {
            return None;
        }
        self.gaps.retain(|conversation, (_, last)| checker.seq_id(*conversation) < *last);
        let (&conversation, &(connection, last)) = self.gaps.first_key_value()?;
        self.is_reading = true;
        Some(Read { connection, conversation, seq_ids: checker.seq_id(conversation) + 1..=last })
    }

    pub(super) fn finish_read(&mut self, is_refused: bool) {
        (self.is_reading, self.refused_at) = (false, is_refused.then(Instant::now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_announced_gap_is_read_with_the_records_behind_it() {
        let (mut backfill, mut checker) = (Backfill::default(), Checker::new([5].into_iter()));
        backfill.announce(3, 0, 7);
        assert!(backfill.defers(0, 7, &checker) && backfill.defers(0, 8, &checker));
        assert_eq!(backfill.next_read(&checker), Some(Read { connection: 3, conversation: 0, seq_ids: 6..=8 }));
        assert_eq!(backfill.next_read(&checker), None, "a read is in flight");
        checker.observe(0, 6, 1, true);
        backfill.finish_read(false);
        assert_eq!(backfill.next_read(&checker).map(|read| read.seq_ids), Some(7..=8));
    }

    #[test]
    fn a_gap_in_live_delivery_is_left_to_the_checker() {
        let (mut backfill, mut checker) = (Backfill::default(), Checker::new([5].into_iter()));
        assert!(!backfill.defers(0, 7, &checker));
        backfill.announce(0, 0, 6);
        assert!(!backfill.defers(0, 6, &checker) && checker.observe(0, 6, 1, true));
        assert!(!backfill.defers(0, 8, &checker));
        assert_eq!(backfill.next_read(&checker), None);
    }
}
