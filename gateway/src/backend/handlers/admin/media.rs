//! Admin handlers for media files: reading them for a backup, and moving them to S3.

use std::sync::Arc;

use bytes::Bytes;
use fanout::{Code, RequestError};
use futures::future::join_all;
use logstore::id::{MediaId, NodeId};

use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::local::LocalCore;
use crate::backend::local::about::NodeMetadata;
use crate::media::{Action, FileCall, Files, StoreKind};
use crate::wire::body::{encode, parse};
use crate::wire::proto;

pub(crate) async fn read(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::ReadMedia { media, offset } = parse(body)?;
    let read = async { files_of(core)?.read_for_backup(MediaId(media), offset).await };
    Ok(encode(&match read.await {
        Ok(Some(bytes)) => proto::MediaPiece { bytes, ..Default::default() },
        Ok(None) => proto::MediaPiece { not_in_directory: true, ..Default::default() },
        Err(fault) => proto::MediaPiece { failure: fault.message, ..Default::default() },
    }))
}

pub(crate) async fn move_to_bucket(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let action = if parse::<proto::MoveMedia>(body)?.dry_run { Action::MoveProgress } else { Action::StartMove };
    let mut nodes: Vec<NodeId> = core.sequencer().nodes().iter().map(|one| one.node).collect();
    if nodes.is_empty() {
        nodes.push(core.about().node());
    }
    let nodes = join_all(nodes.into_iter().map(|node| move_on_node(core, node, action))).await;
    Ok(encode(&proto::MediaMoves { nodes }))
}

async fn move_on_node(core: &LocalCore, node: NodeId, action: Action) -> proto::MediaMove {
    let call = async { files_of(core)?.call_node(node, FileCall::new(action, MediaId(0))).await };
    match call.await {
        Ok(reply) => proto::MediaMove { node: node.0, ..reply.progress.unwrap_or_default() },
        Err(fault) => proto::MediaMove { node: node.0, failure: fault.message, ..Default::default() },
    }
}

fn files_of(core: &LocalCore) -> Result<&Arc<Files>, RequestError> {
    core.files.as_ref().ok_or_else(|| RequestError::new(Code::NotAllowed, "media storage is disabled on this server"))
}

/// Tells the operator of a cluster if some media files lack copies.
pub(crate) fn replication_notice(core: &LocalCore) -> Option<String> {
    let (sequencer, nodes) = (core.sequencer(), core.sequencer().nodes());
    if nodes.iter().any(|one| NodeMetadata::media_store_of(one.node, sequencer) == Some(StoreKind::Mixed)) {
        return Some(
            "some media files are still on the nodes' disks: run `skein cluster move-media` to move them to S3".into(),
        );
    }
    let short = core.files.as_ref()?.short_files();
    (short > 0).then(|| format!("at least {short} media files lack a copy on a running node, which is fetching them"))
}
