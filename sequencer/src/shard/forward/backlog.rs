//! Limits the number of forwarded requests that wait for a shard which makes no progress.
//!
//! Between two nodes, all shards share one stream of forwarded requests, which allows only a limited number of
//! unanswered requests. A leader that has lost its majority answers no requests, so the requests to it would fill the
//! stream and block the other shards.
//!
//! Invariant: a shard that has applied no entry for [`STALL_TIME`] keeps at most [`STALLED_REQUESTS_MAX`] requests
//! waiting. A shard that makes progress is not limited.

use std::sync::Arc;
use std::time::Duration;

use logstore::id::LogIndex;
use parking_lot::Mutex;

use crate::runtime::Instant;

/// How long a shard may go without applying an entry, while requests are waiting, before it counts as stalled. Even on
/// a slow disk, a commit takes less time than this.
pub(super) const STALL_TIME: Duration = Duration::from_secs(1);
/// Maximum number of forwarded requests that may wait for one stalled shard. It is low enough that even a hundred
/// stalled shards leave room in the forwarding stream for other requests.
const STALLED_REQUESTS_MAX: usize = 32;

/// The forwarded requests that one shard has not answered yet.
#[derive(Default)]
pub(super) struct Backlog(Arc<Mutex<BacklogState>>);

#[derive(Default)]
struct BacklogState {
    waiting: usize,
    /// The shard's applied log index, and the time since which requests have been waiting without that index advancing.
    progress: Option<(LogIndex, Instant)>,
}

/// A guard that counts one request as waiting, until the guard is dropped.
pub(super) struct WaitingRequestGuard(Arc<Mutex<BacklogState>>);

impl Backlog {
    /// Adds a forwarded request to the backlog of unanswered requests, or returns `None` if it must be refused.
    /// `applied` is the shard's applied log index.
    pub(super) fn admit(&self, applied: LogIndex, now: Instant) -> Option<WaitingRequestGuard> {
        let mut state = self.0.lock();
        if state.is_stalled(applied, now) && state.waiting >= STALLED_REQUESTS_MAX {
            return None;
        }
        state.waiting += 1;
        Some(WaitingRequestGuard(self.0.clone()))
    }
}

impl WaitingRequestGuard {
    /// Whether to stop waiting for a forwarded request's result, and answer the request now with "outcome unknown".
    /// `applied` is the shard's applied log index.
    pub(super) fn should_give_up(&self, applied: LogIndex, now: Instant) -> bool {
        let mut state = self.0.lock();
        state.is_stalled(applied, now) && state.waiting > STALLED_REQUESTS_MAX
    }
}

impl Drop for WaitingRequestGuard {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.waiting -= 1;
        if state.waiting == 0 {
            state.progress = None;
        }
    }
}

impl BacklogState {
    fn is_stalled(&mut self, applied: LogIndex, now: Instant) -> bool {
        let unchanged = self.progress.filter(|(seen, _)| *seen == applied);
        let (_, since) = *self.progress.insert(unchanged.unwrap_or((applied, now)));
        now - since >= STALL_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stalled_shard_sheds_requests() {
        let (backlog, start) = (Backlog::default(), Instant::from_duration_since_start(Duration::ZERO));
        let (applied, later) = (LogIndex(7), start + STALL_TIME);
        let mut waiting: Vec<_> = (0..1000).map(|_| backlog.admit(applied, start).unwrap()).collect();
        assert!(backlog.admit(applied, later).is_none());
        waiting.retain(|request| !request.should_give_up(applied, later));
        assert_eq!(waiting.len(), STALLED_REQUESTS_MAX);
        assert!(backlog.admit(applied.next(), later).is_some(), "the shard has applied an entry");
    }
}
