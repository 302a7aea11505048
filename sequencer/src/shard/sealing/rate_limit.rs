//! Rate-limits bulk writes, so that the disk stays responsive for latency-sensitive work.
//!
//! Invariant: in any period, the bytes written exceed what the rate allows by at most one burst allowance.

use std::time::{Duration, Instant};

/// How far writing may run ahead of the configured rate. It covers a few writes, so that the segment writer does not
/// sleep after each one.
const BURST_ALLOWANCE: Duration = Duration::from_millis(50);

/// Limits the number of bytes written per second.
pub(crate) struct RateLimiter {
    bytes_per_second: u64,
    /// The time at which writing would finish if all bytes so far were written at exactly the configured rate.
    paid: Instant,
}

impl RateLimiter {
    /// Creates a rate limiter for `bytes_per_second`. A rate of 0 is treated as one byte per second.
    pub(crate) fn new(bytes_per_second: u64) -> RateLimiter {
        RateLimiter { bytes_per_second: bytes_per_second.max(1), paid: Instant::now() }
    }

    /// Sleeps until the rate limit allows `bytes` more bytes to be written. This blocks the thread, so do not call it
    /// from async code.
    pub(crate) fn spend(&mut self, bytes: u64) {
        let now = Instant::now();
        if let Some(wait) = self.reserve_bytes(bytes, now) {
            std::thread::sleep(wait);
        }
    }

    /// Reserves `bytes` of the rate limit, and returns how long to wait before writing them.
    fn reserve_bytes(&mut self, bytes: u64, now: Instant) -> Option<Duration> {
        self.paid = self.paid.max(now) + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        let ahead = self.paid.saturating_duration_since(now);
        ahead.checked_sub(BURST_ALLOWANCE).filter(|wait| !wait.is_zero())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throughput_matches_the_configured_rate() {
        let mut pacer = RateLimiter::new(1_000_000);
        let mut now = pacer.paid;
        let began = now;
        for _ in 0..100 {
            now += pacer.reserve_bytes(20_000, now).unwrap_or_default();
        }
        let took = now - began;
        assert!(took >= Duration::from_millis(1_900) && took <= Duration::from_secs(2), "{took:?}");
    }

    #[test]
    fn idle_time_earns_no_burst() {
        let mut pacer = RateLimiter::new(1_000_000);
        let later = pacer.paid + Duration::from_secs(60);
        assert_eq!(pacer.reserve_bytes(40_000, later), None);
        assert!(pacer.reserve_bytes(1_000_000, later).is_some_and(|wait| wait > Duration::from_millis(900)));
    }
}
