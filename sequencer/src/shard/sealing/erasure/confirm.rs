//! Asks the other replicas how far they have removed erased data, and completes the erasures that all of them have
//! confirmed.
//!
//! Invariant: the `Erased` command is proposed only if all replicas confirm within the same polling round. Every node
//! polls its peers, so that any node can list the pending replicas, but only leaders propose. One call to a node covers
//! all its shards. Learners must confirm too. A replica that is leaving stays pending until its node is removed.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use logstore::id::NodeId;

use super::execute_on_shard;
use crate::Command;
use crate::raft::transport::Transport;
use crate::shard::Shard;
use crate::state::Erasure;

/// Polls the other replicas once for their erasure progress on these shards, and completes the erasures that all have
/// confirmed.
pub(super) async fn confirm_erasures_once(shards: &[Arc<Shard>], transport: Option<&dyn Transport>) {
    if let Some(transport) = transport {
        join_all(
            other_nodes_that_may_hold_data(shards)
                .into_iter()
                .map(|node| query_node_erasure_progress(shards, transport, node)),
        )
        .await;
    }
    join_all(shards.iter().filter(|shard| shard.leads()).map(|shard| complete_confirmed_erasures(shard))).await;
}

fn other_nodes_that_may_hold_data(shards: &[Arc<Shard>]) -> BTreeSet<NodeId> {
    let groups = shards.iter().filter_map(|shard| shard.group.as_ref());
    groups
        .flat_map(|group| group.nodes_that_may_hold_data().into_iter().filter(move |node| *node != group.node()))
        .collect()
}

async fn query_node_erasure_progress(shards: &[Arc<Shard>], transport: &dyn Transport, node: NodeId) {
    let answer = transport.clean_shards(node).await;
    for shard in shards {
        let of_shard = answer.as_ref().map(|clean| clean.get(&shard.id()).copied().unwrap_or_default());
        shard.core.sealing().erasure().record_response(node, of_shard.map_err(|reason| *reason));
    }
}

async fn complete_confirmed_erasures(shard: &Shard) {
    let listed = shard.read(|state, _| state.erasures().list().to_vec());
    for erasure in listed {
        if !shard.replicas_pending(&erasure).is_empty() {
            continue;
        }
        let Erasure { user, upto, .. } = erasure;
        match execute_on_shard(shard, Command::Erased { user, upto }).await {
            Ok(_) => tracing::info!(shard = shard.id().0, user = user.0, "an erasure is complete on every replica"),
            Err(error) => return tracing::debug!(%error, "cannot mark an erasure as complete; will retry"),
        }
    }
}
