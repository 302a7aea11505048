//! Limits the warnings that openraft logs for each failed request to a peer.
//!
//! Every shard repeats them several times a second while a node is unreachable. Other events are never dropped.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::callsite::Identifier;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

const REPETITIVE_MODULES: [&str; 3] = [
    "openraft::core::heartbeat::failure_log",
    "openraft::engine::handler::replication_handler",
    "openraft::replication",
];

/// A layer that passes each of these warnings at most once in an interval.
pub struct PeerWarningThrottle {
    interval: Duration,
    /// Bounded by the number of log statements in those modules.
    last_logged: Mutex<HashMap<Identifier, Instant>>,
}

impl PeerWarningThrottle {
    pub fn new(interval: Duration) -> PeerWarningThrottle {
        PeerWarningThrottle { interval, last_logged: Mutex::default() }
    }
}

impl<S: Subscriber> Layer<S> for PeerWarningThrottle {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() != Level::WARN || !REPETITIVE_MODULES.contains(&metadata.target()) {
            return true;
        }
        let mut last_logged = self.last_logged.lock();
        let is_due = last_logged.get(&metadata.callsite()).is_none_or(|time| time.elapsed() >= self.interval);
        if is_due {
            last_logged.insert(metadata.callsite(), Instant::now());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    /// Logs four events three times each. Returns how often each one reached the log.
    fn count_logged(interval: Duration) -> [usize; 4] {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = tracing_subscriber::fmt::layer().with_writer(file.reopen().unwrap());
        let subscriber = tracing_subscriber::registry().with(PeerWarningThrottle::new(interval)).with(lines);
        tracing::subscriber::with_default(subscriber, || {
            for shard in 0..3 {
                tracing::warn!(target: "openraft::replication", shard, "unreachable");
                tracing::warn!(target: "openraft::replication", shard, "timed out");
                tracing::error!(target: "openraft::replication", shard, "storage failed");
                tracing::warn!(shard, "disk full");
            }
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        ["unreachable", "timed out", "storage failed", "disk full"].map(|text| log.matches(text).count())
    }

    #[test]
    fn only_warnings_about_peers_that_repeat_within_the_interval_are_dropped() {
        assert_eq!(count_logged(Duration::MAX), [1, 1, 3, 3]);
        assert_eq!(count_logged(Duration::ZERO), [3, 3, 3, 3]);
    }
}
