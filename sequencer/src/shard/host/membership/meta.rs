//! This node's replica of the meta shard, which stores the cluster map. This module opens or creates the replica, and
//! publishes its map to the rest of the node.
//!
//! Invariants:
//!
//! - No meta shard data is stored or sent before the cluster has reached format level 5.
//! - A node initializes the Raft group only if its peer list is still the cluster's initial node list, so every node
//!   that does so names the same voters.
//! - The peer list is updated from a new map before that map is published.

use std::pin::pin;
use std::sync::Arc;

use logstore::id::ShardId;

use super::{Membership, RETRY_DELAY};
use crate::cluster::{ClusterMap, NodeRecord, placement};
use crate::rpc::ClusterNode;
use crate::shard::Shard;
use crate::shard::host::bucket_table::ShardLayout;
use crate::shard::host::opening::ShardOpener;
use crate::shard::host::{RunningTasks, SHUTDOWN_TRANSFER_TIMEOUT};
use crate::{Command, Error, Level, MapStep, PeerList, Result, runtime};

/// This node's running replica of the meta shard, which stores the cluster map.
pub(super) struct MetaReplica {
    pub(super) shard: Arc<Shard>,
    running: RunningTasks,
}

impl MetaReplica {
    /// Stops this node's replica of the meta shard, after handing leadership to another voter if there is one.
    pub(super) async fn stop(self) {
        let MetaReplica { shard, running } = self;
        let Some(group) = &shard.group else { return };
        runtime::within(SHUTDOWN_TRANSFER_TIMEOUT, group.transfer_before_shutdown()).await;
        shard.close();
        for task in running.proposers {
            task.done().await;
        }
        shard.core.stop();
        for task in running.others {
            task.done().await;
        }
        group.stop().await;
    }
}

impl Membership {
    /// Whether this node may have had a replica of the meta shard (which stores the cluster map) before this startup.
    /// It cannot have had one if its journal has data shards but no meta shard, and it has never seen a cluster map.
    /// Such a node need not ask its peers which entries it has acknowledged, so a bare majority of nodes is enough to
    /// create the meta shard.
    pub(super) fn may_have_had_meta_replica(&self, opener: &ShardOpener) -> bool {
        let stored = opener.journal.shards();
        stored.is_empty() || stored.contains(&ShardId::META) || self.is_cluster_map_known_to_exist()
    }

    /// Starts this node's replica of the meta shard (which stores the cluster map), once that shard exists or the
    /// cluster may create it.
    pub(super) async fn open_meta_replica(&self, opener: &ShardOpener, may_have_lost_log: bool) -> Result<MetaReplica> {
        if may_have_lost_log && self.identity.peers.current().nodes.len() > 1 {
            opener.detect_lost_entries(ShardId::META).await?;
        }
        if !opener.journal.shards().contains(&ShardId::META) && !self.is_cluster_map_known_to_exist() {
            self.wait_for_meta_shard_format_level().await;
        }
        let mut running = RunningTasks::default();
        let shard = opener.start_meta_shard(&mut running).await?;
        Ok(MetaReplica { shard, running })
    }

    fn is_cluster_map_known_to_exist(&self) -> bool {
        self.identity.peers.current().version > 0
    }

    async fn wait_for_meta_shard_format_level(&self) {
        let first = &self.until(|| self.data_shards.get()).await[0];
        loop {
            let mut applied = pin!(first.core.applied_signal().notified());
            applied.as_mut().enable();
            if first.level() >= Level::FIFTH {
                return;
            }
            applied.await;
            // Pause between checks. A busy shard applies thousands of entries a second, too many to check after each
            // one.
            runtime::sleep(RETRY_DELAY).await;
        }
    }

    /// Initializes the meta shard with the first cluster map, unless another node has done so. Returns once this
    /// replica has a cluster map.
    pub(super) async fn initialize_cluster_map(&self, meta: &Shard) {
        while applied_map(meta).is_none() && !self.is_cluster_map_known_to_exist() {
            if let Err(error) = self.try_initialize_cluster_map(meta).await {
                tracing::debug!(%error, "cannot create the first cluster map in the meta shard yet; will retry");
            }
            runtime::sleep(RETRY_DELAY).await;
        }
    }

    async fn try_initialize_cluster_map(&self, meta: &Shard) -> Result<()> {
        let shards = self.until(|| self.data_shards.get()).await;
        let founders = self.identity.peers.current();
        let (Some(group), Some(history), 0) =
            (&meta.group, shards[0].read(|state, _| state.history()), founders.version)
        else {
            return Ok(());
        };
        group.initialize(&founders.nodes.iter().map(|founder| founder.node).collect::<Vec<_>>()).await?;
        if !meta.leads() {
            return Ok(());
        }
        ShardLayout::without_buckets(history).initialize(meta).await?;
        let founding = self.identity.founding.as_ref();
        meta.raise_format_level(founding.map_or(Level::FIFTH, |_| Level::SIXTH)).await?;
        let map = placement::found_with(&founders.nodes, shards.len() as u16, founding);
        let written = meta.execute(Command::Map(Box::new(MapStep::storing(&Default::default(), map)))).await;
        written.map(drop).map_err(|why| Error::Refused { shard: ShardId::META, why })
    }

    /// Publishes every cluster map that the local replica of the meta shard applies. Runs forever.
    pub(super) async fn run_cluster_map_publish_loop(&self, meta: &Arc<Shard>) {
        loop {
            let mut applied = pin!(meta.core.applied_signal().notified());
            applied.as_mut().enable();
            if let Some(map) = applied_map(meta).filter(|map| Some(map) != self.last_applied_cluster_map().as_ref()) {
                self.identity.peers.adopt(peer_list(&map)).await;
                metrics::gauge!("skein_moves_in_progress").set(map.moves_in_progress() as f64);
                let _ = self.meta.set(meta.clone());
                self.map.send_replace(Some(map));
                self.changed.notify_waiters();
            }
            applied.await;
        }
    }
}

/// The cluster map as the local replica of the meta shard has applied it. It may be newer than the map that this node
/// last published to its subscribers.
pub(super) fn applied_map(meta: &Shard) -> Option<Arc<ClusterMap>> {
    meta.read(|state, _| state.cluster_map().cloned())
}

/// The cluster map, read linearizably. `None` if the meta shard has no leader, or has not been initialized yet.
pub(super) async fn current_map(meta: &Shard) -> Option<Arc<ClusterMap>> {
    meta.read_barrier().await.ok()?;
    applied_map(meta)
}

/// Derives the peer list from a cluster map.
pub(super) fn peer_list(map: &ClusterMap) -> PeerList {
    let peer =
        |record: &NodeRecord| ClusterNode { node: record.node, address: record.address.clone(), key: record.key };
    let removed = map.removed().iter().map(|removed| removed.node).collect();
    let mut list = PeerList::new(map.version(), map.nodes().iter().map(peer).collect(), removed);
    list.moved = map.nodes().iter().filter(|record| record.has_moved).map(|record| record.node).collect();
    list
}
