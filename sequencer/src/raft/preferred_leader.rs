//! Preferred leaders. Each voter is the preferred leader (the "home") of its share of the shards, and leads them when
//! it can.
//!
//! Invariant: a shard's leadership returns to its preferred leader, unless an operator chose the current leader. Such a
//! choice lasts until the preferred leader has been unavailable, or another node has become the preferred leader.

use std::time::Duration;

use logstore::id::{NodeId, ShardId};

use crate::runtime::Instant;

/// How long a returning preferred leader must stay ready before leadership moves back to it. Otherwise a flapping node
/// would take the leadership each time it came up.
const STABLE_PERIOD: Duration = Duration::from_secs(5);

/// The shard's default preferred leader, which applies if the cluster map names none. `voters` must be in ascending
/// order.
pub(super) fn preferred_leader_of(voters: &[NodeId], shard: ShardId) -> Option<NodeId> {
    voters.get(usize::from(shard.0) % voters.len().max(1)).copied()
}

/// Tracks whether the shard's preferred leader is ready to take leadership back. Used while another node leads the
/// shard.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PreferredLeader {
    was_away: bool,
    ready_since: Option<Instant>,
}

impl PreferredLeader {
    /// Creates the initial state for a new leader. `by_itself` is false if an operator chose this node.
    pub(super) fn for_new_leader(by_itself: bool) -> PreferredLeader {
        PreferredLeader { was_away: by_itself, ready_since: None }
    }

    /// Records whether the shard's preferred leader is ready to lead. Returns whether leadership should be transferred
    /// to it now.
    pub(super) fn record_readiness(&mut self, is_ready: bool, now: Instant) -> bool {
        if !is_ready {
            *self = PreferredLeader::for_new_leader(true);
            return false;
        }
        let since = *self.ready_since.get_or_insert(now);
        self.was_away && now - since >= STABLE_PERIOD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instant_at_ms(ms: u64) -> Instant {
        Instant::from_duration_since_start(Duration::from_millis(ms))
    }

    /// Simulates an outage of the preferred leader during the milliseconds in `away`. Returns the time in milliseconds
    /// at which leadership returns to that node, or `None` if it does not return within a minute.
    fn leadership_return_time_ms(by_itself: bool, away: std::ops::Range<u64>) -> Option<u64> {
        let mut home = PreferredLeader::for_new_leader(by_itself);
        (0..60_000).step_by(100).find(|ms| home.record_readiness(!away.contains(ms), instant_at_ms(*ms)))
    }

    #[test]
    fn leadership_returns_to_a_preferred_leader_that_stays_up() {
        assert_eq!(leadership_return_time_ms(true, 0..2_000), Some(7_000));
        assert_eq!(leadership_return_time_ms(true, 4_000..4_100), Some(9_100), "it went away once more");
    }

    #[test]
    fn a_requested_leader_keeps_leadership_until_the_preferred_leader_goes_away() {
        assert_eq!(leadership_return_time_ms(false, 0..0), None);
        assert_eq!(leadership_return_time_ms(false, 30_000..31_000), Some(36_000));
    }

    #[test]
    fn every_voter_is_the_preferred_leader_of_its_share_of_the_shards() {
        let voters = [1, 4, 9].map(NodeId);
        let homes: Vec<NodeId> = (1..=7).filter_map(|shard| preferred_leader_of(&voters, ShardId(shard))).collect();
        assert_eq!(homes, [4, 9, 1, 4, 9, 1, 4].map(NodeId));
        assert_eq!(preferred_leader_of(&[], ShardId(1)), None);
    }
}
