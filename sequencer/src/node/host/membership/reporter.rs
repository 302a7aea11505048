//! Sends a node's reports about itself to the cluster: that it has caught up, that it is drained, or that it has a new
//! address or zone.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, join3};

use super::requests::update_map_infallible;
use super::{Membership, RETRY_DELAY};
use crate::Level;
use crate::cluster::{ClusterMap, NodeRecord, NodeState, lifecycle};
use crate::runtime::{self, Instant};
use crate::shard::Shard;

/// How long a drain waits for gateways and clients to move to other nodes.
const CLIENT_MOVE_TIMEOUT: Duration = Duration::from_secs(30);

impl Membership {
    /// Reports this node's state and zone, and measures its load. Runs forever.
    pub(super) async fn report_own_state(&self, meta: &Arc<Shard>) {
        self.until_started().await;
        join3(self.report_progress(meta), self.report_zone(meta), self.sample_load()).await;
    }

    /// Writes this node's zone to the cluster map, once the format level allows it.
    async fn report_zone(&self, meta: &Shard) {
        loop {
            self.wait_for_cluster_map(|map| self.own_record(map).is_some() && !self.has_zone_in(map)).await;
            if meta.level() >= Level::SIXTH {
                let zone = &self.identity.zone;
                update_map_infallible(meta, |map| lifecycle::change_zone(map, self.replica(), zone)).await;
            }
            runtime::sleep(RETRY_DELAY).await;
        }
    }

    /// Reports this node's state (caught up, drained, or at a new address) whenever the cluster map shows that a report
    /// is needed. Runs forever.
    async fn report_progress(&self, meta: &Shard) {
        loop {
            self.wait_for_cluster_map(|map| {
                self.own_record(map).is_some_and(|record| self.needs_to_report_own_state(record))
            })
            .await;
            let since = Instant::runtime_now();
            while let Some(record) = self.last_applied_cluster_map().and_then(|map| self.own_record(&map).cloned())
                && self.needs_to_report_own_state(&record)
            {
                self.record_own_progress_in_cluster_map(&record, since, &self.open_shards(), meta).await;
                runtime::sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn record_own_progress_in_cluster_map(
        &self,
        record: &NodeRecord,
        since: Instant,
        shards: &[Arc<Shard>],
        meta: &Shard,
    ) {
        if let Some(address) = self.new_address_missing_from_map(record) {
            return update_map_infallible(meta, |map| lifecycle::change_address(map, self.replica(), address)).await;
        }
        let is_ready = match record.state {
            NodeState::Joining => self.may_be_given_shards() && has_caught_up(shards).await,
            _ => {
                !meta.leads() && !shards.iter().any(|shard| shard.leads()) && self.are_clients_gone_or_timed_out(since)
            }
        };
        if is_ready {
            update_map_infallible(meta, |map| lifecycle::report(map, self.replica(), record.state)).await;
        }
    }

    /// This node's record in the cluster map. `None` if the map is older than this node's admission to the cluster, or
    /// if the node has been removed.
    pub(super) fn own_record<'a>(&self, map: &'a ClusterMap) -> Option<&'a NodeRecord> {
        map.node(self.node()).filter(|record| record.replica() == self.replica())
    }

    fn has_zone_in(&self, map: &ClusterMap) -> bool {
        map.zone_of(self.node()) == self.identity.zone
    }

    /// Whether the map has what placement must know about this node: its zone, if the cluster has a replica count.
    fn may_be_given_shards(&self) -> bool {
        self.last_applied_cluster_map().is_some_and(|map| map.replica_count().is_none() || self.has_zone_in(&map))
    }

    fn needs_to_report_own_state(&self, record: &NodeRecord) -> bool {
        matches!(record.state, NodeState::Joining | NodeState::Draining)
            || self.new_address_missing_from_map(record).is_some()
    }

    fn new_address_missing_from_map(&self, record: &NodeRecord) -> Option<&str> {
        self.identity.new_address.as_deref().filter(|address| *address != record.address)
    }

    fn are_clients_gone_or_timed_out(&self, since: Instant) -> bool {
        self.clients.get().is_none_or(|count| count() == 0) || Instant::runtime_now() - since >= CLIENT_MOVE_TIMEOUT
    }
}

/// Whether each of this node's replicas applies everything that its leader has committed, within the timeout of a read
/// request.
async fn has_caught_up(shards: &[Arc<Shard>]) -> bool {
    join_all(shards.iter().map(|shard| shard.read_barrier())).await.iter().all(Result::is_ok)
}
