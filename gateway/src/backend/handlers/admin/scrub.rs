//! Starts a scrub (a check of all stored files) on every node. Its progress is part of each node's status report.

use bytes::Bytes;
use futures::future::join_all;
use logstore::id::NodeId;

use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::proto;

pub(crate) async fn start(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::StartScrub { give_up_media } = parse(body)?;
    if let Some(files) = core.files.as_ref().filter(|_| give_up_media) {
        files.accept_loss().await?;
    }
    let sequencer = core.sequencer();
    let mut nodes: Vec<NodeId> = sequencer.nodes().into_iter().map(|one| one.node).collect();
    if nodes.is_empty() {
        nodes.push(core.about().node());
    }
    let start_on = async |node: NodeId| {
        let failure = sequencer.start_scrub(node).await.err().unwrap_or_default();
        proto::ScrubStart { node: node.0, failure }
    };
    Ok(encode(&proto::StartedScrub { nodes: join_all(nodes.into_iter().map(start_on)).await }))
}
