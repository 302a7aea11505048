//! Retry delays, for push notifications and webhooks. Pure logic, with randomness passed in.
//!
//! Invariant: a retry never comes sooner than the server asked, up to [`RETRY_AFTER_MAX`].

use std::time::Duration;

/// Cap on `Retry-After`, so that a server's mistake cannot stop deliveries for days.
pub(crate) const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// Exponential backoff stops growing at this delay.
const BACKOFF_MAX: Duration = Duration::from_secs(5 * 60);
/// Jitter lengthens a delay by up to this fraction, so that requests that failed together are not retried together.
const JITTER_MAX: f64 = 0.2;

/// Returns the delay before the next retry: `first` doubled `retries` times, or the server's `retry_after` if that is
/// longer, plus jitter. `chance` is a random number in `0.0..1.0`.
pub(crate) fn retry_delay(first: Duration, retries: u32, retry_after: Duration, chance: f64) -> Duration {
    let backoff = first.saturating_mul(2u32.saturating_pow(retries)).min(BACKOFF_MAX);
    let delay = backoff.max(retry_after.min(RETRY_AFTER_MAX));
    delay + delay.mul_f64(JITTER_MAX * chance)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn delays_double_up_to_a_bound() {
        let seconds = [0, 1, 4, 9, u32::MAX].map(|retries| retry_delay(SECOND, retries, Duration::ZERO, 0.0).as_secs());
        assert_eq!(seconds, [1, 2, 16, 300, 300]);
    }

    #[test]
    fn retry_after_is_honored_beyond_the_backoff_bound_and_jitter_only_lengthens_it() {
        let seconds = [0.0, 0.5, 1.0].map(|chance| retry_delay(SECOND, 0, 900 * SECOND, chance).as_secs_f64().round());
        assert_eq!(seconds, [900.0, 990.0, 1080.0]);
        assert_eq!(retry_delay(SECOND, 0, Duration::MAX, 0.0), RETRY_AFTER_MAX);
    }
}
