//! Computes the message rate that a memory limit sustains. It uses no clock and does no I/O.
//!
//! A message takes most of its memory until it is sealed. That part is transient, and has a share of the limit. The
//! message then leaves a few bytes in the dedup window, and it is known when those will expire. The sustainable rate
//! is the highest steady one at which they fit at every moment to come. After a burst, it spreads the remaining memory
//! over the time until the burst expires. If sealing falls behind, the transient part grows and the rate falls.

use std::time::Duration;

use super::MemoryUsage;
use super::policy::ShardLoad;
use crate::state::StateMemory;

/// Time allowed for freeing the ids that have expired. An idle shard needs a no-op entry for that.
const RELEASE_MS: i64 = 3_000;
/// The longest life of an id under heavy load: 11 s until it is sealed, two minutes in the window, and its release.
const ID_LIFETIME_SECONDS: usize = 134;
/// At least one part in so many of the limit is set aside for unsealed records and their ids. Sealing keeps them below
/// that, so the rate does not swing with every seal.
const TRANSIENT_DIVISOR: u64 = 2;
/// The approximate period over which message rates are averaged.
const AVERAGING_PERIOD: Duration = Duration::from_secs(2);

/// The bytes of the dedup window that will be freed in each of the coming seconds.
pub(super) struct Expiries {
    by_second: [u64; ID_LIFETIME_SECONDS],
    /// The bytes of all sealed ids, including the overdue ones.
    held: u64,
}

impl Expiries {
    pub(super) fn new() -> Expiries {
        Expiries { by_second: [0; ID_LIFETIME_SECONDS], held: 0 }
    }

    /// Adds sealed ids that expire in `in_ms`. Those that are long overdue are not expected to be freed.
    pub(super) fn add(&mut self, in_ms: i64, bytes: u64) {
        self.held += bytes;
        let due_ms = usize::try_from(in_ms.saturating_add(RELEASE_MS)).ok();
        if let Some(freed) = due_ms.and_then(|ms| self.by_second.get_mut(ms / 1000)) {
            *freed += bytes;
        }
    }

    /// The memory that sealing would free: the unsealed records, and their ids.
    pub(super) fn transient_bytes(&self, usage: &MemoryUsage) -> u64 {
        usage.unsealed + usage.dedup.saturating_sub(self.held)
    }

    /// The highest steady rate, in messages per second, that keeps the unevictable memory within `limit`.
    pub(super) fn sustainable_rate(&self, usage: &MemoryUsage, limit: u64) -> f64 {
        let room = limit.saturating_sub(usage.queues + self.transient_bytes(usage).max(limit / TRANSIENT_DIVISOR));
        let (mut held, mut bytes_per_second) = (self.held, u64::MAX);
        for (freed, seconds) in self.by_second.iter().zip(1..) {
            bytes_per_second = bytes_per_second.min(room.saturating_sub(held) / seconds);
            held = held.saturating_sub(*freed);
        }
        bytes_per_second as f64 / StateMemory::SEALED_ID_BYTES as f64
    }
}

/// The messages per second that `limit` bytes of unevictable memory sustain for ever.
pub(super) fn steady_rate(limit: u64) -> f64 {
    (limit - limit / TRANSIENT_DIVISOR) as f64 / (StateMemory::SEALED_ID_BYTES * ID_LIFETIME_SECONDS as u64) as f64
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
