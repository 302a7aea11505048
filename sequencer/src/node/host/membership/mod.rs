//! The tasks of a cluster node that follow and change the cluster's membership. Their rules are in [`crate::cluster`].
//!
//! | Module | Runs on | Purpose |
//! |---|---|---|
//! | `meta` | every node | Opens or founds the meta shard, and publishes its map |
//! | `assignment` | every node | Opens and closes the replicas that the map assigns to this node |
//! | `storage` | every node | Creates new replicas, and deletes retired ones |
//! | `following` | every node | Tells the shards' handles where the replicas are, and gives each replica its mover |
//! | `metadata_copier` | the first shard's leader | Copies the cluster metadata to the meta shard |
//! | `requests` | any node | Checks and records operators' changes and joins |
//! | `reporter` | every node | Reports that this node has caught up, is drained, or has a new address |
//! | `controller` | the meta shard's leader | Advances a removal to its next stage |
//! | `placer` | any node; the meta shard's leader | Decides which nodes should hold each shard, and starts the moves |
//! | `load` | every node | Measures the load by which shards are placed |
//! | `claims` | every node | Claims ids for new replicas, and confirms the deletion of retired ones |
//! | `mover` | each shard's leader | Changes the shard's Raft membership until it matches the plan |
//! | `children` | each node of a shard that is split | Copies the shard, and creates its children once it has retired |
//! | `splitter` | that shard's leader | Retires the shard, and tells the other shards and the map |
//!
//! Invariants:
//!
//! - The tasks keep no state of their own, so killing a node at any moment loses nothing.
//! - Data shards never wait for the meta shard. Without its quorum, they keep their current members.

mod assignment;
mod children;
mod claims;
mod controller;
mod following;
mod load;
mod meta;
mod metadata_copier;
mod mover;
mod placer;
mod reporter;
mod requests;
mod splitter;
mod storage;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{join, join3, join4};
use logstore::id::{HistoryId, NodeId, ReplicaId};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::opening::ShardOpener;
use super::replicas::HostedReplicas;
use super::replicas::running::RunningReplica;
use crate::cluster::{ClusterMap, FoundingPlacement};
use crate::node::Sequencer;
use crate::node::maintenance::Maintenance;
use crate::raft::clock::ClusterClock;
use crate::rpc::{NodeLevel, PeerDirectory};
use crate::runtime::{self, Task};
use crate::shard::Shard;
use crate::state::VersionedMetadata;
use crate::{Error, Level, ShardTable};

/// During a membership change, the delay before a task rechecks a condition that it is waiting for, or retries a failed
/// step.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Counts the gateways and clients that still use this node.
type ClientCount = dyn Fn() -> usize + Send + Sync;

/// A cluster node's own identity, and the directory of its peers.
pub(crate) struct MemberIdentity {
    pub(crate) cluster: HistoryId,
    /// The id of this node's replica of the meta shard. Without a replica count, it has this id in every shard.
    pub(crate) replica: ReplicaId,
    /// The format level of the data directory. During an upgrade, it is raised before the shards' format levels are.
    pub(crate) level: NodeLevel,
    pub(crate) peers: PeerDirectory,
    /// This node's new address, if it differs from the one that its peers know.
    pub(crate) new_address: Option<String>,
    /// The fingerprint of the keys that sign tokens.
    pub(crate) common: String,
    /// This node's zone. Empty if it has none.
    pub(crate) zone: String,
    /// The placement with which the cluster was founded, if it had a replica count and this node was a founder.
    pub(crate) founding: Option<FoundingPlacement>,
    /// How long a node may be down before its replicas are rebuilt on other nodes.
    pub(crate) rebuild_after: Duration,
}

/// The state that the membership tasks of one node share.
pub(crate) struct Membership {
    identity: MemberIdentity,
    maintenance: Arc<Maintenance>,
    clock: Arc<ClusterClock>,
    replicas: Arc<HostedReplicas>,
    /// The cluster's history id. Set when this node's startup has ended.
    history: OnceLock<HistoryId>,
    /// The newest cluster map that this node's replica of the meta shard has applied. Tasks wait for it with `until`
    /// instead of subscribing, because the channel's receivers wake in an order that a simulation cannot reproduce.
    map: watch::Sender<Option<Arc<ClusterMap>>>,
    /// Why the replica of the meta shard could not be opened, until the startup reports that.
    meta_failure: Mutex<Option<Error>>,
    /// The newest cluster metadata that this node has seen.
    metadata: Mutex<VersionedMetadata>,
    assignments: Mutex<assignment::Assignments>,
    clients: OnceLock<Box<ClientCount>>,
    /// See [`Sequencer::confirm_media_copies`].
    media_copied_for: Mutex<Option<Arc<ClusterMap>>>,
    load_meters: parking_lot::Mutex<load::LoadMeters>,
}

/// The running membership tasks. They stop when this is dropped.
pub(crate) struct MembershipTasks {
    stop: oneshot::Sender<()>,
    task: Task<()>,
}

impl Membership {
    pub(crate) fn new(identity: MemberIdentity, opener: &ShardOpener) -> Arc<Membership> {
        let membership = Arc::new(Membership {
            identity,
            maintenance: opener.maintenance.clone(),
            clock: opener.clock.clone(),
            replicas: opener.replicas.clone(),
            history: OnceLock::new(),
            map: watch::Sender::new(None),
            meta_failure: Mutex::default(),
            metadata: Mutex::default(),
            assignments: Mutex::default(),
            clients: OnceLock::new(),
            media_copied_for: Mutex::default(),
            load_meters: parking_lot::Mutex::default(),
        });
        membership.answer_load_requests();
        membership
    }

    /// Starts the tasks that manage cluster membership. `is_new` is true if this process has just created the node's
    /// replica of the meta shard.
    pub(super) fn start(self: &Arc<Self>, opener: Arc<ShardOpener>, is_new: bool) -> MembershipTasks {
        let (stop, stopped) = oneshot::channel();
        let (membership, may_have_lost_log) = (self.clone(), !is_new && self.may_have_had_meta_replica(&opener));
        let task = runtime::spawn(async move { membership.run(&opener, may_have_lost_log, stopped).await });
        MembershipTasks { stop, task }
    }

    async fn run(&self, opener: &Arc<ShardOpener>, may_have_lost_log: bool, stopped: oneshot::Receiver<()>) {
        let mut meta = None;
        // These tasks do not wait for the meta shard, because a node may restart while that shard has no quorum.
        let local = join4(
            self.make_children(opener),
            self.run_assigned_replicas(opener),
            self.manage_replica_storage(),
            self.follow_routes(),
        );
        tokio::select! {
            biased;
            _ = stopped => {}
            _ = join(local, self.open_and_serve(opener, may_have_lost_log, &mut meta)) => {}
        }
        self.replicas.cancel_openings();
        if let Some(meta) = meta {
            meta::stop_meta_replica(opener, meta).await;
        }
    }

    /// Opens the replica of the meta shard, puts it into `slot`, and runs the tasks that need it.
    async fn open_and_serve(&self, opener: &ShardOpener, may_have_lost_log: bool, slot: &mut Option<RunningReplica>) {
        let meta = match self.open_meta_replica(opener, may_have_lost_log).await {
            Ok(replica) => slot.insert(replica).shard.clone(),
            Err(error) => {
                tracing::error!(%error, "cannot open the meta shard; this node cannot change the cluster's membership");
                *self.meta_failure.lock() = Some(error);
                return self.replicas.changed().notify_waiters();
            }
        };
        if let Some(group) = &meta.group {
            group.stand_in_first_election().await;
        }
        let movers = join3(
            self.split_shards(&meta),
            self.sync_raft_group_with_cluster_map(&meta, &meta),
            self.run_data_shard_movers(&meta),
        );
        let map = join4(
            self.initialize_cluster_map(opener, &meta),
            self.run_cluster_map_publish_loop(&meta),
            self.follow_format_level_of_data_shards(&meta),
            self.copy_metadata(&meta),
        );
        join4(map, self.report_own_state(&meta), self.control(&meta), movers).await;
    }

    /// Records that this node's startup has ended.
    pub(super) fn mark_started(&self, history: HistoryId) {
        self.publish_routes();
        self.history.get_or_init(|| history);
        self.replicas.changed().notify_waiters();
    }

    /// This node's running replicas of data shards.
    fn open_shards(&self) -> Vec<Arc<Shard>> {
        self.replicas.running()
    }

    /// This node's replicas.
    #[cfg(test)]
    pub(crate) fn hosted_replicas(&self) -> &Arc<HostedReplicas> {
        &self.replicas
    }

    /// Waits until this node has opened the data shards that it starts with.
    async fn until_started(&self) {
        self.until(|| self.history.get()).await;
    }

    /// The cluster's history id, its format level and its shards. `None` until this node has started.
    fn cluster_facts(&self) -> Option<(HistoryId, Level, &ShardTable)> {
        let (history, router) = (*self.history.get()?, self.replicas.router()?);
        Some((history, router.handles().first()?.level(), &**router.table()))
    }

    /// The placement with which this node founded a cluster that has a replica count.
    pub(super) fn founding(&self) -> Option<&FoundingPlacement> {
        self.identity.founding.as_ref()
    }

    /// The id of this node's replica of the meta shard.
    pub(crate) fn replica(&self) -> ReplicaId {
        self.identity.replica
    }

    /// The local replica of the meta shard, or `None` until that replica holds a cluster map.
    pub(crate) fn meta_shard(&self) -> Option<&Arc<Shard>> {
        self.replicas.meta()
    }

    /// Completes once the cluster has removed this node.
    pub(crate) async fn until_removed(&self) {
        self.identity.peers.until_removed(self.node()).await;
    }

    fn node(&self) -> NodeId {
        self.identity.replica.node()
    }

    /// The newest map that the local replica of the meta shard has applied.
    pub(crate) fn last_applied_cluster_map(&self) -> Option<Arc<ClusterMap>> {
        self.map.borrow().clone()
    }

    /// Waits until the callback `look` returns `Some`, and returns that value. The callback is called again whenever
    /// the cluster map or a local replica changes, and when the startup has ended.
    async fn until<T>(&self, look: impl FnMut() -> Option<T>) -> T {
        self.replicas.until(look).await
    }

    /// The newest cluster map, if the cluster has a replica count.
    pub(super) fn placed_map(&self) -> Option<Arc<ClusterMap>> {
        self.last_applied_cluster_map().filter(|map| map.replica_count().is_some())
    }

    /// Waits until a cluster map is published that satisfies the predicate `holds`.
    pub(super) async fn wait_for_cluster_map(&self, holds: impl Fn(&ClusterMap) -> bool) -> Arc<ClusterMap> {
        self.until(|| self.last_applied_cluster_map().filter(|map| holds(map))).await
    }
}

impl MembershipTasks {
    /// Stops the tasks and the local replica of the meta shard.
    pub(super) async fn stop(self) {
        drop(self.stop);
        self.task.done().await;
    }
}

impl Sequencer {
    /// The newest cluster map that this node has applied. `None` on a standalone node, below format level 5, and until
    /// this node's replica of the meta shard has applied a map.
    pub fn cluster_map(&self) -> Option<Arc<ClusterMap>> {
        self.membership.as_ref()?.last_applied_cluster_map()
    }

    /// Subscribes to [`Sequencer::cluster_map`]. On a standalone node the channel is closed.
    pub fn watch_cluster_map(&self) -> watch::Receiver<Option<Arc<ClusterMap>>> {
        self.membership.as_ref().map_or_else(|| watch::channel(None).1, |membership| membership.map.subscribe())
    }

    /// Completes once the cluster has removed this node. No shard then depends on this node's replicas, so the caller
    /// may delete them after [`Sequencer::shutdown`]. Never completes on a standalone node.
    pub async fn until_removed(&self) {
        match &self.membership {
            Some(membership) => membership.until_removed().await,
            None => std::future::pending().await,
        }
    }

    /// Installs the function that counts the gateways and clients of this node. A drain waits, for a limited time, until
    /// the count is 0. Only the first call has an effect.
    pub fn count_clients_with(&self, count: impl Fn() -> usize + Send + Sync + 'static) {
        if let Some(membership) = &self.membership {
            let _ = membership.clients.set(Box::new(count));
        }
    }
}
