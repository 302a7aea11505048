//! Detects a replica that is in contact with its group but does not apply what the group commits, whatever the cause:
//! a disk that hangs or is full, appends that do not arrive, or a state machine that is stuck.
//!
//! Invariant: only committed entries count, so a replica is never stalled because its whole group is. Time is counted
//! in samples, so a pause of this process stalls nothing either.

use std::time::Duration;

use logstore::id::LogIndex;

use crate::runtime::Instant;

/// A little less than the ticker's interval. It ticks faster at startup, and those samples are skipped.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(150);
/// A replica is stalled if it applies nothing for this many samples, which take 1.6 s.
const SAMPLES_WITHOUT_PROGRESS: u32 = 8;
/// It is also stalled if a committed entry waits for this many samples, which take 5 s.
const SAMPLES_BEHIND: u32 = 25;

/// How one replica keeps up with the commit index.
#[derive(Default)]
pub(super) struct ApplyProgress {
    committed: LogIndex,
    applied: LogIndex,
    sampled_at: Option<Instant>,
    samples_without_progress: u32,
    /// The commit index that the replica is working towards, and for how many samples it has done so.
    target: (LogIndex, u32),
    is_stalled: bool,
}

impl ApplyProgress {
    /// Records a commit index that a leader has announced.
    pub(super) fn record_commit(&mut self, committed: LogIndex) {
        self.committed = self.committed.max(committed);
    }

    pub(super) fn sample(&mut self, applied: LogIndex, now: Instant) {
        if self.sampled_at.is_some_and(|at| now - at < SAMPLE_INTERVAL_MIN) {
            return;
        }
        let is_stuck = applied == self.applied && applied < self.committed;
        self.samples_without_progress = if is_stuck { self.samples_without_progress.saturating_add(1) } else { 0 };
        (self.applied, self.sampled_at) = (applied, Some(now));
        let (target, samples) = self.target;
        if applied >= target {
            // A stalled replica has recovered only once it reaches a target quickly.
            self.is_stalled &= applied < self.committed && samples >= SAMPLES_WITHOUT_PROGRESS;
            self.target = (self.committed, 0);
        } else {
            self.is_stalled |= self.samples_without_progress >= SAMPLES_WITHOUT_PROGRESS || samples >= SAMPLES_BEHIND;
            self.target = (target, samples.saturating_add(1));
        }
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ticks, of 60, after which a replica is stalled. `indexes` gives each tick's commit and applied index.
    fn stalled_ticks(indexes: impl Fn(u64) -> (u64, u64)) -> Vec<u64> {
        let mut progress = ApplyProgress::default();
        let is_stalled = |tick: &u64| {
            let (committed, applied) = indexes(*tick);
            progress.record_commit(LogIndex(committed));
            progress.sample(LogIndex(applied), Instant::from_duration_since_start(Duration::from_millis(200 * tick)));
            progress.is_stalled()
        };
        (0..60).filter(is_stalled).collect()
    }

    #[test]
    fn an_idle_replica_and_one_that_lags_a_little_are_not_stalled() {
        assert!(stalled_ticks(|_| (7, 7)).is_empty());
        assert!(stalled_ticks(|tick| (tick + 5, tick)).is_empty());
    }

    #[test]
    fn a_replica_that_applies_nothing_is_stalled_until_it_has_caught_up() {
        assert_eq!(stalled_ticks(|tick| (8, if tick < 20 { 7 } else { 8 })), Vec::from_iter(8..20));
    }

    #[test]
    fn a_replica_that_stays_far_behind_is_stalled_although_it_applies_entries() {
        assert_eq!(stalled_ticks(|tick| (tick + 30, tick)), Vec::from_iter(26..60));
    }
}
