//! The controller: advances a drain or removal when the conditions for its next stage hold.
//!
//! It runs at the leader of the meta shard. Two controllers at once would do no harm, because every write is a
//! compare-and-swap.

use futures::future::join;
use logstore::id::{Bucket, NodeId};

use super::requests::update_map_infallible;
use super::{Membership, RETRY_DELAY};
use crate::cluster::{Change, ClusterMap, MediaDisposition, NodeState, lifecycle};
use crate::node::Sequencer;
use crate::runtime;
use crate::shard::Shard;

impl Membership {
    /// Runs the tasks that work only while this node leads the meta shard. Runs forever.
    pub(super) async fn control(&self, meta: &Shard) {
        join(self.advance_node_changes(meta), self.place_shards(meta)).await;
    }

    /// Drives the cluster's current membership change forward whenever this node leads the meta shard, which stores the
    /// cluster map. Runs forever.
    async fn advance_node_changes(&self, meta: &Shard) {
        loop {
            let map = self.wait_for_cluster_map(has_pending_controller_step).await;
            if meta.leads() {
                let down = self.draining_nodes_that_are_down(&map).await;
                let handed_over_at = self.has_handed_over_media(&map).await.then(|| map.version());
                let advance = |map: &ClusterMap| {
                    let next = lifecycle::advance(map, |node| down.contains(&node));
                    let retires = node_with_heir(map).is_some() && node_with_heir(&next).is_none();
                    if retires && handed_over_at != Some(map.version()) { map.clone() } else { next }
                };
                if advance(&map) != *map {
                    update_map_infallible(meta, advance).await;
                }
            }
            runtime::sleep(RETRY_DELAY).await;
        }
    }

    /// Whether the node that leaves has no media files left to copy to its heir.
    async fn has_handed_over_media(&self, map: &ClusterMap) -> bool {
        let Some(node) = node_with_heir(map) else { return true };
        let Some(first) = self.replicas.router().map(|router| router.handle_of_bucket(Bucket(0))) else { return false };
        let (key, version) = (Sequencer::media_handover_key(node), map.version().to_string());
        let is_done = first.read_linearizable(|state| state.facts().get(&key).is_none_or(|report| report == version));
        is_done.await.unwrap_or(false)
    }

    async fn draining_nodes_that_are_down(&self, map: &ClusterMap) -> Vec<NodeId> {
        let mut down = Vec::new();
        for record in map.nodes().iter().filter(|record| record.state == NodeState::Draining) {
            // Also query the node directly, because the controller (the task that drives membership changes) has not
            // heard from any node yet if it has only just started.
            if !self.clock.has_responded_recently(record.node) && self.health_of(record.node).await.is_none() {
                down.push(record.node);
            }
        }
        down
    }
}

impl Sequencer {
    /// The name of an item of cluster metadata. If it exists, a node that has a media heir is retired only while the
    /// item's value is the version of the cluster map.
    #[doc(hidden)]
    pub fn media_handover_key(node: NodeId) -> String {
        format!("node/{node}/media-handover")
    }
}

/// The node that leaves its media files to an heir, until it is retiring.
fn node_with_heir(map: &ClusterMap) -> Option<NodeId> {
    let node = match map.change_in_progress()? {
        Change::Remove { node, media: MediaDisposition::Heir(_) } => node,
        Change::Replace { node, with, media: MediaDisposition::Heir(_) } if with != Some(node) => node,
        _ => return None,
    };
    (map.state_of(node) != Some(NodeState::Retiring)).then_some(node)
}

/// Whether the controller can advance the cluster map to its next stage now, or could do so if a draining node went
/// down.
fn has_pending_controller_step(map: &ClusterMap) -> bool {
    map.change_in_progress().is_some() && lifecycle::advance(map, |_| true) != *map
}
