//! Admin handlers for media files: reading them for a backup, and moving them to S3.

use std::sync::Arc;

use bytes::Bytes;
use fanout::{Code, RequestError};
use futures::future::join_all;
use logstore::id::{MediaId, NodeId};
use sequencer::Sequencer;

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

/// Tells the operator of a cluster if some media files have only one copy.
pub(crate) fn replication_notice(sequencer: &Sequencer) -> Option<String> {
    let nodes = sequencer.nodes();
    let stores: Vec<_> = nodes.iter().filter_map(|one| NodeMetadata::media_store_of(one.node, sequencer)).collect();
    let notice = if nodes.len() > 1 && stores.contains(&StoreKind::Directory) {
        "media files are not replicated: each is on one node's disk. For replicated files, set media.store = \"s3\" on \
         every node and run `skein cluster move-media`"
    } else if stores.contains(&StoreKind::Mixed) {
        "some media files are still on one node's disk only: run `skein cluster move-media` to move them to S3"
    } else {
        return None;
    };
    Some(notice.to_owned())
}
