//! Classifies failures to write a segment file (a seal) or to merge segments, and schedules retries.
//!
//! Invariants: only a failed sync is fatal for the node. Other failures are retried with backoff while the shard keeps
//! serving. A caller waiting for a segment is told at once of any failure that retries are not expected to fix.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use logstore::DescriptorShortage;

use crate::Error;

/// Initial retry delay, doubled after each failure.
const RETRY_DELAY_INITIAL: Duration = Duration::from_millis(250);
/// Maximum retry delay for a full or slow disk.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// The number of attempts after which a transient error counts as persistent. A lack of disk space or of file
/// descriptors never does, because both can be freed.
const TRANSIENT_ATTEMPTS_MAX: u32 = 5;

/// How serious an error in writing a segment file is, which determines whether the write can be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Severity {
    /// A fatal error. Data may be lost even if the next fsync succeeds, so the node stops.
    Final,
    /// A transient error: a retry may succeed.
    Passing,
    /// The failure is persistent: retries will not help until its cause is repaired.
    Lasting,
}

/// Classifies an error from writing a segment file or merging segments.
pub(super) fn severity(error: &Error) -> Severity {
    match error {
        Error::Log(logstore::Error::Io { operation: "sync", .. }) => Severity::Final,
        Error::Log(logstore::Error::Io { .. }) => Severity::Passing,
        _ => Severity::Lasting,
    }
}

/// Whether the disk was full.
pub(super) fn is_disk_full(error: &Error) -> bool {
    matches!(error, Error::Log(logstore::Error::Io { source, .. }) if source.kind() == io::ErrorKind::StorageFull)
}

/// Tracks consecutive failures to write or merge segment files.
#[derive(Clone, Debug)]
pub(super) struct FailureStreak {
    /// The latest error message.
    pub(super) what: String,
    /// Whether the failure is persistent, meaning that retries are not expected to fix it.
    pub(super) is_lasting: bool,
    pub(super) is_disk_full: bool,
    _shortage: Option<Arc<DescriptorShortage>>,
    tries: u32,
}

impl FailureStreak {
    /// Returns the failure streak `before` extended by `error`, or a new streak if `before` is `None`.
    pub(super) fn after(before: Option<FailureStreak>, error: &Error) -> FailureStreak {
        let tries = before.map_or(0, |before| before.tries).saturating_add(1);
        let shortage = if let Error::Log(error) = error { DescriptorShortage::behind(error) } else { None };
        let is_worn_out = tries >= TRANSIENT_ATTEMPTS_MAX && !is_disk_full(error) && shortage.is_none();
        FailureStreak {
            what: error.to_string(),
            is_lasting: severity(error) == Severity::Lasting || is_worn_out,
            is_disk_full: is_disk_full(error),
            _shortage: shortage.map(Arc::new),
            tries,
        }
    }

    /// The backoff delay before the next attempt. A requested retry may come sooner.
    pub(super) fn retry_delay(&self) -> Duration {
        let doubled = RETRY_DELAY_INITIAL.saturating_mul(1 << (self.tries - 1).min(16));
        if self.is_lasting { RETRY_DELAY_MAX } else { doubled.min(RETRY_DELAY_MAX) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logstore::id::{LogIndex, ShardId};

    fn io_error(operation: &'static str, kind: io::ErrorKind) -> Error {
        Error::Log(logstore::Error::Io { operation, path: "segments/x".into(), source: kind.into() })
    }

    #[test]
    fn a_failed_sync_is_fatal_corruption_is_lasting_and_other_errors_are_transient() {
        assert_eq!(severity(&io_error("sync", io::ErrorKind::Other)), Severity::Final);
        assert_eq!(severity(&io_error("write", io::ErrorKind::StorageFull)), Severity::Passing);
        assert_eq!(severity(&io_error("rename", io::ErrorKind::Other)), Severity::Passing);
        let missing = logstore::Error::NoSuchEntry { shard: ShardId(1), index: LogIndex(2) };
        assert_eq!(severity(&Error::Log(missing)), Severity::Lasting);
    }

    #[test]
    fn retries_back_off_and_a_persistent_error_counts_as_lasting() {
        let after = |error: &Error, tries| {
            (0..tries).fold(None, |before, _| Some(FailureStreak::after(before, error))).expect("there were tries")
        };
        let read = io_error("read", io::ErrorKind::Other);
        assert_eq!(after(&read, 1).retry_delay(), RETRY_DELAY_INITIAL);
        assert_eq!(after(&read, 3).retry_delay(), RETRY_DELAY_INITIAL * 4);
        assert!(
            !after(&read, TRANSIENT_ATTEMPTS_MAX - 1).is_lasting && after(&read, TRANSIENT_ATTEMPTS_MAX).is_lasting
        );
        let full = io_error("write", io::ErrorKind::StorageFull);
        assert!(!after(&full, 1000).is_lasting && after(&full, 1000).retry_delay() == RETRY_DELAY_MAX);
    }
}
