//! Applies the cluster map to a running node. A drained node tells its clients and gateways to connect elsewhere, and
//! the cluster metadata is updated to list only current members.
//!
//! Invariant: a drained node turns standalone gateways away only while another core node can accept them.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use logstore::id::NodeId;
use sequencer::Sequencer;
use sequencer::cluster::{ClusterMap, NodeState};

use super::rejoin::DAMAGED_DIR;
use crate::backend::link::LinkServer;
use crate::backend::local::{about, core_addresses};
use crate::edge::http::Readiness;
use crate::node::{Identity, Node, StorageAndDelivery};

/// Interval at which a node checks whether it is drained. The check reads only memory.
const STATE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval at which a node checks the cluster metadata, and retries a failed update.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(500);
/// How long a starting node waits for its address to be published. The shard that stores it may have no quorum.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(3);

/// Publishes this node's address for gateways before the node is ready, so that a gateway can fail over to every ready
/// node. A new cluster is ready before it has a cluster map.
pub(in crate::node) async fn announce_to_gateways(components: &StorageAndDelivery, identity: &Identity) {
    if let Some(key) = identity.key.filter(|_| components.gateways.is_some() && !components.sequencer.is_read_only()) {
        // After a timeout, the maintenance loop tries again.
        let _ = tokio::time::timeout(PUBLISH_TIMEOUT, publish_core_address(components, identity.node, key)).await;
    }
}

/// Starts the tasks that react to changes in the cluster map. They end when the node stops.
pub(in crate::node) fn follow_cluster_map(node: &Node) {
    let Some(key) = node.identity.key.filter(|_| !node.components.sequencer.is_read_only()) else { return };
    let components = Arc::downgrade(&node.components);
    let counted = components.clone();
    node.components.sequencer.count_clients_with(move || counted.upgrade().map_or(0, |all| count_clients(&all)));
    let (id, readiness, limit) = (node.identity.node, node.http_server.readiness.clone(), node.config.drain_timeout.0);
    tokio::spawn(drain_or_resume_as_map_changes(components.clone(), id, readiness, limit));
    tokio::spawn(run_membership_maintenance_loop(components, id, key, node.config.data_dir.join(DAMAGED_DIR)));
}

/// Counts the user connections and standalone gateways that are still connected to this node. A drain waits for them to
/// move elsewhere.
fn count_clients(components: &StorageAndDelivery) -> usize {
    components.gateway.user_connections().len() + components.gateways.as_ref().map_or(0, LinkServer::count)
}

/// Takes the node out of service while the cluster map marks it as drained, and returns it to service afterwards.
/// Clients get up to `limit` to finish their requests.
async fn drain_or_resume_as_map_changes(
    components: Weak<StorageAndDelivery>,
    node: NodeId,
    readiness: Arc<Readiness>,
    limit: Duration,
) {
    let mut was_drained = false;
    while let Some(components) = components.upgrade() {
        let map = components.sequencer.cluster_map();
        let is_drained = map.as_deref().is_some_and(|map| is_out_of_service(map, node));
        readiness.set_drained(is_drained);
        readiness.set_needs_every_shard(map.as_deref().is_none_or(|map| map.replica_count().is_none()));
        if let Some((gateways, map)) = components.gateways.as_ref().zip(map) {
            gateways.set_drained(is_drained && has_core_in_service(&components.sequencer, &map));
        }
        match (std::mem::replace(&mut was_drained, is_drained), is_drained) {
            (false, true) => {
                tracing::info!("this node is drained: asking its clients to reconnect elsewhere");
                components.gateway.drain_user_connections(limit).await;
            }
            (true, false) => {
                tracing::info!("this node is in service again");
                components.gateway.resume_accepting_users();
            }
            _ => {}
        }
        drop(components);
        tokio::time::sleep(STATE_POLL_INTERVAL).await;
    }
}

fn is_out_of_service(map: &ClusterMap, node: NodeId) -> bool {
    map.is_removed(node) || map.node(node).is_some_and(|record| record.state.is_out_of_service())
}

/// Whether some other node is reachable, is in service, and accepts connections from standalone gateways.
fn has_core_in_service(sequencer: &Sequencer, map: &ClusterMap) -> bool {
    let cores = core_addresses::published(sequencer);
    cores.into_iter().any(|(node, _)| !is_out_of_service(map, node) && sequencer.hears(node))
}

/// Publishes this node's address for gateways, deletes the metadata of removed nodes, and deletes damaged replicas that
/// were set aside. `key` is the key of this node's data directory.
async fn run_membership_maintenance_loop(
    components: Weak<StorageAndDelivery>,
    node: NodeId,
    key: u128,
    damaged: PathBuf,
) {
    let mut has_damaged_replicas = damaged.exists();
    while let Some(components) = components.upgrade() {
        publish_core_address(&components, node, key).await;
        if let Some(map) = components.sequencer.cluster_map()
            && let Some(own) = map.node(node).filter(|own| own.key == key)
        {
            forget_removed_nodes(&components.sequencer, &map).await;
            if has_damaged_replicas && own.state != NodeState::Joining {
                has_damaged_replicas = false;
                delete_damaged_replicas(damaged.clone());
            }
        }
        drop(components);
        tokio::time::sleep(UPKEEP_INTERVAL).await;
    }
}

/// Publishes where this node accepts gateways, or that it accepts none, unless it has been removed or replaced.
async fn publish_core_address(components: &StorageAndDelivery, node: NodeId, key: u128) {
    let members = components.sequencer.nodes();
    let Some(own) = members.iter().find(|member| (member.node, member.key) == (node, key)) else { return };
    let listen = components.gateways.as_ref().and_then(LinkServer::address);
    let address = listen.map(|listen| core_addresses::advertised(listen, &own.address));
    set_metadata(&components.sequencer, &core_addresses::metadata_key(node), address.as_deref()).await;
}

/// Deletes the cluster metadata that removed nodes had published about themselves. Only the leader of the shard that
/// stores the metadata does this.
async fn forget_removed_nodes(sequencer: &Sequencer, map: &ClusterMap) {
    if !sequencer.handles().first().is_some_and(|shard| shard.leads()) {
        return;
    }
    for node in map.removed().iter().map(|removed| removed.node) {
        set_metadata(sequencer, &about::metadata_key(node), None).await;
        set_metadata(sequencer, &core_addresses::metadata_key(node), None).await;
    }
}

/// Sets or deletes an item of cluster metadata. If the item already has this value, the call costs nothing.
async fn set_metadata(sequencer: &Sequencer, name: &str, value: Option<&str>) {
    if let Err(error) = sequencer.tell(name, value).await {
        tracing::debug!(%error, name, "cannot update the cluster metadata yet");
    }
}

/// Deletes the damaged replicas that were moved aside when the node rejoined the cluster. They must not be kept,
/// because later erasures of user data are not applied to them.
fn delete_damaged_replicas(damaged: PathBuf) {
    tokio::task::spawn_blocking(move || match logstore::io::volume::clear(&damaged) {
        Ok(()) => tracing::info!("the new replicas have caught up, and the old ones are deleted"),
        Err(error) => tracing::error!(%error, path = %damaged.display(), "cannot delete the old replicas"),
    });
}
