//! The counter that turns a conversation's limit into a rate once the limit is reached.

use logstore::id::TimeMs;

use crate::row::media::DAY_MS;

/// A count that starts again on each day of log time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct DailyCount {
    /// The day, counted from the Unix epoch.
    pub(crate) day: u64,
    pub(crate) count: u64,
}

impl DailyCount {
    pub(crate) fn today(&self, now: TimeMs) -> u64 {
        if self.day == now.0 / DAY_MS { self.count } else { 0 }
    }

    pub(crate) fn increment(&mut self, now: TimeMs) {
        *self = DailyCount { day: now.0 / DAY_MS, count: self.today(now) + 1 };
    }
}
