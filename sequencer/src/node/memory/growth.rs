//! Predicts how much more memory the current load is about to take, from how fast memory use has been growing.
//!
//! Caches must not fill memory that a burst of messages will need a few seconds later. Evicting cache entries at that
//! point would not free all of that memory, because small, long-lived objects are allocated between the entries and
//! keep the allocator's pages resident.

use std::time::Duration;

/// The approximate period over which the growth of memory use is averaged.
const AVERAGING_PERIOD: Duration = Duration::from_secs(1);
/// For how many averaging periods the memory of the deduplication window is expected to keep growing. A busy shard is
/// sealed about that often, and the window frees little in between.
const DEDUP_GROWTH_PERIODS: u64 = 30;
/// For how many averaging periods the resident size is expected to keep growing. The allocator returns freed memory
/// with a delay of a second or more.
const RESIDENT_GROWTH_PERIODS: u64 = 2;

/// The recent growth of two sizes: the memory used by the deduplication window (recent message ids), and the process's
/// resident size.
#[derive(Default)]
pub(super) struct RecentMemoryGrowth {
    dedup: RecentSizeIncrease,
    resident: RecentSizeIncrease,
}

impl RecentMemoryGrowth {
    /// Records a measurement of memory use, taken `elapsed` after the previous measurement.
    pub(super) fn observe(&mut self, dedup_bytes: u64, resident_bytes: u64, elapsed: Duration) {
        self.dedup.observe(dedup_bytes, elapsed);
        self.resident.observe(resident_bytes, elapsed);
    }

    /// Estimates how many more bytes of memory will soon be in use if the current load continues.
    pub(super) fn expected_bytes(&self) -> u64 {
        (self.dedup.recent * DEDUP_GROWTH_PERIODS).max(self.resident.recent * RESIDENT_GROWTH_PERIODS)
    }
}

/// How much a size has grown in about the last [`AVERAGING_PERIOD`].
#[derive(Default)]
struct RecentSizeIncrease {
    last: Option<u64>,
    recent: u64,
}

impl RecentSizeIncrease {
    fn observe(&mut self, bytes: u64, elapsed: Duration) {
        let before = self.last.replace(bytes).unwrap_or(bytes);
        let remembered = (-elapsed.div_duration_f64(AVERAGING_PERIOD)).exp();
        self.recent = ((self.recent as f64 * remembered) as u64 + bytes).saturating_sub(before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_prediction_follows_the_growth_rate_and_fades_when_growth_stops() {
        let (mut growth, step) = (RecentMemoryGrowth::default(), Duration::from_millis(50));
        growth.observe(100 * MIB, 300 * MIB, step);
        assert_eq!(growth.expected_bytes(), 0, "one measurement shows no growth");
        (1..=100).for_each(|steps| growth.observe((100 + steps) * MIB, 300 * MIB, step));
        assert!((570..630).contains(&(growth.expected_bytes() / MIB)), "30 s at 20 MiB/s");
        growth.observe(200 * MIB, 300 * MIB, Duration::from_secs(10));
        assert!(growth.expected_bytes() < MIB);
        growth.observe(200 * MIB, 350 * MIB, step);
        assert_eq!(growth.expected_bytes(), 100 * MIB);
    }
}
