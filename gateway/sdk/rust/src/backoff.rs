//! Capped exponential backoff with jitter, so that clients do not all reconnect at once when a server comes back.

use std::time::Duration;

/// A sequence of retry delays. The caller supplies the randomness.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    base: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    /// Creates an exponential backoff whose retry delays start at `base` and are capped at `max`.
    pub fn new(base: Duration, max: Duration) -> Backoff {
        Backoff { base, max, failures: 0 }
    }

    /// Returns the next delay. `chance` is a random number in [0, 1).
    pub fn next(&mut self, chance: f64) -> Duration {
        let ceiling = self.base.saturating_mul(1 << self.failures.min(20)).min(self.max);
        self.failures = self.failures.saturating_add(1);
        // Half of the delay is fixed, to prevent a tight retry loop. The other half is random, to prevent a thundering
        // herd.
        ceiling / 2 + (ceiling / 2).mul_f64(chance.clamp(0.0, 1.0))
    }

    /// Resets the delay to its initial value. Call it after a successful attempt.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_the_cap_and_reset_after_a_success() {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        let waits: Vec<_> = (0..7).map(|_| backoff.next(0.999).as_millis()).collect();
        assert_eq!(waits, [99, 199, 399, 799, 1599, 1999, 1999]);
        assert_eq!(backoff.next(0.0), Duration::from_secs(1));
        backoff.reset();
        assert_eq!(backoff.next(0.0), Duration::from_millis(50));
    }
}
