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
use std::time::Duration;

use logstore::id::{HistoryId, ShardId};

use super::{Membership, RETRY_DELAY};
use crate::cluster::{ClusterMap, NodeRecord, placement};
use crate::node::host::SHUTDOWN_TRANSFER_TIMEOUT;
use crate::node::host::bucket_table::ShardLayout;
use crate::node::host::opening::ShardOpener;
use crate::node::host::replicas::running::RunningReplica;
use crate::node::host::stored_map::{StoredMetaState, read_meta_state};
use crate::raft::restart::Leadership;
use crate::rpc::ClusterNode;
use crate::shard::Shard;
use crate::{Command, Error, Level, MapStep, PeerList, Result, runtime};

/// How often the meta shard's leader checks whether the data shards have reached a higher format level.
const LEVEL_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Stops this node's replica of the meta shard, after handing leadership to another voter if there is one.
pub(super) async fn stop_meta_replica(opener: &ShardOpener, replica: RunningReplica) {
    runtime::within(SHUTDOWN_TRANSFER_TIMEOUT, replica.group.transfer_before_shutdown()).await;
    opener.stop_replica(replica).await;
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
    pub(super) async fn open_meta_replica(
        &self,
        opener: &ShardOpener,
        may_have_lost_log: bool,
    ) -> Result<RunningReplica> {
        let mut leadership = Leadership::Unknown;
        if may_have_lost_log && self.identity.peers.current().nodes.len() > 1 {
            leadership = opener.detect_lost_entries(ShardId::META, self.replica()).await?;
        }
        let may_exist = opener.journal.shards().contains(&ShardId::META) || self.is_cluster_map_known_to_exist();
        if !may_exist && self.founding().is_none() {
            self.wait_for_meta_shard_format_level().await;
        }
        opener.start_meta_replica(self.replica(), leadership).await
    }

    /// Reads the stored replica of the meta shard before that replica starts. If the cluster has a replica count,
    /// publishes its map, so that the node can open its shards and reach the others without the meta shard's quorum.
    pub(in crate::node::host) async fn load_stored_map(&self) -> StoredMetaState {
        let journal = self.replicas.journal().clone();
        if journal.shard_log(ShardId::META).vote.is_none() {
            return StoredMetaState::default();
        }
        let stored = match runtime::blocking(move || read_meta_state(&journal)).await {
            Ok(Ok(stored)) => stored,
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot read the stored cluster map; waiting for the meta shard instead");
                StoredMetaState::default()
            }
            Err(_) => StoredMetaState::default(),
        };
        if let Some(map) = stored.map.clone().filter(|map| map.replica_count().is_some()) {
            self.record_metadata(stored.metadata.clone());
            self.map.send_replace(Some(map));
        }
        stored
    }

    /// Waits for a cluster map that lists this node with its present generation. Fails if the replica of the meta shard
    /// cannot be opened before there is one.
    pub(in crate::node::host) async fn wait_for_map_with_own_record(&self) -> Result<Arc<ClusterMap>> {
        let map = || self.last_applied_cluster_map().filter(|map| self.own_record(map).is_some());
        self.until(|| map().map(Ok).or_else(|| self.meta_failure.lock().take().map(Err))).await
    }

    /// The history id that the running replica of the meta shard records.
    pub(in crate::node::host) fn history_in_meta_shard(&self) -> Option<HistoryId> {
        self.meta_shard()?.read(|state, _| state.history())
    }

    fn is_cluster_map_known_to_exist(&self) -> bool {
        self.identity.peers.current().version > 0
    }

    async fn wait_for_meta_shard_format_level(&self) {
        self.until_started().await;
        let first = self.until(|| self.open_shards().into_iter().next()).await;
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
    pub(super) async fn initialize_cluster_map(&self, opener: &ShardOpener, meta: &Shard) {
        while applied_map(meta).is_none() && !self.is_cluster_map_known_to_exist() {
            if let Err(error) = self.try_initialize_cluster_map(opener, meta).await {
                tracing::debug!(%error, "cannot create the first cluster map in the meta shard yet; will retry");
            }
            runtime::sleep(RETRY_DELAY).await;
        }
    }

    async fn try_initialize_cluster_map(&self, opener: &ShardOpener, meta: &Shard) -> Result<()> {
        let founding = self.founding();
        let (history, level, table) = match founding {
            // With a replica count, the data shards are founded at the same time as the meta shard, from the same options.
            Some(_) => (opener.options.history, Level::SIXTH, &opener.initial_table),
            None => {
                let (history, _, table) = self.until(|| self.cluster_facts()).await;
                (history, self.open_shards().iter().map(|shard| shard.level()).min().unwrap_or_default(), table)
            }
        };
        let founders = self.identity.peers.current();
        let (Some(group), 0) = (&meta.group, founders.version) else { return Ok(()) };
        group.initialize(&founders.nodes.iter().map(|founder| founder.node).collect::<Vec<_>>()).await?;
        if !meta.leads() {
            return Ok(());
        }
        ShardLayout::new(history, table.founders()).initialize(meta).await?;
        meta.raise_format_level(level.max(if table.splits().is_empty() { Level::FIFTH } else { Level::NINTH })).await?;
        let map = placement::found_with_table(&founders.nodes, table, founding);
        let written = meta.execute(Command::Map(Box::new(MapStep::storing(&Default::default(), map)))).await;
        written.map(drop).map_err(|why| Error::Refused { shard: ShardId::META, why })
    }

    /// Raises the meta shard to the format level of the data shards, if the upgrade that raised them did not.
    pub(super) async fn follow_format_level_of_data_shards(&self, meta: &Shard) {
        let router = self.until(|| self.replicas.router().filter(|_| self.meta_shard().is_some())).await;
        while meta.level() < Level::NEWEST {
            let level = || router.handles().iter().map(|handle| handle.level()).min().unwrap_or_default();
            if meta.leads()
                && let Err(error) = meta.raise_format_level(level()).await
            {
                tracing::debug!(%error, "cannot raise the format level of the meta shard; will retry");
            }
            runtime::sleep(LEVEL_CHECK_INTERVAL).await;
        }
    }

    /// Publishes every cluster map that the local replica of the meta shard applies. Runs forever.
    pub(super) async fn run_cluster_map_publish_loop(&self, meta: &Arc<Shard>) {
        loop {
            let mut applied = pin!(meta.core.applied_signal().notified());
            applied.as_mut().enable();
            if let Some(map) = applied_map(meta).filter(|map| self.is_unpublished(map)) {
                self.identity.peers.adopt(peer_list(&map)).await;
                metrics::gauge!("skein_moves_in_progress").set(map.moves_in_progress() as f64);
                self.replicas.set_meta(meta);
                self.map.send_replace(Some(map));
                self.replicas.changed().notify_waiters();
            }
            applied.await;
        }
    }

    /// Whether the running replica of the meta shard has yet to publish `map`.
    fn is_unpublished(&self, map: &Arc<ClusterMap>) -> bool {
        self.meta_shard().is_none() || Some(map) != self.last_applied_cluster_map().as_ref()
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
