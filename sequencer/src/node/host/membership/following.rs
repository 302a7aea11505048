//! Passes the cluster map on to the node's shard handles and to its replicas.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Weak};

use futures::StreamExt;
use futures::future::{AbortHandle, abortable};
use futures::stream::FuturesUnordered;
use logstore::id::ShardId;

use super::Membership;
use crate::cluster::ClusterMap;
use crate::shard::Shard;

impl Membership {
    /// Tells each shard's handle, after every new cluster map, which nodes hold the shard. Runs forever.
    pub(super) async fn follow_routes(&self) {
        self.until_started().await;
        loop {
            let published = self.publish_routes();
            let is_published = |map: &Arc<ClusterMap>| published.as_ref().is_some_and(|old| Arc::ptr_eq(old, map));
            self.until(|| self.last_applied_cluster_map().filter(|map| !is_published(map))).await;
        }
    }

    /// Tells each shard's handle which nodes hold the shard. Returns the cluster map that says so, if there is one.
    pub(super) fn publish_routes(&self) -> Option<Arc<ClusterMap>> {
        let map = self.last_applied_cluster_map()?;
        if let Some(router) = self.replicas.router() {
            router.adopt(map.shard_table());
            for handle in router.handles() {
                // A child starts on its parent's nodes.
                let mut lineage = [handle.id()].into_iter().chain(router.table().ancestors(handle.id()));
                let placed = lineage.find(|shard| !map.predates(*shard));
                handle.set_nodes(placed.map(|shard| map.nodes_of(shard)).unwrap_or_default());
            }
        }
        Some(map)
    }

    /// Runs the mover of each replica of a data shard, for as long as the replica runs. Runs forever.
    pub(super) async fn run_data_shard_movers(&self, meta: &Shard) {
        self.until_started().await;
        let mut started = BTreeMap::<ShardId, (Weak<Shard>, AbortHandle)>::new();
        let mut movers = FuturesUnordered::new();
        loop {
            let mut changed = pin!(self.replicas.changed().notified());
            changed.as_mut().enable();
            let mut earlier = std::mem::take(&mut started);
            for shard in self.open_shards() {
                let (id, replica) = (shard.id(), Arc::downgrade(&shard));
                if earlier.get(&id).is_some_and(|(known, _)| known.ptr_eq(&replica)) {
                    started.extend(earlier.remove_entry(&id));
                    continue;
                }
                let (mover, abort) =
                    abortable(async move { self.sync_raft_group_with_cluster_map(&shard, meta).await });
                started.insert(id, (replica, abort));
                movers.push(mover);
            }
            earlier.into_values().for_each(|(_, abort)| abort.abort());
            tokio::select! {
                biased;
                Some(_) = movers.next(), if !movers.is_empty() => {}
                () = changed => {}
            }
        }
    }
}
