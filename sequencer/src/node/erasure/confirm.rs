//! Asks the other replicas how far they have removed erased data, and completes the erasures that all of them have
//! confirmed.
//!
//! Invariant: the `Erased` command is proposed only if all replicas confirm within the same polling round. Every node
//! polls its peers, so that any node can list the pending replicas, but only leaders propose. One call to a node covers
//! all its shards. Learners must confirm too. A replica that is leaving stays pending until its node has deleted
//! it and wiped its journal, or is removed. So do the replicas of the shards from which this one was split.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use logstore::id::NodeId;

use super::{execute_on_shard, media};
use crate::Command;
use crate::raft::transport::Transport;
use crate::shard::Shard;
use crate::state::Erasure;

/// Polls the other replicas once for their erasure progress on these shards, and completes the erasures that all have
/// confirmed. `meta` is the local replica of the meta shard, which stores the cluster map.
pub(super) async fn confirm_erasures_once(
    shards: &[Arc<Shard>],
    meta: Option<&Arc<Shard>>,
    transport: Option<&dyn Transport>,
    has_media: bool,
) {
    let are_holders_current = match meta {
        Some(meta) => look_up_data_holders(shards, meta).await,
        // Only the cluster map knows whether the parent of a replica that a split has created is deleted.
        None => !shards.iter().any(|shard| may_be_new_child(shard)),
    };
    if let Some(transport) = transport {
        let nodes = other_nodes_that_may_hold_data(shards).into_iter();
        join_all(nodes.map(|node| query_node_erasure_progress(shards, transport, node))).await;
    }
    if are_holders_current {
        let map = meta.and_then(|meta| meta.read(|state, _| state.cluster_map().cloned()));
        let awaits_ancestor = |shard: &Shard| map.as_ref().is_some_and(|map| map.has_undeleted_ancestor(shard.id()));
        join_all(
            shards
                .iter()
                .filter(|shard| shard.leads() && !awaits_ancestor(shard))
                .map(|shard| complete_confirmed_erasures(shard, has_media)),
        )
        .await;
    }
}

/// In a cluster with a replica count, records for each shard the nodes on which the cluster map lists a replica of it.
/// Returns false if that list may be outdated, and so may lack a node that has a copy of the erased data.
async fn look_up_data_holders(shards: &[Arc<Shard>], meta: &Shard) -> bool {
    let map = || meta.read(|state, _| state.cluster_map().cloned()).filter(|map| map.replica_count().is_some());
    if map().is_none() {
        return true;
    }
    let is_current = meta.read_barrier().await.is_ok();
    let Some(map) = map() else { return false };
    for shard in shards {
        let replicas = map.replicas_of(shard.id()).into_iter().chain(map.retired_of(shard.id()));
        shard.core.sealing().erasure().set_data_holders(replicas.map(|replica| replica.node()).collect());
    }
    is_current
}

fn may_be_new_child(shard: &Shard) -> bool {
    shard.is_replicated() && shard.read(|state, _| state.shard_table().parent(shard.id()).is_some())
}

fn other_nodes_that_may_hold_data(shards: &[Arc<Shard>]) -> BTreeSet<NodeId> {
    let this = shards.iter().find_map(|shard| shard.group.as_ref()).map(|group| group.node());
    shards.iter().flat_map(|shard| shard.nodes_that_may_hold_data()).filter(|node| Some(*node) != this).collect()
}

async fn query_node_erasure_progress(shards: &[Arc<Shard>], transport: &dyn Transport, node: NodeId) {
    let answer = transport.clean_shards(node).await;
    for shard in shards {
        let of_shard = answer.as_ref().map(|clean| clean.get(&shard.id()).copied().unwrap_or_default());
        shard.core.sealing().erasure().record_response(node, of_shard.map_err(|reason| *reason));
    }
}

async fn complete_confirmed_erasures(shard: &Shard, has_media: bool) {
    let listed = shard.read(|state, _| state.erasures().list().to_vec());
    for erasure in listed {
        if !shard.replicas_pending(&erasure).is_empty() || has_media && media::is_pending(shard, &erasure) {
            continue;
        }
        let Erasure { user, upto, .. } = erasure;
        match execute_on_shard(shard, Command::Erased { user, upto }).await {
            Ok(_) => tracing::info!(shard = shard.id().0, user = user.0, "an erasure is complete on every replica"),
            Err(error) => return tracing::debug!(%error, "cannot mark an erasure as complete; will retry"),
        }
    }
}
