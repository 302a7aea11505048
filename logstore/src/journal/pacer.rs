//! Decides how long the writer pauses after a sync, so that a busy journal writes fewer and fuller blocks, and how fast
//! a new file is zeroed beside it. It reads no clock.
//!
//! Invariants:
//!
//! - Concurrent operations get one small block for each [`SYNC_INTERVAL`], on average.
//! - Only a configured pause delays an operation that is alone, or one of a few in a burst.
//! - No pause follows a large block.

use std::time::Duration;

/// Leaves a busy journal 1,333 syncs a second. Each sync wakes several tasks, so more of them take CPU time from the
/// messages that they are meant to speed up.
const SYNC_INTERVAL: Duration = Duration::from_micros(750);
/// The unused time that a journal can save up. It covers the syncs that one request sets off, and a late wakeup.
const CREDIT_MAX: Duration = SYNC_INTERVAL.saturating_mul(8);
/// Padding is a small share of a block of this size or more, and a pause would limit throughput.
pub(super) const LARGE_BLOCK_BYTES: u32 = 64 << 10;
/// Limits how long the jobs behind a new file wait for it: 13 s at the default size.
const ZEROS_TIME_MAX: Duration = Duration::from_millis(50);

/// A token bucket for syncs. Its times count from any fixed moment.
pub(super) struct Pacer {
    pause_min: Duration,
    /// The end of the time that the syncs so far have used up, at one interval each.
    due: Duration,
}

impl Pacer {
    pub fn new(pause_min: Duration) -> Pacer {
        Pacer { pause_min, due: Duration::ZERO }
    }

    /// Counts a sync that has ended at `now`. Unless operations are concurrent, a pause would gather nothing: the caller
    /// of the next one waits for its result.
    pub fn pause_after_sync(&mut self, now: Duration, block_bytes: u32, is_concurrent: bool) -> Duration {
        self.due = self.due.clamp(now.saturating_sub(CREDIT_MAX), now) + SYNC_INTERVAL;
        match block_bytes {
            LARGE_BLOCK_BYTES.. => Duration::ZERO,
            _ if is_concurrent => self.due.saturating_sub(now).max(self.pause_min),
            _ => self.pause_min,
        }
    }
}

/// The time in which to write `zero_bytes` at twice the rate of a writer that has synced `synced_bytes` in `elapsed`. At
/// full speed, zeroing would delay every sync for as long as it lasts.
pub(super) fn time_for_zeros(zero_bytes: u64, synced_bytes: u64, elapsed: Duration) -> Duration {
    match synced_bytes {
        0 => Duration::ZERO,
        _ => elapsed.mul_f64(zero_bytes as f64 / (2 * synced_bytes) as f64).min(ZEROS_TIME_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pauses in one second of a writer that was idle, and now always has work.
    fn pauses(sync_us: u64, block_bytes: u32, is_concurrent: bool) -> Vec<Duration> {
        let (mut pacer, mut now, mut pauses) = (Pacer::new(Duration::ZERO), Duration::from_secs(9), Vec::new());
        while now < Duration::from_secs(10) {
            let pause = pacer.pause_after_sync(now, block_bytes, is_concurrent);
            now += pause + Duration::from_micros(sync_us);
            pauses.push(pause);
        }
        pauses
    }

    #[test]
    fn concurrent_operations_are_paced_after_a_burst_however_fast_the_disk() {
        for sync_us in [1, 100, 700] {
            let pauses = pauses(sync_us, 4096, true);
            assert!((1333..=1342).contains(&pauses.len()), "{} syncs of {sync_us} µs", pauses.len());
            assert_eq!(pauses[..8], [Duration::ZERO; 8]);
            assert!(pauses.iter().all(|pause| *pause <= SYNC_INTERVAL));
        }
    }

    #[test]
    fn zeros_stay_ahead_of_the_writer_and_do_not_wait_for_an_idle_one() {
        let times =
            [0, 4096, 1 << 20, 20 << 20].map(|synced| time_for_zeros(1 << 20, synced, Duration::from_millis(40)));
        assert_eq!(times, [0, 50, 20, 1].map(Duration::from_millis));
    }

    #[test]
    fn a_sequential_caller_a_slow_disk_and_large_blocks_get_no_pause() {
        for pauses in [pauses(100, 4096, false), pauses(750, 4096, true), pauses(100, LARGE_BLOCK_BYTES, true)] {
            assert_eq!(pauses.iter().max(), Some(&Duration::ZERO));
        }
    }
}
