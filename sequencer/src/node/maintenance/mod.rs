//! Node maintenance: finds and repairs corrupt files, and watches the health of the disk.
//!
//! | Module | Purpose |
//! |---|---|
//! | `repair` | Replaces corrupt segments and manifests with other replicas' copies |
//! | `scrub` | Reads all stored files in the background, to find corruption before a reader does |
//! | `monitor`, `sync_times` | Detects a slow or full disk, and gives up the node's leaderships meanwhile |
//! | `peers` | Both sides of the requests between nodes |
//!
//! Invariant: maintenance changes only this node's files. It adds no command and no file format, so it works at every
//! format level.

mod monitor;
mod peers;
mod repair;
mod scrub;
mod sync_times;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use logstore::Journal;
use logstore::id::{NodeId, ShardId};
use parking_lot::Mutex;

use crate::cluster::ReplicaLoad;
use crate::health::NodeHealth;
use crate::node::{MediaFiles, Sequencer};
use crate::raft::transport::Transport;
use crate::rpc::RequestHandler;
use crate::rpc::codec::maintenance::MaintenanceRequest;
use crate::runtime::{ReadThreads, Task};
use crate::shard::core::ShardCore;
use crate::shard::repair::quarantined_segments;

use monitor::DiskHealth;
use peers::MaintenancePeers;
use scrub::Scrubber;

/// Returns the load of this node's replicas, or `None` once the node has stopped.
type LoadSource = dyn Fn() -> Option<Vec<(ShardId, ReplicaLoad)>> + Send + Sync;

/// A node's maintenance work: repairs, scrubs and health monitoring.
pub(crate) struct Maintenance {
    node: NodeId,
    journal: Journal,
    peers: MaintenancePeers,
    replicas: Mutex<BTreeMap<ShardId, Weak<ShardCore>>>,
    /// The threads that read the files of starting replicas.
    loading_threads: ReadThreads,
    scrubber: Scrubber,
    disk: Mutex<DiskHealth>,
    load_source: OnceLock<Box<LoadSource>>,
    pub(super) media: OnceLock<Box<dyn MediaFiles>>,
    is_stopping: AtomicBool,
    /// The scrubber's task. It writes files, and must therefore end before the node stops.
    scrubbing: Mutex<Option<Task<()>>>,
}

impl Maintenance {
    /// Creates the node's maintenance service. From now on it answers the requests from other nodes that arrive through
    /// `requests`. `transport` is `None` on a standalone node.
    pub(crate) fn new(
        node: NodeId,
        journal: Journal,
        transport: Option<Arc<dyn Transport>>,
        requests: &RequestHandler,
    ) -> Arc<Maintenance> {
        let maintenance = Arc::new(Maintenance {
            node,
            journal,
            peers: MaintenancePeers::new(transport),
            replicas: Mutex::default(),
            loading_threads: ReadThreads::default(),
            scrubber: Scrubber::default(),
            disk: Mutex::default(),
            load_source: OnceLock::new(),
            media: OnceLock::new(),
            is_stopping: AtomicBool::new(false),
            scrubbing: Mutex::default(),
        });
        requests.set_handler(peers::request_handler(Arc::downgrade(&maintenance)));
        maintenance
    }

    /// Includes a replica in scrubs (checks of all stored files), and starts the task that repairs its files until the
    /// replica stops. Call this before its Raft group starts, because replaying the log already reads segments.
    pub(crate) fn watch(&self, core: &Arc<ShardCore>) -> Task<()> {
        self.replicas.lock().insert(core.shard(), Arc::downgrade(core));
        repair::spawn_task(core, self.journal.clone(), self.peers.clone())
    }

    /// Ends the health monitor and the scrubber, and waits until the scrubber writes no more files.
    pub(crate) async fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
        self.scrubber.wake();
        let scrubbing = self.scrubbing.lock().take();
        if let Some(task) = scrubbing {
            task.done().await;
        }
    }

    /// This node's health.
    pub(crate) fn health(&self) -> NodeHealth {
        let (disk, scrub) = (*self.disk.lock(), self.scrubber.progress());
        let mut health = NodeHealth {
            is_disk_slow: disk.is_slow,
            is_disk_full: disk.is_full || disk.copy_lacks_bytes > 0,
            copy_lacks_bytes: if disk.is_full { 0 } else { disk.copy_lacks_bytes },
            lacks_descriptors: self.journal.lacks_descriptors(),
            sync_time: disk.sync_time,
            is_scrubbing: scrub.is_requested || scrub.is_running,
            scrubbed_files: scrub.files,
            scrub_findings: scrub.findings,
            ..NodeHealth::default()
        };
        for core in self.running_replicas() {
            for segment in quarantined_segments(&core) {
                health.corrupt_segments += 1;
                health.unrepaired_segments += u32::from(core.repairs().has_failed(segment.path()));
            }
        }
        health
    }

    /// The health of any node of the cluster. On failure, returns a human-readable reason.
    pub(crate) async fn health_of(&self, node: NodeId) -> std::result::Result<NodeHealth, String> {
        if node == self.node { Ok(self.health()) } else { self.peers.health(node, MaintenanceRequest::Health).await }
    }

    /// Installs the function that answers other nodes' requests for this node's load. Only the first call has an effect.
    pub(crate) fn set_load_source(&self, source: Box<LoadSource>) {
        let _ = self.load_source.set(source);
    }

    /// The load of another node's replicas. `None` if the node does not report it.
    pub(crate) async fn load_of(&self, node: NodeId) -> Option<Vec<(ShardId, ReplicaLoad)>> {
        self.peers.load(node).await
    }

    fn running_replicas(&self) -> Vec<Arc<ShardCore>> {
        self.replicas.lock().values().filter_map(Weak::upgrade).filter(|core| !core.is_stopped()).collect()
    }

    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }
}

impl Sequencer {
    /// This node's health. A node in read-only recovery mode reports its problems through [`Sequencer::damage`] instead.
    pub fn health(&self) -> NodeHealth {
        self.maintenance().map(|maintenance| maintenance.health()).unwrap_or_default()
    }

    /// The health of this node or of another. On failure, returns a human-readable reason.
    pub async fn node_health(&self, node: NodeId) -> std::result::Result<NodeHealth, String> {
        self.maintenance().ok_or(READ_ONLY)?.health_of(node).await
    }

    /// Starts a scrub (a check of all stored files) on this node or on another, and returns that node's health. If a
    /// scrub is already running there, the new scrub starts after it. On failure, returns a human-readable reason.
    pub async fn start_scrub(&self, node: NodeId) -> std::result::Result<NodeHealth, String> {
        let maintenance = self.maintenance().ok_or(READ_ONLY)?;
        if node != maintenance.node {
            return maintenance.peers.health(node, MaintenanceRequest::Scrub).await;
        }
        maintenance.scrubber.request();
        Ok(maintenance.health())
    }

    /// Sets the time between the scrubs that start automatically (`None`: none does), and the rate limit of all scrubs
    /// in uncompressed bytes per second.
    pub fn schedule_scrubs(&self, interval: Option<Duration>, bytes_per_second: u64) {
        if let Some(maintenance) = self.maintenance() {
            maintenance.scrubber.schedule(interval, bytes_per_second);
        }
    }

    pub(super) fn maintenance(&self) -> Option<Arc<Maintenance>> {
        self.running.lock().maintenance.clone()
    }
}

const READ_ONLY: &str = "this node is in read-only recovery mode";
