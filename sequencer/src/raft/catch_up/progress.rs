//! Tracks how far a leader's journal is purged, and which replicas are catching up from segments.
//!
//! Invariants: while a replica is receiving segments, the leader keeps the log entries that follow them. Without those
//! entries the replica would have to catch up from segments again. The exception is a replica that lags by more than
//! the journal has room for: no entries are kept for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use logstore::id::{LogIndex, NodeId};
use parking_lot::Mutex;

/// Tracks one Raft group's replicas that catch up by receiving segment files. Stores the log index that each of them is
/// catching up to, and the index up to which this node's journal is purged.
#[derive(Default)]
pub(crate) struct CatchUpProgress {
    let_go: AtomicU64,
    caught_up_to: Mutex<BTreeMap<NodeId, LogIndex>>,
}

/// Guard that marks a replica as catching up until it is dropped.
pub(crate) struct CatchUpGuard {
    behind: Arc<CatchUpProgress>,
    node: NodeId,
}

impl CatchUpProgress {
    /// Records that the journal is about to be purged up to `upto`.
    pub(crate) fn record_purge(&self, upto: LogIndex) {
        self.let_go.fetch_max(upto.0, Ordering::Relaxed);
    }

    /// Whether a replica whose log ends at index `last` is missing entries that the leader has purged, or is about to
    /// purge, from its journal.
    pub(crate) fn lacks_purged_entries(&self, last: LogIndex) -> bool {
        last.0 < self.let_go.load(Ordering::Relaxed)
    }

    /// Records that the replica on `node` is catching up to log index `upto`.
    pub(crate) fn begin_catch_up(self: &Arc<Self>, node: NodeId, upto: LogIndex) -> CatchUpGuard {
        self.caught_up_to.lock().insert(node, upto);
        CatchUpGuard { behind: self.clone(), node }
    }

    /// Returns the log index after which the replica on `node` still needs journal entries. That is the higher of
    /// `last` (the end of its log) and the end of the segments that it is receiving.
    pub(crate) fn index_before_first_needed_entry(&self, node: NodeId, last: LogIndex) -> LogIndex {
        self.caught_up_to.lock().get(&node).map_or(last, |upto| last.max(*upto))
    }
}

impl Drop for CatchUpGuard {
    fn drop(&mut self) {
        self.behind.caught_up_to.lock().remove(&self.node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_is_catching_up_needs_the_entries_after_the_segments() {
        let behind = Arc::new(CatchUpProgress::default());
        let node = NodeId(2);
        assert_eq!(behind.index_before_first_needed_entry(node, LogIndex(3)), LogIndex(3));
        let on_its_way = behind.begin_catch_up(node, LogIndex(40));
        assert_eq!(behind.index_before_first_needed_entry(node, LogIndex(3)), LogIndex(40));
        assert_eq!(behind.index_before_first_needed_entry(NodeId(3), LogIndex(3)), LogIndex(3));
        drop(on_its_way);
        assert_eq!(behind.index_before_first_needed_entry(node, LogIndex(3)), LogIndex(3));
    }

    #[test]
    fn the_purge_position_never_moves_back() {
        let behind = CatchUpProgress::default();
        assert!(!behind.lacks_purged_entries(LogIndex(0)));
        behind.record_purge(LogIndex(9));
        behind.record_purge(LogIndex(5));
        assert!(behind.lacks_purged_entries(LogIndex(8)) && !behind.lacks_purged_entries(LogIndex(9)));
    }
}
