//! Computes the message rate that a memory limit sustains. It uses no clock and does no I/O.
//!
//! Each message leaves an id in the dedup window, and it is known when the ids there will expire. The sustainable rate
//! is the highest steady one at which they fit at every moment to come. After a burst, it spreads the remaining memory
//! over the time until the burst expires.

use std::time::Duration;

use super::MemoryUsage;
use super::policy::ShardLoad;
use crate::state::StateMemory;

/// Time allowed for freeing the ids that have expired. An idle shard needs a no-op entry for that.
const RELEASE_MS: i64 = 3_000;
/// The longest life of an id under heavy load: 11 s until it is sealed, two minutes in the window, and its release.
const ID_LIFETIME_SECONDS: usize = 134;
/// At least one part in so many of the limit is set aside for unsealed records and queues. That is what the records of
/// ten seconds take, so the rate does not swing with every seal.
const TRANSIENT_DIVISOR: u64 = 14;
/// The approximate period over which message rates are averaged.
const AVERAGING_PERIOD: Duration = Duration::from_secs(2);

/// The bytes of the dedup window that will be freed in each of the coming seconds.
pub(super) struct Expiries([u64; ID_LIFETIME_SECONDS]);

impl Expiries {
    pub(super) fn new() -> Expiries {
        Expiries([0; ID_LIFETIME_SECONDS])
    }

    /// Adds ids that expire in `in_ms`. Those that are long overdue are not expected to be freed.
    pub(super) fn add(&mut self, in_ms: i64, bytes: u64) {
        let due_ms = usize::try_from(in_ms.saturating_add(RELEASE_MS)).ok();
        if let Some(freed) = due_ms.and_then(|ms| self.0.get_mut(ms / 1000)) {
            *freed += bytes;
        }
    }

    /// The highest steady rate, in messages per second, that keeps the unevictable memory within `limit`.
    pub(super) fn sustainable_rate(&self, usage: &MemoryUsage, limit: u64) -> f64 {
        let room = limit.saturating_sub((usage.unsealed + usage.queues).max(limit / TRANSIENT_DIVISOR));
        let (mut held, mut bytes_per_second) = (usage.dedup, u64::MAX);
        for (freed, seconds) in self.0.iter().zip(1..) {
            bytes_per_second = bytes_per_second.min(room.saturating_sub(held) / seconds);
            held = held.saturating_sub(*freed);
        }
        bytes_per_second as f64 / StateMemory::DEDUP_ID_BYTES as f64
    }
}

/// The messages per second that `limit` bytes of unevictable memory sustain for ever.
pub(super) fn steady_rate(limit: u64) -> f64 {
    (limit - limit / TRANSIENT_DIVISOR) as f64 / (StateMemory::DEDUP_ID_BYTES * ID_LIFETIME_SECONDS as u64) as f64
}

/// The messages per second that a node has recently applied, as a leader and as a follower.
#[derive(Default)]
pub(super) struct RecentRates {
    led: f64,
    followed: f64,
}

impl RecentRates {
    /// Records a measurement, taken `elapsed` after the previous one.
    pub(super) fn observe(&mut self, shards: &[ShardLoad], elapsed: Duration) {
        let period = (AVERAGING_PERIOD + elapsed).as_secs_f64();
        for (rate, leads) in [(&mut self.led, true), (&mut self.followed, false)] {
            let ids: u64 = shards.iter().filter(|shard| shard.leads == leads).map(|shard| shard.new_ids).sum();
            *rate = (*rate * AVERAGING_PERIOD.as_secs_f64() + ids as f64) / period;
        }
    }

    pub(super) fn total(&self) -> f64 {
        self.led + self.followed
    }

    /// The part of a node's `rate` that it may admit itself, since it also stores what other leaders admit. That is the
    /// share of the shards that it leads, or all that the other leaders leave unused.
    pub(super) fn leader_share(&self, rate: f64, shards: &[ShardLoad]) -> f64 {
        // A node may become a leader before the next measurement.
        let led = shards.iter().filter(|shard| shard.leads).count().max(1);
        (rate * led as f64 / shards.len().max(1) as f64).max(rate - self.followed)
    }
}
