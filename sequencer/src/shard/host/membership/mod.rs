//! The tasks of a cluster node that follow and change the cluster's membership. Their rules are in [`crate::cluster`].
//!
//! | Module | Runs on | Purpose |
//! |---|---|---|
//! | `meta` | every node | Opens or founds the meta shard, and publishes its map |
//! | `requests` | any node | Checks and records operators' changes and joins |
//! | `reporter` | every node | Reports that this node has caught up, is drained, or has a new address |
//! | `controller` | the meta shard's leader | Advances a removal to its next stage |
//! | `placer` | any node; the meta shard's leader | Decides which nodes should hold each shard, and starts the moves |
//! | `load` | every node | Measures the load by which shards are placed |
//! | `claims` | every node | Claims ids for new replicas, and confirms the deletion of retired ones |
//! | `mover` | each shard's leader | Changes the shard's Raft membership until it matches the plan |
//!
//! Invariants:
//!
//! - The tasks keep no state of their own, so killing a node at any moment loses nothing.
//! - Data shards never wait for the meta shard. Without its quorum, they keep their current members.
//! - While no change is in progress, every task waits for the meta shard to apply an entry.

mod claims;
mod controller;
mod load;
mod meta;
mod mover;
mod placer;
mod reporter;
mod requests;

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{join, join_all, join4};
use logstore::id::{HistoryId, NodeId, ReplicaId};
use tokio::sync::{Notify, oneshot, watch};

use super::opening::ShardOpener;
use crate::cluster::{ClusterMap, FoundingPlacement};
use crate::raft::clock::ClusterClock;
use crate::rpc::{NodeLevel, PeerDirectory};
use crate::runtime::{self, Task};
use crate::shard::maintenance::Maintenance;
use crate::shard::{Sequencer, Shard};

/// During a membership change, the delay before a task rechecks a condition that it is waiting for, or retries a failed
/// step.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Counts the gateways and clients that still use this node.
type ClientCount = dyn Fn() -> usize + Send + Sync;

/// A cluster node's own identity, and the directory of its peers.
pub(crate) struct MemberIdentity {
    pub(crate) cluster: HistoryId,
    /// The id of this node's replica in every shard.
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
    /// Set once the data shards are open.
    data_shards: OnceLock<Vec<Arc<Shard>>>,
    /// The local replica of the meta shard, which stores the cluster map. Set once that replica holds a map.
    meta: Arc<OnceLock<Arc<Shard>>>,
    /// The newest cluster map that this node's replica of the meta shard has applied.
    map: watch::Sender<Option<Arc<ClusterMap>>>,
    /// Notified when one of the three preceding fields changes. Tasks wait on this instead of subscribing to the `map`
    /// channel, because that channel's receivers wake in an order that a simulation cannot reproduce.
    changed: Notify,
    clients: OnceLock<Box<ClientCount>>,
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
            data_shards: OnceLock::new(),
            meta: opener.meta.clone(),
            map: watch::Sender::new(None),
            changed: Notify::new(),
            clients: OnceLock::new(),
            load_meters: parking_lot::Mutex::default(),
        });
        membership.answer_load_requests();
        membership
    }

    /// Starts the tasks that manage cluster membership. `is_new` is true if this process has just created the node's
    /// replicas.
    pub(super) fn start(self: &Arc<Self>, opener: Arc<ShardOpener>, is_new: bool) -> MembershipTasks {
        let (stop, stopped) = oneshot::channel();
        let (membership, may_have_lost_log) = (self.clone(), !is_new && self.may_have_had_meta_replica(&opener));
        let task = runtime::spawn(async move { membership.run(&opener, may_have_lost_log, stopped).await });
        MembershipTasks { stop, task }
    }

    async fn run(&self, opener: &ShardOpener, may_have_lost_log: bool, mut stopped: oneshot::Receiver<()>) {
        let opened = tokio::select! {
            biased;
            _ = &mut stopped => return,
            opened = self.open_meta_replica(opener, may_have_lost_log) => opened,
        };
        let replica = match opened {
            Ok(replica) => replica,
            Err(error) => {
                return tracing::error!(%error, "cannot open the meta shard; this node cannot change the cluster's \
                    membership");
            }
        };
        tokio::select! {
            biased;
            _ = stopped => {}
            _ = self.serve(&replica.shard) => {}
        }
        replica.stop().await;
    }

    async fn serve(&self, meta: &Arc<Shard>) {
        let data_movers = async {
            let shards = self.until(|| self.data_shards.get()).await;
            join_all(shards.iter().map(|shard| self.sync_raft_group_with_cluster_map(shard, meta))).await;
        };
        let movers = join(self.sync_raft_group_with_cluster_map(meta, meta), data_movers);
        let map = join(self.initialize_cluster_map(meta), self.run_cluster_map_publish_loop(meta));
        join4(map, self.report_own_state(meta), self.control(meta), movers).await;
    }

    pub(super) fn set_data_shards(&self, shards: Vec<Arc<Shard>>) {
        let _ = self.data_shards.set(shards);
        self.changed.notify_waiters();
    }

    /// This node's replicas of data shards.
    fn open_shards(&self) -> Vec<Arc<Shard>> {
        self.data_shards.get().cloned().unwrap_or_default()
    }

    /// Waits until this node has opened the data shards that it starts with.
    async fn until_started(&self) {
        self.until(|| self.data_shards.get()).await;
    }

    /// The cluster's history id, its format level and its number of data shards. `None` until this node has started.
    fn cluster_facts(&self) -> Option<(HistoryId, crate::Level, u16)> {
        let shards = self.data_shards.get()?;
        let (history, level) = shards[0].read(|state, _| (state.history(), state.level()));
        Some((history?, level, shards.len() as u16))
    }

    /// The id of this node's replica in every shard.
    pub(crate) fn replica(&self) -> ReplicaId {
        self.identity.replica
    }

    /// The local replica of the meta shard, or `None` until that replica holds a cluster map.
    pub(crate) fn meta_shard(&self) -> Option<&Arc<Shard>> {
        self.meta.get()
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
    /// the cluster map changes, and when the data shards have opened.
    async fn until<T>(&self, mut look: impl FnMut() -> Option<T>) -> T {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            if let Some(found) = look() {
                return found;
            }
            changed.await;
        }
    }

    /// Waits until a cluster map is published that satisfies the predicate `holds`.
    async fn wait_for_cluster_map(&self, holds: impl Fn(&ClusterMap) -> bool) -> Arc<ClusterMap> {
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
