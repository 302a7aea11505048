//! Decides when a task waits for more work before it sends a batch.
//!
//! Invariant: a wait that keeps gaining nothing is mostly skipped. No clock is read.

use super::yield_now;

/// A wait that was given up is still tried once in this many times, to notice when it pays again.
const RETRY_EVERY: u8 = 32;

/// Tracks a wait that may gain nothing, and gives it up after `PATIENCE` misses in a row.
#[derive(Default)]
pub(crate) struct Speculation<const PATIENCE: u8> {
    misses: u8,
    skips_left: u8,
}

impl<const PATIENCE: u8> Speculation<PATIENCE> {
    /// Whether to wait this time. If so, the caller must record the outcome.
    pub(crate) fn should_try(&mut self) -> bool {
        let is_due = self.skips_left == 0;
        self.skips_left = self.skips_left.saturating_sub(1);
        is_due
    }

    pub(crate) fn record(&mut self, has_gained: bool) {
        self.misses = if has_gained { 0 } else { self.misses.saturating_add(1) };
        self.skips_left = if self.misses < PATIENCE { 0 } else { RETRY_EVERY - 1 };
    }
}

/// Lets the runnable tasks add to a batch. Each yield costs a system call, because the worker polls its sockets, so
/// a series of lone items goes without.
#[derive(Default)]
pub(crate) struct Gatherer(Speculation<8>);

impl Gatherer {
    /// `add_ready` adds what is ready to the batch, and returns whether the batch now has several items.
    pub(crate) async fn gather(&mut self, mut add_ready: impl FnMut() -> bool) {
        if add_ready() || self.0.should_try() {
            yield_now().await;
            self.0.record(add_ready());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_that_gains_nothing_is_rarely_tried_until_it_pays_again() {
        let mut wait = Speculation::<2>::default();
        let mut tried_in = |rounds: std::ops::Range<u32>, has_gained| -> Vec<u32> {
            rounds.filter(|_| wait.should_try().then(|| wait.record(has_gained)).is_some()).collect()
        };
        assert_eq!(tried_in(0..70, false), [0, 1, 33, 65]);
        assert_eq!(tried_in(70..100, true), [97, 98, 99]);
        assert_eq!(tried_in(100..110, false), [100, 101]);
    }
}
