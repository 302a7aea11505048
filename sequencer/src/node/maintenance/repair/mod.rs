//! Repair of corrupt or missing segment files from other replicas.
//!
//! ```text
//!   a read fails, or a scrub finds an error ──▶ quarantined ──▶ copy fetched and verified ──▶ listed anew
//!                                                   │
//!                                                   └──▶ meanwhile, peers supply the blocks that readers need
//! ```
//!
//! | Module | Purpose |
//! |---|---|
//! | `plan` | Chooses the peer's segment that can replace a corrupt one |
//! | `fetch` | Downloads and verifies it |
//! | `task` | Repairs a running replica |
//! | `start` | Repairs a replica that cannot be loaded |
//! | `retry` | Repeats a read that met corruption |
//!
//! Invariants: a repair never brings back data that a rewrite has dropped, and leaves no copy of the corrupt file once
//! its last reader is gone. A repair that fails changes nothing, is reported, and is tried again.

mod fetch;
mod plan;
mod retry;
mod start;
mod task;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use logstore::id::NodeId;
use logstore::segment::Segment;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::peers::MaintenancePeers;
use crate::Error;
use crate::shard::core::ShardCore;

pub(in crate::shard) use retry::ReadRetry;
pub(super) use task::spawn_task;

/// The state of one replica's repairs, shared by its readers and its repair task.
#[derive(Default)]
pub(crate) struct ReplicaRepairState {
    /// The connections to the peers that repairs use, set when the repair task starts. Never set in read-only recovery
    /// mode or in offline tools, which have no such task.
    peers: OnceLock<MaintenancePeers>,
    /// The quarantined segments that the last attempt could not repair, by path.
    failed: Mutex<BTreeMap<String, FailedRepair>>,
    /// Wakes the repair task.
    signal: Notify,
    is_stopped: AtomicBool,
}

struct FailedRepair {
    /// What is wrong with the file.
    corruption: String,
    cause: RepairError,
}

/// Why a segment could not be repaired. The variants are ordered by how likely a later repair is to succeed, least
/// likely first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
enum RepairError {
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
    pub(super) fn has_failed(&self, path: &str) -> bool {
        self.failed.lock().contains_key(path)
    }

    fn has_no_intact_copy(&self, path: &str) -> bool {
        self.failed.lock().get(path).is_some_and(|failed| failed.cause == RepairError::NoIntactCopy)
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Acquire)
    }
}

/// The segments in the replica's manifest that are quarantined because they are suspected of corruption.
pub(super) fn quarantined_segments(core: &ShardCore) -> Vec<Arc<Segment>> {
    let set = core.rows().segments();
    set.segments().iter().filter(|segment| segment.quarantine().reason().is_some()).cloned().collect()
}

/// The path of the segment file or manifest that `error` reports as corrupt, missing or unreadable.
pub(in crate::shard) fn corrupt_file(error: &Error) -> Option<&str> {
    match error {
        Error::Log(error) => error.damaged_file().filter(|path| path.starts_with("segments/")),
        Error::Unreadable { source, .. } => corrupt_file(source),
        Error::SealedState { source, .. } => corrupt_file(source.get_ref()?.downcast_ref()?),
        _ => None,
    }
}

/// Registers the repair counters with a value of 0, so that they appear in the metrics before the first repair.
pub(super) fn register_counters() {
    for file in ["segment", "manifest"] {
        metrics::counter!("skein_repairs_total", "file" => file).increment(0);
    }
}

/// Counts a finished repair in the metrics. `file` is the kind of file that was repaired: "segment" or "manifest".
pub(super) fn count_repair(file: &'static str) {
    metrics::counter!("skein_repairs_total", "file" => file).increment(1);
}
