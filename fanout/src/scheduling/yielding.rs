//! Cooperative yielding for long-running work. Between steps, it lets other ready tasks and threads run.
//!
//! Fan-out to a large group or a long catch-up keeps workers busy, and the OS lets a busy thread finish its time slice
//! of several milliseconds. The journal's thread, and with it every message, would have to wait that long.
//!
//! Long-running work also sleeps periodically, to avoid CPU throttling. A container or virtual machine that uses up its
//! CPU quota is suspended until the next 100 ms period. So work that keeps all cores busy, even at low priority, would
//! get all other work suspended too.
//!
//! Invariant: a thread that shares its CPU core with a CPU-bound program still gets an eighth of that core. This holds
//! even though each yield then gives that program a whole scheduler time slice.

use std::cell::Cell;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Long-running work, such as fan-out to a large group, sleeps after running for this long in the process (see
/// docs/tuning.md).
const WORK_PERIOD: Duration = Duration::from_millis(5);
/// The shortest sleep that is worth requesting, because timers round up to the next millisecond.
const SLEEP_MIN: Duration = Duration::from_millis(1);
/// The threshold for a short yield. If this thread gets the CPU back within this time, then the thread that ran in
/// between was also yielding or had little to do.
const SHORT_YIELD: Duration = Duration::from_millis(1);
/// The assumed number of threads that share one CPU and yield to each other. This happens, for example, when the OS
/// puts a gateway's and a node's workers on the same CPU.
const THREADS_PER_CPU: u32 = 4;

static DUTY_CYCLE: Mutex<Option<DutyCycle>> = Mutex::new(None);

thread_local! {
    static NEXT_YIELD_AT: Cell<Instant> = Cell::new(Instant::now());
}

/// Yields, and returns once other ready tasks have had a turn.
pub async fn yield_now() {
    let now = Instant::now();
    let rest =
        DUTY_CYCLE.lock().get_or_insert(DutyCycle { begins: now, last_step: now }).sleep_duration_after_work(now);
    if !rest.is_zero() {
        return tokio::time::sleep(rest).await;
    }
    tokio::task::yield_now().await;
    yield_thread_if_due(Instant::now, std::thread::yield_now);
}

/// A schedule that alternates periods of work with sleeps.
struct DutyCycle {
    /// When the current work period started or, during a sleep, when the next one starts.
    begins: Instant,
    last_step: Instant,
}

impl DutyCycle {
    /// Returns how long to sleep after a unit of work that ended at `now`.
    fn sleep_duration_after_work(&mut self, now: Instant) -> Duration {
        let has_rested = now >= self.last_step + SLEEP_MIN;
        self.last_step = now;
        if has_rested {
            self.begins = now;
        } else if now >= self.begins + WORK_PERIOD {
            self.begins = now + SLEEP_MIN;
        }
        self.begins.saturating_duration_since(now)
    }
}

fn yield_thread_if_due(now: impl Fn() -> Instant, offer: impl FnOnce()) {
    let before = now();
    if before >= NEXT_YIELD_AT.get() {
        offer();
        let after = now();
        // Do not yield again for a while. Keep that period shorter than the time for which each other thread ran during
        // this yield. Otherwise, after one long wait, the threads would hold the CPU for longer and longer between
        // yields.
        NEXT_YIELD_AT.set(after + (after - before).saturating_sub(SHORT_YIELD) / THREADS_PER_CPU);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates 600 work steps of 0.1 ms, and returns how often the thread yields. `taken` is how long other threads
    /// run after each yield.
    fn count_yields(taken: Duration) -> u32 {
        let (time, mut offers) = (Cell::new(NEXT_YIELD_AT.get()), 0);
        for _ in 0..600 {
            time.set(time.get() + Duration::from_micros(100));
            let offer = || {
                time.set(time.get() + taken);
                offers += 1;
            };
            yield_thread_if_due(|| time.get(), offer);
        }
        offers
    }

    #[test]
    fn a_thread_yields_after_every_step_unless_yields_take_long() {
        assert_eq!(count_yields(Duration::from_micros(400)), 600);
        assert_eq!(count_yields(Duration::from_millis(3)), 120);
    }

    #[test]
    fn four_threads_that_yield_to_each_other_recover_soon_after_one_long_wait() {
        let (time, step) = (Cell::new(NEXT_YIELD_AT.get()), Duration::from_micros(100));
        let mut taken = Duration::from_millis(10);
        for _ in 0..10 {
            yield_thread_if_due(|| time.get(), || time.set(time.get() + taken));
            // Simulate three other threads on this CPU. Each has waited as long as this thread, and then runs for as
            // long as this thread does.
            taken = 3 * (NEXT_YIELD_AT.get() - time.get() + step);
            time.set(NEXT_YIELD_AT.get());
        }
        assert_eq!(taken, 3 * step);
    }

    #[test]
    fn continuous_work_sleeps_in_sync_and_occasional_work_never_sleeps() {
        let begins = Instant::now();
        let mut pace = DutyCycle { begins, last_step: begins };
        assert!((0..100).all(|step| pace.sleep_duration_after_work(begins + WORK_PERIOD * step / 100).is_zero()));
        assert_eq!(pace.sleep_duration_after_work(begins + WORK_PERIOD), SLEEP_MIN);
        assert_eq!(
            pace.sleep_duration_after_work(begins + WORK_PERIOD + SLEEP_MIN / 2),
            SLEEP_MIN / 2,
            "another one rests until the same moment"
        );
        assert!((1..100).all(|step| pace.sleep_duration_after_work(begins + WORK_PERIOD + SLEEP_MIN * step).is_zero()));
    }
}
