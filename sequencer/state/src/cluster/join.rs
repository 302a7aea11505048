//! How a node identifies itself to a cluster, and asks to join it.

use logstore::id::NodeId;

/// A cluster node's id, address and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterNode {
    /// The node id.
    pub node: NodeId,
    /// The address at which peers connect to the node, as `host:port`.
    pub address: String,
    /// A random key generated with the node's data directory, so that two directories are never mistaken for the same
    /// node, even if they have the same node id.
    pub key: u128,
}

/// A node's request to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    /// The random key that identifies the joining node's data directory.
    pub key: u128,
    /// The address at which peers will connect to the node, as `host:port`.
    pub address: String,
    /// A fingerprint of the keys that sign tokens. All nodes of a cluster must have the same keys.
    pub common: String,
}

/// A request to join the cluster, as seen by the node that receives it.
#[derive(Clone, Debug)]
pub struct JoinCall {
    pub request: JoinRequest,
    /// The node that the caller's certificate was issued to. `None` without TLS.
    pub certified: Option<NodeId>,
    /// If the caller is a cluster node that has lost its replicas and is rejoining, the old key by which the cluster
    /// identifies it.
    pub former_key: Option<u128>,
}

/// The reason why a join request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinError {
    /// The node is down, did not respond, or cannot admit a node yet. A retry may succeed.
    Unreachable(String),
    /// The contacted node refused the join request. The string gives its reason.
    Refused(String),
}
