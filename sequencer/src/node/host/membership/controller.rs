//! The controller: advances a drain or removal when the conditions for its next stage hold.
//!
//! It runs at the leader of the meta shard. Two controllers at once would do no harm, because every write is a
//! compare-and-swap.

use std::sync::Arc;

use futures::future::join;
use logstore::id::NodeId;

use super::requests::update_map_infallible;
use super::{Membership, RETRY_DELAY};
use crate::cluster::{ClusterMap, NodeState, lifecycle};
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
                let copied_for = self.media_copied_for.lock().clone();
                let advance = |map: &ClusterMap| {
                    let next = lifecycle::advance(map, |node| down.contains(&node));
                    let ends = map.node_awaiting_media().is_some() && next.node_awaiting_media().is_none();
                    if ends && copied_for.as_deref() != Some(map) { map.clone() } else { next }
                };
                if advance(&map) != *map {
                    update_map_infallible(meta, advance).await;
                }
            }
            runtime::sleep(RETRY_DELAY).await;
        }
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
    /// Records the cluster map for which this node has seen that the media files have their copies. A removal or
    /// replacement that waits for the files ends only while that map is current.
    pub fn confirm_media_copies(&self, map: Option<Arc<ClusterMap>>) {
        if let Some(membership) = &self.membership {
            *membership.media_copied_for.lock() = map;
        }
    }
}

/// Whether the controller can advance the cluster map to its next stage now, or could do so if a draining node went
/// down.
fn has_pending_controller_step(map: &ClusterMap) -> bool {
    map.change_in_progress().is_some() && lifecycle::advance(map, |_| true) != *map
}
