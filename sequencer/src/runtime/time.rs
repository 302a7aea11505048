//! Instants, sleeps and timeouts.
//!
//! Invariant: an instant counts nanoseconds from an origin specific to this process or simulation. Only instants with
//! the same origin are compared.

use std::fmt;
use std::future::Future;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::sync::OnceLock;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::Either;

use super::simulation::{self, SimulatedSleep};

/// A point in time on a monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant {
    since_start_ns: u64,
}

/// The reference time from which this process's `Instant` values are measured.
fn process_start() -> tokio::time::Instant {
    static PROCESS_START: OnceLock<tokio::time::Instant> = OnceLock::new();
    *PROCESS_START.get_or_init(tokio::time::Instant::now)
}

impl Instant {
    /// The current time, real or simulated depending on the caller's runtime.
    pub(crate) fn runtime_now() -> Instant {
        if simulation::in_simulation() {
            return simulation::now();
        }
        // The first call to `process_start` fixes the time origin, so call it before reading the clock.
        let start = process_start();
        Instant::from_duration_since_start(tokio::time::Instant::now().saturating_duration_since(start))
    }

    pub(crate) fn from_duration_since_start(since: Duration) -> Instant {
        Instant { since_start_ns: u64::try_from(since.as_nanos()).unwrap_or(u64::MAX) }
    }

    /// The time from the start of this process's or simulation's monotonic clock to this instant.
    pub(crate) fn since_start(self) -> Duration {
        Duration::from_nanos(self.since_start_ns)
    }
}

impl openraft::Instant for Instant {
    fn now() -> Instant {
        Instant::runtime_now()
    }

    fn checked_add(&self, duration: Duration) -> Option<Instant> {
        Some(Instant { since_start_ns: self.since_start_ns.checked_add(duration.as_nanos().try_into().ok()?)? })
    }

    fn checked_sub(&self, duration: Duration) -> Option<Instant> {
        self.since_start().checked_sub(duration).map(Instant::from_duration_since_start)
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    /// Adds a duration. The result is capped at 584 years after the start of the process or simulation.
    fn add(self, duration: Duration) -> Instant {
        Instant::from_duration_since_start(self.since_start().saturating_add(duration))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;

    /// Subtracts a duration. The result is never earlier than the start of the process or simulation.
    fn sub(self, duration: Duration) -> Instant {
        Instant::from_duration_since_start(self.since_start().saturating_sub(duration))
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

impl Sub<Instant> for Instant {
    type Output = Duration;

    fn sub(self, earlier: Instant) -> Duration {
        self.since_start().saturating_sub(earlier.since_start())
    }
}

/// A future that completes at a given instant, in real or simulated time.
pub struct Sleep(Either<Pin<Box<tokio::time::Sleep>>, SimulatedSleep>);

impl Sleep {
    pub(super) fn until(deadline: Instant) -> Sleep {
        if simulation::in_simulation() {
            return Sleep(Either::Right(SimulatedSleep::until(deadline)));
        }
        let far = Duration::from_secs(30 * 365 * 24 * 3600);
        let deadline = process_start() + deadline.since_start().min(far);
        Sleep(Either::Left(Box::pin(tokio::time::sleep_until(deadline))))
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.0).poll(context)
    }
}

/// A future that waits for another future, but only until a deadline.
pub struct Timeout<F> {
    future: Pin<Box<F>>,
    sleep: Sleep,
}

/// The error returned when a future does not complete before its timeout.
#[derive(Debug)]
pub struct Elapsed;

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("timed out")
    }
}

impl<F> Timeout<F> {
    pub(super) fn new(deadline: Instant, future: F) -> Timeout<F> {
        Timeout { future: Box::pin(future), sleep: Sleep::until(deadline) }
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(done) = self.future.as_mut().poll(context) {
            return Poll::Ready(Ok(done));
        }
        Pin::new(&mut self.sleep).poll(context).map(|()| Err(Elapsed))
    }
}
