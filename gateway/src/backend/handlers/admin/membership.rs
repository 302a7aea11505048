//! Handlers for draining, removing and replacing nodes. The cluster decides on these changes and carries them out
//! ([`sequencer::cluster`]); the handlers only start them and report their progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fanout::{Code, RequestError};
use futures::FutureExt;
use logstore::id::NodeId;
use sequencer::cluster::{
    Change, ChangeProgress, ChangeRefused, ChangeStage, ClusterHealth, ClusterMap, MediaDisposition,
};
use sequencer::{Level, Sequencer};

use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::local::LocalCore;
use crate::backend::local::about::NodeMetadata;
use crate::media::StoreKind;
use crate::wire::body::{encode, parse};
use crate::wire::proto;

/// Retry delay while the shard that stores the cluster map has no leader. It is about as long as an election takes.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The state name reported for a node that is no longer in the cluster map.
const REMOVED: &str = "removed";

pub(crate) async fn drain(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::DrainNode { node, dry_run } = parse(body)?;
    start(core, Change::Drain { node: NodeId(node) }, dry_run).await
}

pub(crate) async fn remove(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::RemoveNode { node, dry_run, give_up_media } = parse(body)?;
    let media = media_disposition(core, NodeId(node), give_up_media)?;
    start(core, Change::Remove { node: NodeId(node), media }, dry_run).await
}

pub(crate) async fn replace(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::ReplaceNode { node, dry_run, give_up_media, replacement } = parse(body)?;
    let media = media_disposition(core, NodeId(node), give_up_media)?;
    start(core, Change::Replace { node: NodeId(node), with: optional_node(replacement), media }, dry_run).await
}

/// Decides whether a removal or replacement waits until the media files have their copies.
fn media_disposition(core: &LocalCore, leaving: NodeId, give_up: bool) -> Result<MediaDisposition, RequestError> {
    let sequencer = core.sequencer();
    let uses_s3 = |node| NodeMetadata::media_store_of(node, sequencer) == Some(StoreKind::S3);
    match risk_to_files(core, leaving) {
        _ if give_up => Ok(MediaDisposition::GivenUp),
        _ if core.files.is_none() || sequencer.nodes().iter().all(|one| uses_s3(one.node)) => {
            Ok(MediaDisposition::NoFiles)
        }
        None => Ok(MediaDisposition::Replicated),
        Some(risk) => Err(RequestError::new(
            Code::NotAllowed,
            format!("{risk}, or accept the loss of files with --give-up-media"),
        )),
    }
}

/// Says why the files of the node that is `leaving` might not get their copies, and what to do about it.
fn risk_to_files(core: &LocalCore, leaving: NodeId) -> Option<String> {
    let (sequencer, nodes) = (core.sequencer(), core.sequencer().nodes());
    if let Some(older) = nodes.iter().find(|one| NodeMetadata::has_unreplicated_media(one.node, sequencer)) {
        return Some(format!(
            "node {} runs a release that does not replicate media files: upgrade it first",
            older.node
        ));
    }
    let is_down = leaving != core.about().node() && !sequencer.hears(leaving);
    (is_down && nodes.iter().any(|one| one.node == leaving) && NodeMetadata::has_only_copies(leaving, sequencer))
        .then(|| format!("node {leaving} is down, and may have the only copy of some media files: start it first"))
}

/// Whether `change` gives up the files of a node that may have their only copy.
fn may_lose_files(core: &LocalCore, change: Change) -> bool {
    let (Change::Remove { node, media } | Change::Replace { node, media, .. }) = change else { return false };
    let sequencer = core.sequencer();
    let has_only_copies = NodeMetadata::has_only_copies(node, sequencer)
        || NodeMetadata::has_unreplicated_media(node, sequencer)
        || sequencer.cluster_map().is_some_and(|map| map.replica_count() == Some(1));
    media == MediaDisposition::GivenUp && has_only_copies
}

pub(crate) async fn cancel(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::CancelNodeChange { node, dry_run } = parse(body)?;
    start(core, Change::Cancel { node: NodeId(node) }, dry_run).await
}

pub(crate) async fn progress(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let node = NodeId(parse::<proto::GetNodeChange>(body)?.node);
    let (map, health) = core
        .sequencer()
        .cluster_health(&BTreeMap::new())
        .await
        .ok_or_else(|| refusal(missing_cluster_map_refusal(core.sequencer())))?;
    let report =
        describe_node(core, &map, &health, node).await.ok_or_else(|| refusal(ChangeRefused::UnknownNode(node)))?;
    Ok(encode(&report))
}

/// Describes a node according to the local copy of the cluster map. `None` if the node is not in the map.
pub(in crate::backend::handlers) async fn describe_node(
    core: &LocalCore,
    map: &Arc<ClusterMap>,
    health: &ClusterHealth,
    node: NodeId,
) -> Option<proto::NodeChange> {
    let mut progress = Sequencer::progress_with_obstacle(map, node, health).await?;
    // A removed node receives no further updates of the cluster map, so its own copy never shows the removal. It learns
    // of the removal from its peers instead.
    if node == core.about().node() && core.sequencer().until_removed().now_or_never().is_some() {
        (progress.stage, progress.shards_done, progress.obstacle) = (ChangeStage::Removed, progress.shards, None);
    }
    Some(encode_progress(core, &progress, Some(map)))
}

async fn start(core: &LocalCore, change: Change, dry_run: bool) -> Answer {
    let loses_files = may_lose_files(core, change);
    let progress = core.sequencer().change_cluster(change, dry_run).await.map_err(refusal)?;
    if !dry_run {
        tracing::info!("an administrator has started {change}");
        if let Some(files) = core.files.as_ref().filter(|_| loses_files) {
            files.accept_loss().await?;
        }
    }
    Ok(encode(&encode_progress(core, &progress, core.sequencer().cluster_map().as_deref())))
}

fn encode_progress(core: &LocalCore, progress: &ChangeProgress, map: Option<&ClusterMap>) -> proto::NodeChange {
    let record = map.and_then(|map| map.node(progress.node)).filter(|_| progress.stage != ChangeStage::Removed);
    let awaits_files = map.and_then(ClusterMap::node_awaiting_media) == Some(progress.node);
    let is_last_stage = progress.stage == ChangeStage::ChangingMembers && progress.shards_done == progress.shards;
    let files = core.files.as_ref().filter(|_| awaits_files && is_last_stage).and_then(|files| files.copy_obstacle());
    let has_only_files_left = files.is_some();
    let obstacles: Vec<String> = progress.obstacle.iter().cloned().chain(files).collect();
    proto::NodeChange {
        node: progress.node.0,
        state: record.map_or(REMOVED, |record| record.state.name()).into(),
        stage: if has_only_files_left { "copying the media files".into() } else { progress.stage.to_string() },
        finished: progress.is_done(),
        shards_done: progress.shards_done,
        shards: progress.shards,
        voters: progress.voters.iter().map(|node| node.0).collect(),
        generation: record.map_or(0, |record| record.generation),
        map_version: progress.map_version,
        waiting_for: obstacles.join("; and for "),
        warning: progress.warning.clone().unwrap_or_default(),
    }
}

fn missing_cluster_map_refusal(sequencer: &Sequencer) -> ChangeRefused {
    match () {
        () if sequencer.nodes().is_empty() => ChangeRefused::NotACluster,
        () if sequencer.level() < Level::FIFTH => ChangeRefused::NeedsUpgrade,
        () => ChangeRefused::Unavailable,
    }
}

pub(super) fn refusal(why: ChangeRefused) -> RequestError {
    match why {
        ChangeRefused::Unavailable => RequestError::later(Code::Unavailable, why.to_string(), RETRY_AFTER),
        ChangeRefused::UnknownNode(_) | ChangeRefused::UnknownShard(_) | ChangeRefused::BadReplicaCount(_) => {
            RequestError::new(Code::BadField, why.to_string())
        }
        _ => RequestError::new(Code::NotAllowed, why.to_string()),
    }
}

fn optional_node(number: u64) -> Option<NodeId> {
    (number != 0).then_some(NodeId(number))
}
