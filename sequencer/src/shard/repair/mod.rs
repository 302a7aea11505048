//! A replica's view of its corrupt segments. Readers report corruption here and wait (`retry`), while the node's repair
//! task replaces the files.

mod retry;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use logstore::id::NodeId;
use logstore::segment::Segment;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::Error;
use crate::raft::transport::Transport;
use crate::shard::core::ShardCore;

pub(in crate::shard) use retry::ReadRetry;

/// The state of one replica's repairs, shared by its readers and its repair task.
#[derive(Default)]
pub(crate) struct ReplicaRepairState {
    /// The connections to the peers that repairs use, set when the repair task starts. Never set on a standalone
    /// node, nor in read-only recovery mode or in offline tools, which have no such task.
    pub(crate) peers: OnceLock<Arc<dyn Transport>>,
    /// The quarantined segments that the last attempt could not repair, by path.
    pub(crate) failed: Mutex<BTreeMap<String, FailedRepair>>,
    /// Wakes the repair task.
    pub(crate) signal: Notify,
    is_stopped: AtomicBool,
}

pub(crate) struct FailedRepair {
    /// What is wrong with the file.
    pub(crate) corruption: String,
    pub(crate) cause: RepairError,
}

/// Why a segment could not be repaired. The variants are ordered by how likely a later repair is to succeed, least
/// likely first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum RepairError {
    #[error("no other node has an intact copy; restore the file from a backup")]
    NoIntactCopy,
    #[error("node {0} may have an intact copy, but does not respond")]
    Unreachable(NodeId),
    #[error("node {0} has not written or compacted the same data yet, so it has no copy of this segment")]
    PeerBehind(NodeId),
    #[error(
        "node {0} has merged the segment with data that this node has not sealed yet (written to a segment); if this \
         lasts, restart this node"
    )]
    PeerAhead(NodeId),
    #[error("the copy cannot be stored: {0}")]
    Local(String),
}

impl ReplicaRepairState {
    /// Tells the repair task that a segment has been quarantined, or that a reader needs a block from a peer.
    pub(crate) fn wake(&self) {
        self.signal.notify_one();
    }

    /// Ends the repair task.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
        self.wake();
    }

    /// Human-readable descriptions of the corruption that could not be repaired.
    pub(crate) fn failure_messages(&self) -> Vec<String> {
        let describe = |failed: &FailedRepair| {
            format!("a corrupt segment cannot be repaired: {} ({})", failed.cause, failed.corruption)
        };
        self.failed.lock().values().map(describe).collect()
    }

    /// Whether the last attempt to repair the file `path` failed.
    pub(crate) fn has_failed(&self, path: &str) -> bool {
        self.failed.lock().contains_key(path)
    }

    fn has_no_intact_copy(&self, path: &str) -> bool {
        self.failed.lock().get(path).is_some_and(|failed| failed.cause == RepairError::NoIntactCopy)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Acquire)
    }
}

/// The segments in the replica's manifest that are quarantined because they are suspected of corruption.
pub(crate) fn quarantined_segments(core: &ShardCore) -> Vec<Arc<Segment>> {
    let set = core.rows().segments();
    set.segments().iter().filter(|segment| segment.quarantine().reason().is_some()).cloned().collect()
}

/// The path of the segment file or manifest that `error` reports as corrupt, missing or unreadable.
pub(crate) fn corrupt_file(error: &Error) -> Option<&str> {
    match error {
        Error::Log(error) => error.damaged_file().filter(|path| path.starts_with("segments/")),
        Error::Unreadable { source, .. } => corrupt_file(source),
        Error::SealedState { source, .. } => corrupt_file(source.get_ref()?.downcast_ref()?),
        _ => None,
    }
}
