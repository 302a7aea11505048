//! Decides whether a disk is slow, from the times of the journal's recent syncs on this node and on its peers.
//!
//! Invariants:
//!
//! - A disk is slow only by comparison with its peers. If all disks are slow, none counts as slow, because moving the
//!   leaderships would gain nothing.
//! - A node considers its own disk slow only when all of its recent samples are slow, whereas peers report their
//!   median. So if several disks become slow at the same moment, each node sees its peers' disks as slow before its
//!   own.
//! - The thresholds for recovering are lower than those for becoming slow, so a disk near one of them does not flap.

use std::collections::VecDeque;
use std::time::Duration;

use logstore::SyncTotals;

/// The number of samples considered. A sample is the mean sync time of one interval in which the journal synced.
const WINDOW_SAMPLES: usize = 5;
/// The two thresholds at which a disk starts to count as slow. Its syncs must take at least this duration, and at least
/// this multiple of most peers' sync times.
const BECOMES_SLOW: (Duration, u32) = (Duration::from_millis(100), 4);
/// The thresholds for a disk that already counts as slow: a duration, and a multiple of most peers' sync times. The
/// disk keeps counting as slow while its sync times exceed both.
const STAYS_SLOW: (Duration, u32) = (Duration::from_millis(50), 2);

/// The recent sync times of the local journal.
#[derive(Default)]
pub(super) struct SyncTimes {
    totals: SyncTotals,
    samples: VecDeque<Duration>,
}

impl SyncTimes {
    /// Takes a sample from the journal's totals, `interval` after the previous call. Returns false if the journal was
    /// idle, so that there is no sample.
    pub(super) fn record(&mut self, totals: SyncTotals, interval: Duration) -> bool {
        let before = std::mem::replace(&mut self.totals, totals);
        let sample = match totals.finished - before.finished {
            // A single disk sync has been running for the whole measurement interval and may never finish, so report
            // the interval's length as its duration.
            0 if before.started > before.finished => interval,
            0 => return false,
            syncs => (totals.time - before.time).div_f64(syncs as f64),
        };
        if self.samples.len() == WINDOW_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        true
    }

    /// The median of the journal's recent sync times, or `None` if none has been recorded.
    pub(super) fn median(&self) -> Option<Duration> {
        let mut sorted = Vec::from(self.samples.clone());
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied()
    }

    /// The sync time that peers are compared with: if most peers take longer than this, this node's disk does not count
    /// as slow. `None` if this disk is fast enough whatever the peers report. `is_slow` says whether the disk counted
    /// as slow at the previous check.
    pub(super) fn peer_sync_time_threshold(&self, is_slow: bool) -> Option<Duration> {
        let (own, (threshold, factor)) = match is_slow {
            true => (self.median()?, STAYS_SLOW),
            false if self.samples.len() == WINDOW_SAMPLES => (*self.samples.iter().min()?, BECOMES_SLOW),
            false => return None,
        };
        (own >= threshold).then(|| own / factor)
    }
}

/// Whether more than half of the peers' sync times are within `limit`.
pub(super) fn are_most_within(peers: &[Duration], limit: Duration) -> bool {
    2 * peers.iter().filter(|time| **time <= limit).count() > peers.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn after_syncs(samples_ms: &[u64]) -> SyncTimes {
        let (mut times, mut totals) = (SyncTimes::default(), SyncTotals::default());
        for ms in samples_ms {
            totals.started += 2;
            totals.finished += 2;
            totals.time += Duration::from_millis(2 * ms);
            assert!(times.record(totals, SECOND));
        }
        times
    }

    fn is_slow(was_slow: bool, own_ms: &[u64], peers_ms: &[u64]) -> bool {
        let peers: Vec<Duration> = peers_ms.iter().map(|ms| Duration::from_millis(*ms)).collect();
        after_syncs(own_ms).peer_sync_time_threshold(was_slow).is_some_and(|limit| are_most_within(&peers, limit))
    }

    #[test]
    fn a_disk_is_slow_only_if_it_stays_much_slower_than_most_peers() {
        assert!(is_slow(false, &[200; 5], &[2, 3]));
        assert!(!is_slow(false, &[200; 4], &[2, 3]), "too few samples");
        assert!(!is_slow(false, &[900, 900, 5, 900, 900], &[2, 3]), "one sample is fast");
        assert!(!is_slow(false, &[200; 5], &[190, 210]), "all disks are slow");
        assert!(!is_slow(false, &[200; 5], &[2, 210]), "every majority has a slow disk");
        assert!(!is_slow(false, &[40; 5], &[1, 1]), "slower than the peers, but fast enough");
    }

    #[test]
    fn a_slow_disk_recovers_below_a_lower_threshold() {
        assert!(is_slow(true, &[80; 5], &[2, 3]) && !is_slow(false, &[80; 5], &[2, 3]));
        assert!(is_slow(true, &[200, 200, 200, 2, 2], &[2, 3]));
        assert!(!is_slow(true, &[200, 200, 2, 2, 2], &[2, 3]));
        assert!(!is_slow(true, &[200; 5], &[150, 150]), "the peers have become slow too");
    }

    #[test]
    fn a_sync_that_does_not_return_is_slow_and_an_idle_journal_gives_no_sample() {
        let (mut times, mut totals) = (SyncTimes::default(), SyncTotals::default());
        assert!(!times.record(totals, SECOND));
        totals.started = 1;
        assert!(!times.record(totals, SECOND), "the sync may have begun just now");
        assert!(times.record(totals, SECOND));
        assert_eq!(times.median(), Some(SECOND));
    }
}
