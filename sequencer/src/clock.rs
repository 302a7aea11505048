//! The wall clock, behind a trait so that tests can replace it.

use logstore::id::TimeMs;

/// A source of wall-clock time. The state machine never reads it; only the tasks that propose log entries do, to
/// timestamp them.
pub trait Clock: Send + Sync + 'static {
    /// Milliseconds since the Unix epoch.
    fn now(&self) -> TimeMs;

    /// Whether a step of this clock may be an error. If not, as with a clock that a test advances, a step counts as
    /// time that has passed.
    #[doc(hidden)]
    fn may_be_wrong(&self) -> bool {
        false
    }
}

/// The machine's clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> TimeMs {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        TimeMs(since.map_or(0, |d| d.as_millis() as u64))
    }

    fn may_be_wrong(&self) -> bool {
        true
    }
}
