//! Sends presence, typing indicators and device requests to the nodes that they concern.
//!
//! Where shards are placed on some of the nodes, a conversation's subscribers are on the nodes of its shard, and a
//! user's devices are registered on the nodes of the shard that holds their account. Otherwise they may be on any node.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use logstore::id::{ConversationId, NodeId, UserId};
use prost::Message;

use super::cluster::request_from_node;
use crate::backend::local::LocalCore;
use crate::wire::operation::Operation;

/// Timeout per node when a client's request is passed on to other nodes.
const PEER_TIMEOUT: Duration = Duration::from_millis(500);

/// All other nodes of the cluster.
pub(super) fn all_peers(core: &LocalCore) -> Vec<NodeId> {
    let nodes = core.sequencer().nodes().into_iter().map(|other| other.node);
    nodes.filter(|node| *node != core.about().node()).collect()
}

/// The other nodes that may have subscribers of `conversation`.
pub(super) fn peers_of(core: &LocalCore, conversation: ConversationId) -> Vec<NodeId> {
    if !core.sequencer().has_placement() {
        return all_peers(core);
    }
    let nodes = core.sequencer().handle_of(conversation).nodes();
    nodes.iter().copied().filter(|node| *node != core.about().node()).collect()
}

/// The other nodes on which devices of `user` may be registered.
pub(super) fn peers_of_user(core: &LocalCore, user: UserId) -> Vec<NodeId> {
    peers_of(core, ConversationId::system(user))
}

/// Lists, for each other node, the items that concern it. `peers` is asked only if shards are placed; otherwise every item
/// concerns every node.
pub(super) fn split_by_peer<T: Clone>(
    core: &LocalCore,
    items: &[T],
    peers: impl Fn(&T) -> Vec<NodeId>,
) -> Vec<(NodeId, Vec<T>)> {
    if items.is_empty() {
        return Vec::new();
    }
    if !core.sequencer().has_placement() {
        return all_peers(core).into_iter().map(|node| (node, items.to_vec())).collect();
    }
    let mut by_peer = BTreeMap::<NodeId, Vec<T>>::new();
    for item in items {
        peers(item).into_iter().for_each(|node| by_peer.entry(node).or_default().push(item.clone()));
    }
    by_peer.into_iter().collect()
}

/// Sends each node its request, concurrently. A response of `None` means that the node did not respond in time.
pub(super) async fn ask_each<Q: Message, A: Message + Default>(
    core: &LocalCore,
    operation: Operation,
    requests: Vec<(NodeId, Q)>,
) -> Vec<(NodeId, Option<A>)> {
    let mut asked = Vec::with_capacity(requests.len());
    for (node, request) in requests {
        asked.push(async move {
            let answer =
                tokio::time::timeout(PEER_TIMEOUT, request_from_node::<A>(core, node, operation, &request)).await;
            (node, answer.ok().and_then(Result::ok))
        });
    }
    join_all(asked).await
}

/// Like [`ask_each`], with the same request for all `nodes`.
pub(super) async fn ask_all<Q: Message + Clone, A: Message + Default>(
    core: &LocalCore,
    nodes: Vec<NodeId>,
    operation: Operation,
    request: Q,
) -> Vec<(NodeId, Option<A>)> {
    let requests: Vec<(NodeId, Q)> = nodes.into_iter().map(|node| (node, request.clone())).collect();
    ask_each(core, operation, requests).await
}
