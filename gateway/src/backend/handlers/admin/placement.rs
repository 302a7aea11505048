//! Handlers for the replica count, rebalancing, and moving single replicas. The cluster decides on these changes and
//! carries them out ([`sequencer::cluster`]); the handlers only start them and report their progress.

use bytes::Bytes;
use fanout::{Code, RequestError};
use logstore::id::{NodeId, ShardId};
use sequencer::Level;
use sequencer::cluster::{ChangeRefused, NodeShare, PlacementProgress};

use super::membership::refusal;
use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::handlers::cluster::collect_node_reports;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

pub(crate) async fn set_replicas(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::SetReplicas { replicas, dry_run } = parse(body)?;
    let count = u8::try_from(replicas).map_err(|_| refusal(ChangeRefused::BadReplicaCount(replicas)))?;
    refuse_while_older_gateways_are_connected(core).await?;
    answer(core.sequencer().set_replica_count(count, dry_run).await)
}

/// A gateway from before format level 6 needs a core node that stores every shard, so its clients would be cut off: at
/// once, or by the first rebalance after another node has joined.
async fn refuse_while_older_gateways_are_connected(core: &LocalCore) -> Result<(), RequestError> {
    let gateways = collect_node_reports(core).await.into_iter().flat_map(|node| node.gateways);
    let older = gateways.filter(|gateway| convert::level(gateway.known_level) < Level::SIXTH);
    let addresses: Vec<String> = older.map(|gateway| gateway.address).collect();
    if addresses.is_empty() {
        return Ok(());
    }
    let what = format!(
        "these gateways run an older build, which needs a node that stores every shard: {}. Upgrade or stop them first",
        addresses.join(", ")
    );
    Err(RequestError::new(Code::NotAllowed, what))
}

pub(crate) async fn rebalance(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::Rebalance { dry_run } = parse(body)?;
    answer(core.sequencer().rebalance(dry_run).await)
}

pub(crate) async fn move_replica(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::MoveReplica { shard, from, to, dry_run, cancel } = parse(body)?;
    if cancel {
        return answer(core.sequencer().cancel_moves(dry_run).await);
    }
    let unknown = || RequestError::new(Code::BadField, format!("the cluster has no shard {shard}"));
    let shard = u16::try_from(shard).map_err(|_| unknown())?;
    answer(core.sequencer().move_replica(ShardId(shard), NodeId(from), NodeId(to), dry_run).await)
}

pub(crate) async fn progress(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::GetPlacement {} = parse(body)?;
    answer(core.sequencer().placement_progress().await)
}

fn answer(result: Result<PlacementProgress, ChangeRefused>) -> Answer {
    let progress = result.map_err(refusal)?;
    Ok(encode(&proto::ShardPlacement {
        replicas: progress.replica_count.map_or(0, u32::from),
        shards: progress.shards.into(),
        shards_moving: progress.shards_moving,
        replicas_to_copy: progress.replicas_to_copy,
        leaders_to_move: progress.leaders_to_move,
        nodes: progress.nodes.into_iter().map(encode_share).collect(),
        map_version: progress.map_version,
        waiting_for: progress.obstacle.unwrap_or_default(),
    }))
}

fn encode_share(share: NodeShare) -> proto::NodeShare {
    proto::NodeShare {
        node: share.node.0,
        zone: share.zone,
        state: share.state.into(),
        replicas: share.replicas,
        planned_replicas: share.planned_replicas,
        leaders: share.leaders,
        planned_leaders: share.planned_leaders,
        messages_per_second: share.messages_per_second,
    }
}
