//! Estimates clock offsets from the peers' responses and decides which clocks are wrong.
//!
//! Invariants:
//!
//! - Each clock is stored as an offset from this node's *monotonic* clock. A step in any wall clock, local or remote,
//!   is therefore detected at once and never attributed to another node.
//! - With fewer than three clocks, no clock is declared wrong, because two clocks that differ do not show which one is
//!   wrong. A third node that has gone down still counts: its last known clock reading breaks the tie.
//! - Clocks are compared with their median, which is always one node's actual reading. So at least one clock always
//!   counts as correct.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use logstore::id::{NodeId, TimeMs};

use crate::runtime::Instant;

/// A node's clock is considered wrong if it differs from the median of all nodes' clocks by more than this many
/// milliseconds.
pub(crate) const SKEW_TOLERANCE_MS: i64 = 500;
/// Number of clock samples kept per peer. The most precise sample is used.
const SAMPLES_MAX: usize = 8;
/// How long the clock samples of an unresponsive peer stay valid. A clock that drifts by 100 ppm moves 60 ms in this
/// time. Expired samples are used only if fewer than three clocks would otherwise be known. Drift in an expired sample
/// is then harmless as long as the other two clocks agree, because the median lies between those two.
const SAMPLE_LIFETIME: Duration = Duration::from_secs(600);
/// How far two clocks may drift apart, including gradual adjustments (slew), while [`SAMPLES_MAX`] samples are taken.
const DRIFT_ALLOWANCE_MS: i64 = 20;

/// How many milliseconds another clock is ahead of this node's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClockOffset(i64);

impl ClockOffset {
    pub(crate) fn from_reading(shown: TimeMs, at: Instant) -> ClockOffset {
        ClockOffset(saturating_i64(shown.0).saturating_sub(saturating_i64(at.since_start().as_millis() as u64)))
    }

    /// Returns the time that a clock with this offset would show at the instant `at`.
    pub(crate) fn time_at(self, at: Instant) -> TimeMs {
        let since_start = saturating_i64(at.since_start().as_millis() as u64);
        TimeMs(u64::try_from(self.0.saturating_add(since_start)).unwrap_or(0))
    }
}

/// Converts milliseconds to `i64`, saturating at `i64::MAX`, which no real clock reaches.
fn saturating_i64(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

/// The recent clock samples of the other nodes.
#[derive(Debug, Default)]
pub(crate) struct PeerClocks {
    answers: BTreeMap<NodeId, VecDeque<ClockSample>>,
}

#[derive(Clone, Copy, Debug)]
struct ClockSample {
    ahead: ClockOffset,
    /// The uncertainty of the measured clock offset, in milliseconds. It is half the round-trip time, since the peer
    /// may have read its clock at any point during the round trip.
    doubt_ms: i64,
    at: Instant,
}

impl ClockSample {
    /// Whether the two samples are consistent with a clock that did not jump between them.
    fn agrees_with(&self, other: &ClockSample) -> bool {
        let apart = self.ahead.0.saturating_sub(other.ahead.0).saturating_abs();
        apart <= self.doubt_ms + other.doubt_ms + DRIFT_ALLOWANCE_MS
    }
}

impl PeerClocks {
    /// Records that the peer's clock read `shown` at some time between `asked` and `answered`.
    pub(crate) fn record_sample(&mut self, peer: NodeId, shown: TimeMs, asked: Instant, answered: Instant) {
        let took = answered - asked;
        let answer = ClockSample {
            ahead: ClockOffset::from_reading(shown, asked + took / 2),
            doubt_ms: (took / 2).as_millis() as i64,
            at: answered,
        };
        let answers = self.answers.entry(peer).or_default();
        // Discard samples that contradict the new sample, because they were taken before the clock jumped.
        answers.retain(|older| older.agrees_with(&answer));
        if answers.len() == SAMPLES_MAX {
            answers.pop_front();
        }
        answers.push_back(answer);
    }

    /// Forgets the clocks of nodes that are not among `peers`, because they have left the cluster.
    pub(crate) fn retain(&mut self, peers: &[NodeId]) {
        self.answers.retain(|node, _| peers.contains(node));
    }

    /// Whether there is an unexpired sample of this peer's clock.
    pub(crate) fn has_recent_sample(&self, peer: NodeId, now: Instant) -> bool {
        self.recent_peer_offsets(now).any(|(known, _)| known == peer)
    }

    /// When this peer last answered.
    pub(crate) fn last_response_at(&self, peer: NodeId) -> Option<Instant> {
        self.answers.get(&peer)?.back().map(|answer| answer.at)
    }

    /// Returns bounds on the median of the cluster's clocks, derived from the peers' clocks. Needs clock samples from
    /// at least two peers, and returns `None` otherwise. Old samples from peers that are now down count too.
    pub(crate) fn median_bounds(&self, now: Instant) -> Option<ClockMedianBounds> {
        let mut ahead: Vec<ClockOffset> = self.recent_peer_offsets(now).map(|(_, ahead)| ahead).collect();
        if ahead.len() < 2 {
            ahead = self.all_peer_offsets().map(|(_, ahead, _)| ahead).collect();
        }
        ahead.sort_unstable();
        // `ahead` holds only the peers' clocks. In a sorted list that also held the local clock, this would be the
        // index of the median (of the earlier middle value, if there are two).
        let middle = ahead.len() / 2;
        (ahead.len() >= 2).then(|| ClockMedianBounds { earliest: ahead[middle - 1], latest: ahead[middle] })
    }

    /// Whether the peer's clock is known and within tolerance, given this node's own offset.
    pub(crate) fn is_peer_clock_in_tolerance(&self, peer: NodeId, own: ClockOffset, now: Instant) -> bool {
        let Some(median) = self.median_bounds(now).map(|agreement| agreement.median_with(own)) else { return false };
        self.recent_peer_offsets(now)
            .any(|(known, ahead)| known == peer && ahead.0.abs_diff(median.0) <= SKEW_TOLERANCE_MS as u64)
    }

    /// The largest difference between this node's clock and a peer's. `None` if no peer's clock is known.
    pub(crate) fn largest_difference_ms(&self, own: ClockOffset, now: Instant) -> Option<u64> {
        self.recent_peer_offsets(now).map(|(_, ahead)| ahead.0.abs_diff(own.0)).max()
    }

    fn recent_peer_offsets(&self, now: Instant) -> impl Iterator<Item = (NodeId, ClockOffset)> {
        self.all_peer_offsets()
            .filter(move |(.., heard)| now - *heard <= SAMPLE_LIFETIME)
            .map(|(peer, ahead, _)| (peer, ahead))
    }

    /// Every peer that has ever responded, with its most precise clock offset and the time of its last response.
    fn all_peer_offsets(&self) -> impl Iterator<Item = (NodeId, ClockOffset, Instant)> {
        self.answers.iter().filter_map(|(peer, answers)| {
            let surest = answers.iter().min_by_key(|answer| answer.doubt_ms)?;
            Some((*peer, surest.ahead, answers.back()?.at))
        })
    }
}

/// Bounds on the median of the cluster's clocks: the two middle values among the peers' clocks. If the local clock lies
/// between these bounds, the local clock is the median.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClockMedianBounds {
    earliest: ClockOffset,
    latest: ClockOffset,
}

impl ClockMedianBounds {
    fn median_with(self, own: ClockOffset) -> ClockOffset {
        own.clamp(self.earliest, self.latest)
    }

    /// Milliseconds by which the local clock (`own`) is ahead of the median of all clocks, the local clock included.
    pub(crate) fn offset_from_median_ms(self, own: ClockOffset) -> i64 {
        own.0.saturating_sub(self.median_with(own).0)
    }

    /// Clamps the offset of this node's clock to within [`SKEW_TOLERANCE_MS`] of the median of all clocks. The result
    /// determines the time that the node may report.
    pub(crate) fn clamp_offset(self, own: ClockOffset) -> ClockOffset {
        let median = self.median_with(own).0;
        ClockOffset(own.0.clamp(median.saturating_sub(SKEW_TOLERANCE_MS), median.saturating_add(SKEW_TOLERANCE_MS)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR_MS: i64 = 3_600_000;
    const START_UNIX_TIME_MS: i64 = 1_800_000_000_000;

    fn instant_at_ms(ms: u64) -> Instant {
        Instant::from_duration_since_start(Duration::from_millis(ms))
    }

    /// The reading at `now_ms` of a clock that is off by `off_ms`.
    fn time_at(off_ms: i64, now_ms: u64) -> TimeMs {
        TimeMs((START_UNIX_TIME_MS + off_ms + now_ms as i64) as u64)
    }

    fn local_clock_offset(off_ms: i64, now_ms: u64) -> ClockOffset {
        ClockOffset::from_reading(time_at(off_ms, now_ms), instant_at_ms(now_ms))
    }

    /// Builds clock samples for peers numbered from 2, with the given offsets. Each peer responded within 4 ms, one
    /// second after the start.
    fn sampled_peer_clocks(off_ms: &[i64]) -> PeerClocks {
        let mut peers = PeerClocks::default();
        for (peer, off_ms) in (2..).map(NodeId).zip(off_ms) {
            peers.record_sample(peer, time_at(*off_ms, 1_002), instant_at_ms(1_000), instant_at_ms(1_004));
        }
        peers
    }

    fn offset_from_median_ms(of_peers: &[i64], own_off_ms: i64) -> Option<i64> {
        sampled_peer_clocks(of_peers)
            .median_bounds(instant_at_ms(2_000))
            .map(|agreement| agreement.offset_from_median_ms(local_clock_offset(own_off_ms, 2_000)))
    }

    #[test]
    fn two_clocks_alone_cannot_show_which_is_wrong() {
        assert_eq!(offset_from_median_ms(&[], HOUR_MS), None);
        assert_eq!(offset_from_median_ms(&[0], HOUR_MS), None);
        assert!(!sampled_peer_clocks(&[0]).is_peer_clock_in_tolerance(
            NodeId(2),
            local_clock_offset(HOUR_MS, 2_000),
            instant_at_ms(2_000)
        ));
    }

    #[test]
    fn the_outlier_among_three_clocks_is_wrong() {
        assert_eq!(offset_from_median_ms(&[0, 30], HOUR_MS), Some(HOUR_MS - 30));
        assert_eq!(offset_from_median_ms(&[0, 30], -HOUR_MS), Some(-HOUR_MS));
        assert_eq!(offset_from_median_ms(&[0, HOUR_MS], 20), Some(0));
        assert_eq!(offset_from_median_ms(&[0, HOUR_MS], -20), Some(-20));
        let peers = sampled_peer_clocks(&[0, HOUR_MS]);
        let is_peer_clock_in_tolerance =
            |peer| peers.is_peer_clock_in_tolerance(NodeId(peer), local_clock_offset(20, 2_000), instant_at_ms(2_000));
        assert_eq!([2, 3, 4].map(is_peer_clock_in_tolerance), [true, false, false]);
    }

    #[test]
    fn a_local_clock_jump_is_detected_before_the_next_response() {
        let agreement = sampled_peer_clocks(&[0, 5]).median_bounds(instant_at_ms(1_500)).unwrap();
        assert_eq!(agreement.offset_from_median_ms(local_clock_offset(3, 1_500)), 0);
        assert_eq!(agreement.offset_from_median_ms(local_clock_offset(HOUR_MS, 1_501)), HOUR_MS - 5);
        assert_eq!(
            agreement.clamp_offset(local_clock_offset(HOUR_MS, 1_501)).time_at(instant_at_ms(1_501)),
            time_at(5 + SKEW_TOLERANCE_MS, 1_501)
        );
        assert_eq!(
            agreement.clamp_offset(local_clock_offset(-HOUR_MS, 1_501)).time_at(instant_at_ms(1_501)),
            time_at(-SKEW_TOLERANCE_MS, 1_501)
        );
        assert_eq!(agreement.clamp_offset(local_clock_offset(300, 1_501)), local_clock_offset(300, 1_501));
    }

    #[test]
    fn the_sample_with_the_shortest_round_trip_is_used_until_the_peers_clock_jumps() {
        let mut peers = sampled_peer_clocks(&[0, 0]);
        // This sample is imprecise: the round trip was slow, and the peer read its clock at the very end of it.
        peers.record_sample(NodeId(2), time_at(0, 2_300), instant_at_ms(2_000), instant_at_ms(2_300));
        assert_eq!(peers.recent_peer_offsets(instant_at_ms(3_000)).next(), Some((NodeId(2), local_clock_offset(0, 0))));
        peers.record_sample(NodeId(2), time_at(HOUR_MS, 3_010), instant_at_ms(3_000), instant_at_ms(3_020));
        assert_eq!(
            peers.recent_peer_offsets(instant_at_ms(3_020)).next(),
            Some((NodeId(2), local_clock_offset(HOUR_MS, 0)))
        );
    }

    #[test]
    fn a_silent_peer_keeps_its_sample_for_a_while() {
        let (mut peers, last) = (sampled_peer_clocks(&[0, 0, -HOUR_MS]), 1_004 + SAMPLE_LIFETIME.as_millis() as u64);
        for peer in [2, 3] {
            peers.record_sample(NodeId(peer), time_at(0, last), instant_at_ms(last), instant_at_ms(last));
        }
        assert!(
            peers.has_recent_sample(NodeId(4), instant_at_ms(last))
                && !peers.has_recent_sample(NodeId(4), instant_at_ms(last + 1))
        );
        let offset_from_median_ms = |now| {
            peers.median_bounds(instant_at_ms(now)).unwrap().offset_from_median_ms(local_clock_offset(-HOUR_MS, now))
        };
        assert_eq!(
            [offset_from_median_ms(last), offset_from_median_ms(last + 1)],
            [0, -HOUR_MS],
            "it is asked no longer"
        );
    }

    /// Returns how far the local clock is from the median clock in a cluster of three nodes. Node 3 went down hours ago
    /// with its clock `off_ms` ahead. Node 2's clock is `of_peer` ms ahead, and this node's is `own_off_ms` ahead.
    fn offset_with_one_peer_down(off_ms: i64, of_peer: i64, own_off_ms: i64) -> i64 {
        let (now, mut peers) = (8 * HOUR_MS as u64, sampled_peer_clocks(&[0, off_ms]));
        peers.record_sample(NodeId(2), time_at(of_peer, now), instant_at_ms(now), instant_at_ms(now));
        assert!(!peers.has_recent_sample(NodeId(3), instant_at_ms(now)));
        peers.median_bounds(instant_at_ms(now)).unwrap().offset_from_median_ms(local_clock_offset(own_off_ms, now))
    }

    #[test]
    fn the_last_clock_sample_of_a_down_node_breaks_the_tie_when_two_clocks_disagree() {
        assert_eq!(offset_with_one_peer_down(0, 5, HOUR_MS), HOUR_MS - 5, "this one was set");
        assert_eq!(offset_with_one_peer_down(0, HOUR_MS, 5), 0, "the other one was");
        // If the two running nodes' clocks agree, they count as correct. Neither the third node's clock nor this node's
        // monotonic clock changes that.
        assert_eq!(offset_with_one_peer_down(2_900, 0, 0), 0);
        assert_eq!(offset_with_one_peer_down(0, HOUR_MS, HOUR_MS), 0);
    }

    proptest! {
        #[test]
        fn one_clock_is_always_the_median_and_reported_times_stay_within_tolerance_of_it(
            clocks in prop::collection::vec(-2 * HOUR_MS..2 * HOUR_MS, 3..8),
        ) {
            let mut sorted = clocks.clone();
            sorted.sort_unstable();
            let median = sorted[(sorted.len() - 1) / 2];
            let mut right = 0;
            for (place, clock) in clocks.iter().enumerate() {
                let others: Vec<i64> = clocks.iter().enumerate().filter(|(other, _)| *other != place).map(|(_, c)| *c).collect();
                let agreement = sampled_peer_clocks(&others).median_bounds(instant_at_ms(2_000)).unwrap();
                prop_assert_eq!(agreement.offset_from_median_ms(local_clock_offset(*clock, 2_000)), clock - median);
                let stated = agreement.clamp_offset(local_clock_offset(*clock, 2_000)).0 - local_clock_offset(median, 2_000).0;
                prop_assert!(stated.abs() <= SKEW_TOLERANCE_MS);
                right += usize::from((clock - median).abs() <= SKEW_TOLERANCE_MS);
            }
            prop_assert!(right > 0);
        }

        #[test]
        fn extreme_peer_clock_values_cause_no_overflow(shown in any::<u64>(), again in any::<u64>(), own in any::<u64>()) {
            let mut peers = sampled_peer_clocks(&[0]);
            for shown in [shown, again] {
                peers.record_sample(NodeId(9), TimeMs(shown), instant_at_ms(1), instant_at_ms(2));
            }
            let own = ClockOffset::from_reading(TimeMs(own), instant_at_ms(5));
            if let Some(agreement) = peers.median_bounds(instant_at_ms(5)) {
                let _ = (agreement.offset_from_median_ms(own), agreement.clamp_offset(own).time_at(instant_at_ms(5)), peers.is_peer_clock_in_tolerance(NodeId(9), own, instant_at_ms(5)));
            }
        }
    }
}
