//! Exponential backoff without jitter. It reads no clock, so it works on any runtime.

use std::time::Duration;

/// The delays between attempts: each is twice the one before, up to a maximum.
#[derive(Clone, Debug)]
pub struct DoublingDelay {
    initial: Duration,
    max: Duration,
    next: Duration,
}

impl DoublingDelay {
    /// Delays that begin at `initial` and never exceed `max`.
    pub const fn new(initial: Duration, max: Duration) -> DoublingDelay {
        DoublingDelay { initial, max, next: initial }
    }

    /// Returns the delay before the next attempt, and doubles the one after it.
    pub fn advance(&mut self) -> Duration {
        self.advance_at_most(self.max)
    }

    /// Like [`DoublingDelay::advance`], with a lower maximum for this attempt. The doubling continues from the result.
    pub(crate) fn advance_at_most(&mut self, max: Duration) -> Duration {
        let delay = self.next.min(max).min(self.max);
        self.next = delay.saturating_mul(2);
        delay
    }

    /// Begins again at the initial delay.
    pub fn reset(&mut self) {
        self.next = self.initial;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_3_to_20_seconds() -> DoublingDelay {
        DoublingDelay::new(Duration::from_secs(3), Duration::from_secs(20))
    }

    #[test]
    fn a_delay_doubles_up_to_its_maximum_until_it_is_reset() {
        let mut delay = from_3_to_20_seconds();
        assert_eq!([(); 5].map(|()| delay.advance().as_secs()), [3, 6, 12, 20, 20]);
        delay.reset();
        assert_eq!(delay.advance().as_secs(), 3);
    }

    #[test]
    fn the_doubling_continues_from_a_lower_maximum() {
        let mut delay = from_3_to_20_seconds();
        let delays = [4, 4, 60, 60, 60, 4].map(|max| delay.advance_at_most(Duration::from_secs(max)).as_secs());
        assert_eq!(delays, [3, 4, 8, 16, 20, 4]);
    }
}
