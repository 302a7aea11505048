//! Checks every received message of every conversation for order, loss and duplicates.
//!
//! A conversation has one sender, who numbers their messages. Each receiver must see seq_ids without gaps, and message
//! numbers that only increase. Numbers may skip, because a refused message is never received.

use serde::{Deserialize, Serialize};

use super::stamp::NUMBERS;

/// Counts of received messages and of each kind of delivery fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// Distinct messages received.
    pub received: u64,
    /// Messages received more than once.
    pub duplicates: u64,
    /// Messages whose seq_id or sender-assigned number was out of order.
    pub order_violations: u64,
    /// Messages whose text differed from what was sent.
    pub altered: u64,
    /// Messages that were acknowledged to the sender but never received.
    pub lost: u64,
}

/// Tracks which messages of one conversation a receiver has received so far.
#[derive(Clone, Copy, Debug)]
struct ConversationProgress {
    seq_id: u64,
    number: u32,
    received: u64,
}

/// Verifies the messages received in all conversations of a benchmark run.
pub struct Checker {
    seen: Vec<ConversationProgress>,
    /// Counts of the messages received and faults found so far.
    pub findings: Findings,
}

impl Checker {
    /// Creates a checker. `heads` has the latest seq_id of each conversation at the start of the run.
    pub fn new(heads: impl Iterator<Item = u64>) -> Checker {
        let seen = heads.map(|seq_id| ConversationProgress { seq_id, number: 0, received: 0 }).collect();
        Checker { seen, findings: Findings::default() }
    }

    /// Checks a received message. Returns `true` if it is new.
    pub fn observe(&mut self, conversation: usize, seq_id: u64, number: u32, intact: bool) -> bool {
        let seen = &mut self.seen[conversation];
        if seq_id <= seen.seq_id {
            self.findings.duplicates += 1;
            return false;
        }
        let rises = is_later_number(number, seen.number);
        self.findings.order_violations += u64::from(seq_id != seen.seq_id + 1 || !rises);
        self.findings.altered += u64::from(!intact);
        self.findings.received += 1;
        *seen = ConversationProgress { seq_id, number, received: seen.received + 1 };
        true
    }

    /// Returns the last seq_id received in a conversation.
    pub fn seq_id(&self, conversation: usize) -> u64 {
        self.seen[conversation].seq_id
    }

    /// Whether all acknowledged messages were received. For each conversation, `acked` holds the number of acknowledged
    /// messages and their highest seq_id.
    pub fn has_all(&self, acked: &[(u64, u64)]) -> bool {
        self.seen.iter().zip(acked).all(|(seen, &(count, seq_id))| seen.received >= count && seen.seq_id >= seq_id)
    }

    /// Ends the check. Any message that was acknowledged but has not been received is counted as lost.
    pub fn finish(&mut self, acked: &[(u64, u64)]) {
        let missing = |(seen, &(count, _)): (&ConversationProgress, &(u64, u64))| count.saturating_sub(seen.received);
        self.findings.lost = self.seen.iter().zip(acked).map(missing).sum();
    }
}

/// Whether a message's number follows `earlier`. Numbers wrap around.
pub fn is_later_number(number: u32, earlier: u32) -> bool {
    (1..NUMBERS / 2).contains(&(number.wrapping_sub(earlier) % NUMBERS))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_checker() -> Checker {
        Checker::new([5].into_iter())
    }

    #[test]
    fn in_order_delivery_passes_even_if_a_refused_number_is_missing() {
        let mut checker = sample_checker();
        assert!(checker.observe(0, 6, 1, true) && checker.observe(0, 7, 4, true));
        checker.finish(&[(2, 7)]);
        assert_eq!(checker.findings, Findings { received: 2, ..Findings::default() });
        assert!(checker.has_all(&[(2, 7)]) && !checker.has_all(&[(3, 8)]));
    }

    #[test]
    fn duplicates_gaps_swaps_alterations_and_losses_are_distinguished() {
        let mut duplicate = sample_checker();
        assert!(duplicate.observe(0, 6, 1, true) && !duplicate.observe(0, 6, 1, true));
        assert_eq!((duplicate.findings.duplicates, duplicate.findings.received), (1, 1));

        let mut hole = sample_checker();
        hole.observe(0, 7, 2, true);
        hole.finish(&[(2, 7)]);
        assert_eq!((hole.findings.order_violations, hole.findings.lost), (1, 1));

        let mut swapped = sample_checker();
        swapped.observe(0, 6, 2, true);
        swapped.observe(0, 7, 1, true);
        assert_eq!(swapped.findings.order_violations, 1);

        let mut altered = sample_checker();
        altered.observe(0, 6, 1, false);
        assert_eq!(altered.findings.altered, 1);
    }

    #[test]
    fn message_numbers_may_wrap_around() {
        let mut checker = sample_checker();
        checker.observe(0, 6, 1, true);
        checker.seen[0].number = NUMBERS - 1;
        checker.observe(0, 7, 0, true);
        checker.observe(0, 8, 1, true);
        assert_eq!(checker.findings.order_violations, 0);
    }
}
