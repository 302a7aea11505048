//! Detects that this node can call its peers, but that they cannot call it. Raft does not notice that in a leader, whose
//! heartbeats are still answered, although no other node can forward a proposal to it.
//!
//! Every node calls each peer once a second to exchange status. So a node that gets answers and no calls is unreachable.
//!
//! Invariants:
//!
//! - One peer that cannot call out never makes this node count as unreachable, and neither does a pause of this process.
//! - A node keeps leading if the peers that answer have no majority without it. None of them could commit as a leader,
//!   because it could not call this node. They find their own calls blocked, and send their devices here.

use std::time::{Duration, Instant};

/// With a single answering peer, the fault could as well be that peer's.
const ANSWERING_PEERS_MIN: usize = 2;
/// Longer than the two seconds between the calls of a peer that also waits for a dead node.
const SILENCE_MIN: Duration = Duration::from_secs(3);
/// Time alone would not do, because it also passes while this process is paused.
const SILENT_ROUNDS_MIN: u32 = 3;

/// Whether the peers can reach this node, judged from its rounds of status exchanges.
#[derive(Default)]
pub(super) struct Reachability {
    /// The last round that followed a call, or that had too few answers to prove anything.
    silent_since: Option<Instant>,
    silent_rounds: u32,
    is_unreachable: bool,
}

impl Reachability {
    /// Records a round that `answers` of all `peers` answered. `was_called` says whether one has called since the last.
    pub(super) fn record_round(&mut self, (answers, peers): (usize, usize), was_called: bool, now: Instant) {
        if was_called || answers < ANSWERING_PEERS_MIN || 2 * answers <= peers {
            let is_unreachable = self.is_unreachable && !was_called && answers == 0;
            *self = Reachability { silent_since: Some(now), silent_rounds: 0, is_unreachable };
            return;
        }
        self.silent_rounds = self.silent_rounds.saturating_add(1);
        let silence = now - *self.silent_since.get_or_insert(now);
        self.is_unreachable |= self.silent_rounds >= SILENT_ROUNDS_MIN && silence >= SILENCE_MIN;
    }

    pub(super) fn is_unreachable(&self) -> bool {
        self.is_unreachable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdict after each round of (second, answers, was called).
    fn verdicts<const N: usize>(rounds: [(u64, usize, bool); N]) -> [bool; N] {
        verdicts_among(2, rounds)
    }

    fn verdicts_among<const N: usize>(peers: usize, rounds: [(u64, usize, bool); N]) -> [bool; N] {
        let (mut reachability, start) = (Reachability::default(), Instant::now());
        rounds.map(|(second, answers, was_called)| {
            reachability.record_round((answers, peers), was_called, start + Duration::from_secs(second));
            reachability.is_unreachable()
        })
    }

    #[test]
    fn a_node_that_gets_answers_and_no_calls_is_unreachable_until_the_next_call() {
        let rounds = [(0, 2, true), (1, 2, false), (2, 2, false), (3, 2, false), (4, 0, false), (5, 2, true)];
        assert_eq!(verdicts(rounds), [false, false, false, true, true, false]);
    }

    #[test]
    fn one_silent_peer_a_pause_and_a_burst_of_rounds_prove_nothing() {
        assert_eq!(verdicts([0, 2, 4, 6, 8].map(|second| (second, 1, false))), [false; 5]);
        assert_eq!(verdicts([(0, 2, true), (60, 2, false), (61, 2, true)]), [false; 3]);
        assert_eq!(verdicts([(0, 2, false); 5]), [false; 5]);
    }

    #[test]
    fn an_unreachable_node_leads_while_its_peers_have_no_majority_without_it() {
        let one_peer_fails = [(0, 2, false), (2, 2, false), (3, 2, false), (4, 1, false)];
        assert_eq!(verdicts(one_peer_fails), [false, false, true, false]);
        assert_eq!(verdicts_among(4, [0, 2, 4].map(|second| (second, 2, false))), [false; 3]);
        assert_eq!(verdicts_among(4, [0, 2, 4].map(|second| (second, 3, false))), [false, false, true]);
    }
}
