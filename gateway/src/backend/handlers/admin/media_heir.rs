//! Decides what happens to the media files of a node that cannot hand them over, because it is down or the cluster has
//! a node of an earlier release. The operator must either copy them to another node (the heir) or accept their loss.
//!
//! The heir is checked for a sample of the files. That detects a copy that was forgotten or put in the wrong place, but
//! not every missing file.

use std::time::Duration;

use bytes::Bytes;
use fanout::{Code, RequestError};
use logstore::id::NodeId;
use sequencer::cluster::{MediaDisposition, NodeState};

use crate::backend::handlers::Answer;
use crate::backend::handlers::cluster::request_from_node;
use crate::backend::local::LocalCore;
use crate::backend::local::about::NodeMetadata;
use crate::media::StoreKind;
use crate::wire::body::{encode, parse};
use crate::wire::operation::Operation;
use crate::wire::proto::StoredMedia;

/// Timeout for another node's response. Producing the response takes that node a few hundred file system calls.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Decides what happens to the media files of `node` when it is removed, from the operator's choice: another node
/// (`heir`) takes them over, or they are given up. Refuses an `heir` that lacks some of the files.
pub(super) async fn disposition(
    core: &LocalCore,
    node: NodeId,
    heir: Option<NodeId>,
    give_up: bool,
) -> Result<MediaDisposition, RequestError> {
    match (heir, give_up) {
        (Some(_), true) => Err(RequestError::new(
            Code::BadField,
            "either name a node to take over the media files, or give them up, but not both",
        )),
        (Some(heir), false) => {
            require_media_copied_to_node(core, node, heir).await.map(|()| MediaDisposition::Heir(heir))
        }
        (None, true) => Ok(MediaDisposition::GivenUp),
        (None, false) if !may_have_files(core, node) => Ok(MediaDisposition::NoFiles),
        (None, false) => match media_stored_on_node(core, node, Vec::new()).await {
            Some(sample) if sample.is_empty() => Ok(MediaDisposition::NoFiles),
            _ => Ok(MediaDisposition::Undecided),
        },
    }
}

/// A node that does not name its kind of store is assumed to have the same as this node.
fn may_have_files(core: &LocalCore, node: NodeId) -> bool {
    match NodeMetadata::media_store_of(node, core.sequencer()) {
        Some(store) => store != StoreKind::S3,
        None => core.files.as_ref().is_some_and(|files| !files.has_bucket()),
    }
}

/// Refuses to replace a node that would keep accepting uploads while it waits for its replacement to catch up. The
/// reason is that `media`, the choice of what happens to the node's media files, covers only the files that it has now.
/// If the replacement has already caught up, there is no such wait.
pub(super) async fn require_no_more_uploads(
    core: &LocalCore,
    node: NodeId,
    replacement: Option<NodeId>,
    media: MediaDisposition,
) -> Result<(), RequestError> {
    let Some(map) = core.sequencer().cluster_map().filter(|_| may_have_files(core, node)) else { return Ok(()) };
    let state = |node: NodeId| map.node(node).map(|record| record.state);
    let covers_only_present_files = match media {
        MediaDisposition::Heir(_) => true,
        // If the operator repeats the command without an option for the media files, the choice that is already
        // recorded stays in effect.
        MediaDisposition::NoFiles => map.change_in_progress().is_none_or(|change| change.node() != node),
        _ => false,
    };
    let has_caught_up = |other: NodeId| other != node && state(other).is_some_and(|state| state != NodeState::Joining);
    let waits_in_service = state(node) == Some(NodeState::Active) && !replacement.is_some_and(has_caught_up);
    if !covers_only_present_files || !waits_in_service || media_stored_on_node(core, node, Vec::new()).await.is_none() {
        return Ok(());
    }
    let what = format!(
        "node {node} would accept uploads until its replacement has caught up, and those files would be lost: first run \
         `skein cluster drain {node} --wait`, or add the replacement and name it with --with, or accept the loss with \
         --give-up-media"
    );
    Err(RequestError::new(Code::NotAllowed, what))
}

/// Fails if `heir`, the node that takes over the media files, lacks any file in a sample of `node`'s files. No sample
/// can be taken from a node that does not answer.
async fn require_media_copied_to_node(core: &LocalCore, node: NodeId, heir: NodeId) -> Result<(), RequestError> {
    let Some(sample) = media_stored_on_node(core, node, Vec::new()).await.filter(|sample| !sample.is_empty()) else {
        return Ok(());
    };
    // If the node that is to take over the files (the heir) does not answer, skip this check. The cluster then refuses
    // the change anyway.
    let Some(copied) = media_stored_on_node(core, heir, sample.clone()).await else { return Ok(()) };
    let Some(missing) = sample.iter().find(|media| !copied.contains(media)) else { return Ok(()) };
    let what = format!(
        "node {heir} lacks media files of node {node}, such as {missing:016x}: copy the contents of that node's \
         media/kept/ directory to it first"
    );
    Err(RequestError::new(Code::NotAllowed, what))
}

/// Returns the ids in `media` whose files the node stores, or a sample of the node's files if `media` is empty. Returns
/// `None` if the node does not answer.
async fn media_stored_on_node(core: &LocalCore, node: NodeId, media: Vec<u64>) -> Option<Vec<u64>> {
    if node == core.about().node() {
        return media_stored_locally(core, media).await.ok();
    }
    let question = StoredMedia { media };
    let answer = request_from_node::<StoredMedia>(core, node, Operation::RemoveNode, &question);
    Some(tokio::time::timeout(ANSWER_TIMEOUT, answer).await.ok()?.ok()?.media)
}

/// Answers another node's query about the media files stored on this node.
pub(crate) async fn stored_media_for_peer(core: &LocalCore, question: Bytes) -> Answer {
    Ok(encode(&StoredMedia { media: media_stored_locally(core, parse::<StoredMedia>(question)?.media).await? }))
}

async fn media_stored_locally(core: &LocalCore, media: Vec<u64>) -> Result<Vec<u64>, RequestError> {
    match &core.files {
        Some(files) => files.sample(media).await,
        None => Ok(Vec::new()),
    }
}
