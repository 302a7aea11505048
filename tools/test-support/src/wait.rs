//! Waits for something that must happen, so that a broken test fails instead of hanging.
//!
//! Every wait has the same timeout, and panics with "timed out waiting for {what}" and the caller's location. The
//! async forms follow tokio's clock, so they also work while it is paused.

use std::fmt::{Debug, Display};
use std::panic::Location;
use std::time::{Duration, Instant};

/// How long any test waits for anything. It only detects a hang, so it is far more than a loaded machine needs.
pub const TIMEOUT: Duration = Duration::from_secs(180);

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(50);

/// What a probe returns: a `bool`, an `Option` or a `Result`. The wait ends on `true`, `Some` or `Ok`.
pub trait Observation {
    /// What the wait returns.
    type Value;

    /// Returns the awaited value, or else a description of what was seen instead, if there is one.
    fn into_value(self) -> Result<Self::Value, Option<String>>;
}

/// Calls `probe` until it returns `true`, `Some` or `Ok`, and returns the value. A timeout reports the last `Err`.
#[track_caller]
pub fn wait_for<O: Observation>(
    what: impl Display,
    mut probe: impl AsyncFnMut() -> O,
) -> impl Future<Output = O::Value> {
    let mut wait = Wait::new(what);
    async move {
        let polling = async {
            loop {
                if let Some(value) = wait.observe(probe().await) {
                    return value;
                }
                tokio::time::sleep(wait.next_interval()).await;
            }
        };
        tokio::time::timeout(TIMEOUT, polling).await.unwrap_or_else(|_| wait.fail())
    }
}

/// Like [`wait_for`], but blocks the thread. It cannot interrupt a probe that hangs.
#[track_caller]
pub fn wait_for_blocking<O: Observation>(what: impl Display, mut probe: impl FnMut() -> O) -> O::Value {
    let (mut wait, deadline) = (Wait::new(what), Instant::now() + TIMEOUT);
    while Instant::now() < deadline {
        if let Some(value) = wait.observe(probe()) {
            return value;
        }
        std::thread::sleep(wait.next_interval());
    }
    wait.fail()
}

/// Awaits a future that must complete, and returns its output.
#[track_caller]
pub fn within_timeout<F: Future>(what: impl Display, future: F) -> impl Future<Output = F::Output> {
    // Unoptimized code would copy a large future across the stack several times.
    let (wait, future) = (Wait::new(what), Box::pin(future));
    async move { tokio::time::timeout(TIMEOUT, future).await.unwrap_or_else(|_| wait.fail()) }
}

struct Wait {
    what: String,
    caller: &'static Location<'static>,
    last_seen: Option<String>,
    interval: Duration,
}

impl Wait {
    #[track_caller]
    fn new(what: impl Display) -> Wait {
        Wait { what: what.to_string(), caller: Location::caller(), last_seen: None, interval: POLL_INTERVAL_MIN }
    }

    fn observe<O: Observation>(&mut self, observation: O) -> Option<O::Value> {
        observation.into_value().map_err(|seen| self.last_seen = seen).ok()
    }

    /// The interval grows, so that a short wait ends promptly and a long one leaves the CPU to other tests.
    fn next_interval(&mut self) -> Duration {
        self.interval = POLL_INTERVAL_MAX.min(self.interval * 3 / 2);
        self.interval
    }

    fn fail(&self) -> ! {
        let last_seen = self.last_seen.as_ref().map_or(String::new(), |seen| format!("; last seen: {seen}"));
        panic!("timed out waiting for {}{last_seen} (at {})", self.what, self.caller)
    }
}

impl Observation for bool {
    type Value = ();

    fn into_value(self) -> Result<(), Option<String>> {
        self.then_some(()).ok_or(None)
    }
}

impl<T> Observation for Option<T> {
    type Value = T;

    fn into_value(self) -> Result<T, Option<String>> {
        self.ok_or(None)
    }
}

impl<T, E: Debug> Observation for Result<T, E> {
    type Value = T;

    fn into_value(self) -> Result<T, Option<String>> {
        self.map_err(|seen| Some(format!("{seen:?}")))
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test]
    async fn a_wait_returns_the_first_value_that_its_probe_finds() {
        let mut numbers = 1..;
        assert_eq!(wait_for("a multiple of 3", async || numbers.next().filter(|n| n % 3 == 0)).await, 3);
        assert_eq!(wait_for_blocking("a multiple of 3", || numbers.next().filter(|n| n % 3 == 0)), 6);
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "timed out waiting for three voters; last seen: [1, 2] (at ")]
    async fn a_timeout_reports_the_last_observation() {
        wait_for("three voters", async || Err::<(), _>([1, 2])).await;
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "timed out waiting for a leader")]
    async fn a_probe_that_hangs_times_out() {
        wait_for("a leader", pending::<bool>).await;
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "timed out waiting for a response")]
    async fn a_future_that_hangs_times_out() {
        within_timeout("a response", pending::<()>()).await;
    }
}
