//! Readiness probes of every shard of this node. They write nothing to an idle shard.
//!
//! A node does not probe all shards of the cluster: that would cost more as the cluster grows, and one shard without a
//! quorum would make every node unready.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use logstore::id::{NodeId, ShardId};
use sequencer::cluster::SplitStage;
use sequencer::{Sequencer, ShardHandle};

use crate::edge::http::{ProbeShardsFn, ShardProbe};

/// A shard that takes longer than this to pass a readiness probe is reported as not ready.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// A node with fewer replicas than this also probes shards on other nodes. Of three, one that fails is a minority.
const PROBED_SHARDS_MIN: usize = 3;

/// Returns a function that probes the shards concurrently.
pub(super) fn readiness_probes(sequencer: Arc<Sequencer>, node: NodeId) -> ProbeShardsFn {
    Arc::new(move || {
        let probes: Vec<_> = shards_to_probe(&sequencer, node).into_iter().map(|shard| probe(shard, node)).collect();
        let sequencer = sequencer.clone();
        async move {
            let mut probes = futures::future::join_all(probes).await;
            for probe in probes.iter_mut().filter(|probe| !probe.ready && probe.troubles.is_empty()) {
                probe.is_fault_elsewhere |= may_pause_for_split(&sequencer, ShardId(probe.shard));
            }
            probes
        }
        .boxed()
    })
}

/// Whether a shard is the parent or a child of the split that is taking effect. No other node would serve it better.
fn may_pause_for_split(sequencer: &Sequencer, shard: ShardId) -> bool {
    let (table, map) = (sequencer.shard_table(), sequencer.cluster_map());
    let mut splits = map.iter().flat_map(|map| &map.splits().waiting);
    table.is_retired(shard)
        || splits.any(|split| {
            table.parent(shard) == Some(split.parent) || (shard == split.parent && split.stage != SplitStage::Copying)
        })
}

fn shards_to_probe(sequencer: &Sequencer, node: NodeId) -> Vec<Arc<ShardHandle>> {
    let (mut probed, remote): (Vec<_>, Vec<_>) =
        sequencer.handles().iter().cloned().partition(|shard| shard.local().is_some() || is_opening(shard, node));
    let lacking = PROBED_SHARDS_MIN.saturating_sub(probed.len());
    probed.extend(remote.into_iter().take(lacking));
    probed
}

/// Whether the cluster counts on a replica on this node that does not serve yet, for example after a restart.
fn is_opening(shard: &ShardHandle, node: NodeId) -> bool {
    shard.local().is_none() && shard.nodes().contains(&node)
}

async fn probe(shard: Arc<ShardHandle>, node: NodeId) -> ShardProbe {
    if is_opening(&shard, node) {
        let reason = Some("the replica on this node has not caught up yet".to_owned());
        return ShardProbe { shard: shard.id().0, reason, ..ShardProbe::default() };
    }
    let (took_ms, reason) = match tokio::time::timeout(PROBE_TIMEOUT, shard.check_progress()).await {
        Ok(Ok(took)) => (Some(took.as_secs_f64() * 1e3), None),
        Ok(Err(error)) => (None, Some(error.to_string())),
        Err(_) => (None, Some(format!("no answer within {} ms", PROBE_TIMEOUT.as_millis()))),
    };
    let troubles = shard.local().map(|replica| replica.troubles()).unwrap_or_default();
    let is_fault_elsewhere = shard.local().is_none_or(|replica| replica.is_intact_follower());
    ShardProbe { shard: shard.id().0, ready: reason.is_none(), took_ms, reason, troubles, is_fault_elsewhere }
}
