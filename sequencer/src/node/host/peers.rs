//! Node-level cluster operations: the list of peers, and requests to them.

use std::sync::Arc;

use bytes::Bytes;
use logstore::id::NodeId;

use crate::node::Sequencer;
use crate::rpc::{Answers, ClusterIdentity, ClusterNode, LinkChannel, LinkHandler, RequestHandler, RpcClient};

/// The connections to peers, and the handler for their requests.
pub(in crate::node) struct PeerConnections {
    pub(in crate::node) us: Arc<ClusterIdentity>,
    pub(in crate::node) tonic: Arc<RpcClient>,
    pub(in crate::node) questions: RequestHandler,
}

impl Sequencer {
    /// All nodes of the cluster, including this one. Empty on a standalone node.
    pub fn nodes(&self) -> Vec<ClusterNode> {
        self.running_peer_connections().map_or_else(Vec::new, |nodes| nodes.us.nodes())
    }

    /// Whether the peer has responded to this node in the last few seconds.
    pub fn hears(&self, node: NodeId) -> bool {
        self.clock.has_responded_recently(node)
    }

    /// The reason that [`Sequencer::ask_node`] returns if the node answers its peers, but has not opened its shards yet.
    pub const NODE_IS_STARTING: &str = crate::rpc::NODE_IS_STARTING;

    /// Sends a request to another node. The sequencer does not interpret it, but passes it to the layers above on that
    /// node. On failure, returns a human-readable reason.
    pub async fn ask_node(&self, node: NodeId, question: Bytes) -> std::result::Result<Bytes, String> {
        let nodes = self.running_peer_connections().ok_or("this node is not part of a cluster")?;
        nodes.tonic.send_request(node, question).await.map_err(|status| status.message().to_string())
    }

    /// Installs the handler for the requests that other nodes send with `ask_node`.
    pub fn answer_nodes(&self, answers: Box<Answers>) {
        if let Some(nodes) = self.running_peer_connections() {
            nodes.questions.set_handler(answers);
        }
    }

    /// Installs the handler for the gateway links that other nodes open on the cluster port.
    pub fn serve_links(&self, handler: Box<LinkHandler>) {
        if let Some(nodes) = self.running_peer_connections() {
            nodes.questions.set_link_handler(handler);
        }
    }

    /// Prepares a connection for a gateway link to another node's cluster port. `None` if there is no such peer.
    pub fn link_channel(&self, node: NodeId) -> Option<LinkChannel> {
        self.running_peer_connections()?.tonic.link_channel(node)
    }

    fn running_peer_connections(&self) -> Option<Arc<PeerConnections>> {
        self.running.lock().nodes.clone()
    }
}
