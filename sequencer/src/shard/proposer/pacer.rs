//! Limits the small entries that all shards of a node propose together. An entry costs as much as dozens of messages,
//! so without a limit a busy node makes as many as its cores allow, and every hop of a message queues for a core.
//!
//! Invariants:
//!
//! - Shards get their turns in the order in which they ask, and none waits longer than [`WAIT_MAX`].
//! - An entry that is the node's only one neither waits nor counts. A burst after a quiet time does not wait either.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::runtime::Instant;

/// The unused time that a node can save up. It covers a frame with messages for every shard.
const CREDIT_MAX: Duration = Duration::from_millis(100);
/// With so many busy shards that their turns come less often than this, the node exceeds its limit instead.
const WAIT_MAX: Duration = Duration::from_millis(50);
/// An entry that is not replicated counts as this much less.
const UNREPLICATED_DIVISOR: u32 = 16;
/// An entry of this size or more costs little beside its messages, and takes no turn.
pub(super) const LARGE_ENTRY_BYTES: usize = 64 << 10;

/// A node's token bucket for entries. It has no limit until one is set.
#[derive(Default)]
pub(crate) struct EntryPacer {
    schedule: Mutex<Schedule>,
    /// The number of [`Turn`]s.
    turns: AtomicUsize,
}

/// The right to propose one entry. It is held until the entry has its outcome.
pub(super) struct Turn(Arc<EntryPacer>);

/// Its times count from any fixed moment.
#[derive(Default)]
struct Schedule {
    interval: Duration,
    /// The end of the time that the entries so far have used up, at one interval each.
    due: Duration,
}

impl EntryPacer {
    pub(crate) fn set_limit(&self, entries_per_second: u32) {
        self.schedule.lock().interval = Duration::from_secs(1) / entries_per_second.max(1);
    }

    /// Returns a turn, and the time until it begins.
    pub(super) fn take_turn(self: &Arc<Self>, is_replicated: bool) -> (Turn, Duration) {
        let wait = match self.turns.fetch_add(1, Ordering::Relaxed) {
            0 => Duration::ZERO,
            _ => self.schedule.lock().reserve(Instant::runtime_now().since_start(), is_replicated),
        };
        (Turn(self.clone()), wait)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.turns.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Schedule {
    /// Counts an entry, and returns how long it must wait.
    fn reserve(&mut self, now: Duration, is_replicated: bool) -> Duration {
        let start = self.due.clamp(now.saturating_sub(CREDIT_MAX), now + WAIT_MAX);
        self.due = start + if is_replicated { self.interval } else { self.interval / UNREPLICATED_DIVISOR };
        start.saturating_sub(now)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::runtime::Simulation;

    /// The waits in one second of `shards` that were idle, and now ask for a turn 0.1 ms after their previous one.
    fn waits(shards: usize, is_replicated: bool) -> Vec<Duration> {
        let mut schedule = Schedule { interval: Duration::from_millis(1), due: Duration::ZERO };
        let (mut asking, mut waits) = (VecDeque::from(vec![Duration::from_secs(9); shards]), Vec::new());
        while let Some(now) = asking.pop_front().filter(|now| *now < Duration::from_secs(10)) {
            let wait = schedule.reserve(now, is_replicated);
            asking.push_back(now + wait + Duration::from_micros(100));
            waits.push(wait);
        }
        waits
    }

    #[test]
    fn the_limit_holds_after_a_burst_however_many_shards_share_it() {
        for shards in [2, 21, 50] {
            let waits = waits(shards, true);
            assert!((1100..=1101 + shards).contains(&waits.len()), "{} entries of {shards} shards", waits.len());
            assert_eq!(waits[..100], [Duration::ZERO; 100]);
        }
        assert!((17_600..=17_664).contains(&waits(63, false).len()));
    }

    #[test]
    fn nobody_waits_long() {
        assert_eq!(waits(500, true).iter().max(), Some(&WAIT_MAX));
    }

    #[test]
    fn a_sequential_caller_never_waits_and_uses_no_credit() {
        Simulation::new(0).run(async {
            let pacer = Arc::new(EntryPacer::default());
            pacer.set_limit(10);
            Simulation::sleep(CREDIT_MAX).await;
            assert!((0..100).all(|_| pacer.take_turn(true).1.is_zero()));
            let together = [(); 4].map(|()| pacer.take_turn(true));
            assert_eq!(together.map(|(_, wait)| wait), [Duration::ZERO, Duration::ZERO, Duration::ZERO, WAIT_MAX]);
        });
    }
}
