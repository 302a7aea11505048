//! The cluster's node list, and the identity that a node presents with every call.
//!
//! Invariants: a call is accepted only if it comes from a node of this cluster, is addressed to this node, and uses a
//! format level that both nodes support (`node_level.rs`). With TLS, the caller must hold the certificate of the node
//! that it claims to be. A refusal gives its reason. An unknown caller whose peer list is newer than this node's is
//! told to retry. Any other unknown caller is refused permanently.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use logstore::id::{HistoryId, NodeId};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Status};

use super::node_level::{FormatLevelHeaders, NodeLevel};
use super::peer_list::{PeerDirectory, PeerList};
use super::tls::{PeerTls, is_certificate_of};
use super::tunnel::Tunnels;
use crate::Level;
use crate::cluster::join::ClusterNode;

const CLUSTER_HEADER: &str = "skein-cluster";
const SOURCE_NODE_HEADER: &str = "skein-from";
/// Names the member that a call is for. A request to join has no such header.
pub const TARGET_NODE_HEADER: &str = "skein-to";
const NODE_KEY_HEADER: &str = "skein-node-key";
/// The header with the version of the caller's peer list. Absent for version 0.
const PEER_LIST_VERSION_HEADER: &str = "skein-peers-version";
/// The header with which a node announces that it has a new address.
const NEW_ADDRESS_HEADER: &str = "skein-address";
/// The header with the generation (a number that rises each time a node joins) of the replica that a Raft call is
/// addressed to. Absent for generation 0.
const TARGET_GENERATION_HEADER: &str = "skein-generation";
/// The phrase in the error with which peers refuse a removed node. Callers match on it, so it must not change.
const REMOVED_PHRASE: &str = "was removed from this cluster";

/// The configuration that a node needs to open its shards in a cluster.
#[derive(Clone, Debug)]
pub struct Peering {
    /// The cluster's id. It equals the history id (the id of the data's timeline) that the cluster had when it was
    /// created.
    pub cluster: HistoryId,
    /// This node.
    pub node: NodeId,
    /// The nodes that the cluster had when this node joined it, including this node.
    pub nodes: Vec<ClusterNode>,
    /// The TLS settings between nodes. With `None`, nodes use plaintext and their claimed identities are trusted.
    pub tls: Option<PeerTls>,
}

/// This node's identity and its list of the cluster's nodes.
#[derive(Debug)]
pub(crate) struct ClusterIdentity {
    peering: Peering,
    peers: PeerDirectory,
    /// This node's address, if it differs from the one that the cluster has recorded.
    new_address: Option<String>,
    /// Whether this node has stopped serving its peers.
    has_stopped: AtomicBool,
    /// A random value generated at each process start. It distinguishes this process from another that runs on a copy
    /// of the same data directory.
    life: u128,
    level: NodeLevel,
    tunnels: Tunnels,
}

/// The node that made an accepted call.
pub(super) fn caller_of(metadata: &MetadataMap) -> NodeId {
    decimal_header(metadata, SOURCE_NODE_HEADER).map(NodeId).unwrap_or_default()
}

impl ClusterIdentity {
    pub(crate) fn new(peering: Peering) -> ClusterIdentity {
        ClusterIdentity::with_level(peering, NodeLevel::in_memory())
    }

    pub(crate) fn with_level(peering: Peering, level: NodeLevel) -> ClusterIdentity {
        let peers = PeerDirectory::in_memory(peering.nodes.clone());
        ClusterIdentity::for_member(peering, level, peers, None)
    }

    /// Creates the identity of a cluster member whose current peers are listed in `peers`. `new_address` is announced
    /// to the peers with every call.
    pub(crate) fn for_member(
        peering: Peering,
        level: NodeLevel,
        peers: PeerDirectory,
        new_address: Option<String>,
    ) -> ClusterIdentity {
        let has_stopped = AtomicBool::new(false);
        ClusterIdentity {
            peering,
            peers,
            new_address,
            has_stopped,
            life: rand::random(),
            level,
            tunnels: Tunnels::default(),
        }
    }

    /// The peer directory, which lists the cluster's current nodes.
    pub(crate) fn peers(&self) -> &PeerDirectory {
        &self.peers
    }

    /// This node's address, if it differs from the one that the cluster had recorded when this node started.
    pub(crate) fn new_address(&self) -> Option<&str> {
        self.new_address.as_deref()
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.has_stopped.load(Ordering::Acquire)
    }

    pub(super) fn mark_stopped(&self) {
        self.has_stopped.store(true, Ordering::Release);
    }

    pub(super) fn tunnels(&self) -> &Tunnels {
        &self.tunnels
    }

    pub(super) fn level(&self) -> &NodeLevel {
        &self.level
    }

    /// The random per-process value that this node returns in response to `Hello`.
    pub(super) fn process_nonce(&self) -> Bytes {
        Bytes::copy_from_slice(&self.life.to_le_bytes())
    }

    pub(crate) fn peering(&self) -> &Peering {
        &self.peering
    }

    pub(super) fn tls(&self) -> Option<&PeerTls> {
        self.peering.tls.as_ref()
    }

    pub(crate) fn node(&self) -> NodeId {
        self.peering.node
    }

    /// This node's entry in the node list of its local cluster file.
    pub(crate) fn own(&self) -> Option<&ClusterNode> {
        self.peering.nodes.iter().find(|one| one.node == self.node())
    }

    /// The cluster's current nodes, this one included, each with the address at which this node reaches it.
    pub(crate) fn nodes(&self) -> Vec<ClusterNode> {
        let list = self.peers.current();
        let reachable = |one: &ClusterNode| {
            let announced =
                if one.node == self.node() { self.new_address.clone() } else { self.peers.announced_address(one) };
            ClusterNode { address: announced.unwrap_or_else(|| self.recorded_address(&list, one)), ..one.clone() }
        };
        list.nodes.iter().map(reachable).collect()
    }

    /// The cluster's current nodes, except this one.
    pub(crate) fn other_nodes(&self) -> impl Iterator<Item = ClusterNode> {
        self.nodes().into_iter().filter(|other| other.node != self.node())
    }

    /// The address that the cluster has recorded for this node.
    pub(super) fn own_recorded_address(&self) -> Option<String> {
        let list = self.peers.current();
        list.node(self.node()).map(|own| self.recorded_address(&list, own))
    }

    /// Whether this node has moved to the last known address of `peer`, which must therefore be somewhere else.
    pub(super) fn has_displaced(&self, peer: &ClusterNode) -> bool {
        self.peers.current().moved.contains(&self.node()) && self.own_recorded_address().as_ref() == Some(&peer.address)
    }

    /// Returns the address at which this node reaches the peer `listed`. The address in this node's cluster file takes
    /// precedence over the one in the peer list, because different nodes may reach the same peer by different routes.
    /// If the peer has since moved to a new address, the address in the peer list is used instead.
    fn recorded_address(&self, list: &PeerList, listed: &ClusterNode) -> String {
        let configured = self.peering.nodes.iter().find(|one| (one.node, one.key) == (listed.node, listed.key));
        configured.filter(|_| !list.moved.contains(&listed.node)).unwrap_or(listed).address.clone()
    }

    /// Adds this node's identity headers to an outgoing call. Returns the format level (version of the stored formats)
    /// that the headers announce.
    pub(super) fn add_identity_headers(&self, to: NodeId, metadata: &mut MetadataMap) -> Level {
        let level = self.level.get();
        let key = self.own().map_or(0, |own| own.key);
        FormatLevelHeaders::write(level, metadata);
        metadata.insert(SOURCE_NODE_HEADER, MetadataValue::from(self.node().0));
        metadata.insert(TARGET_NODE_HEADER, MetadataValue::from(to.0));
        for (name, value) in [(CLUSTER_HEADER, self.peering.cluster.0), (NODE_KEY_HEADER, key)] {
            let hexadecimal = format!("{value:032x}").parse();
            metadata.insert(name, hexadecimal.expect("a hexadecimal number is ASCII, so it is a valid header value"));
        }
        let version = self.peers.current().version;
        if version != 0 {
            metadata.insert(PEER_LIST_VERSION_HEADER, MetadataValue::from(version));
        }
        if let Some(Ok(address)) = self.new_address().map(str::parse) {
            metadata.insert(NEW_ADDRESS_HEADER, address);
        }
        level
    }

    /// Checks that a call comes from a node of this cluster. If the caller uses a newer data format version (level),
    /// raises this node's level to match. Returns the request headers that state the caller's level.
    pub(super) fn admit<T>(
        &self,
        request: &Request<T>,
    ) -> impl Future<Output = Result<FormatLevelHeaders, Status>> + use<T> {
        let own = self.level.clone();
        let caller = self
            .authenticate_caller(request)
            .inspect(|from| self.record_announced_address(*from, request.metadata()))
            .and_then(|_| FormatLevelHeaders::read_and_validate(own.get(), request.metadata()));
        async move {
            let caller = caller?;
            let raised = own.raise(caller.level).await;
            raised.map_err(|error| {
                Status::unavailable(format!("cannot store the raised format level {}: {error}", caller.level))
            })?;
            Ok(caller)
        }
    }

    /// Completes when the caller of an accepted request is no longer a member: it was removed, or its data directory
    /// was replaced.
    pub(super) fn wait_until_caller_not_member(&self, metadata: &MetadataMap) -> impl Future<Output = ()> + use<> {
        self.wait_until_key_differs(caller_of(metadata), hexadecimal_header(metadata, NODE_KEY_HEADER).ok())
    }

    /// Like [`Self::wait_until_caller_not_member`], for a node that this one calls. `None` if it is no member now.
    pub(super) fn wait_until_not_member(&self, node: NodeId) -> Option<impl Future<Output = ()> + use<>> {
        Some(self.wait_until_key_differs(node, Some(self.peers.current().node(node)?.key)))
    }

    fn wait_until_key_differs(&self, node: NodeId, key: Option<u128>) -> impl Future<Output = ()> + use<> {
        let mut lists = self.peers.subscribe();
        async move { drop(lists.wait_for(|list| list.node(node).map(|one| one.key) != key).await) }
    }

    fn record_announced_address(&self, from: NodeId, metadata: &MetadataMap) {
        let address = metadata.get(NEW_ADDRESS_HEADER).and_then(|value| value.to_str().ok());
        if let Some(peer) = self.peers.current().node(from).filter(|_| from != self.node()) {
            self.peers.record_announced_address(peer, address);
        }
    }

    /// Returns the calling node's id. Fails unless the caller is a node of this cluster and, if TLS is enabled, its
    /// certificate was issued to that node.
    fn authenticate_caller<T>(&self, request: &Request<T>) -> Result<NodeId, Status> {
        let from = self.check_identity_headers(request.metadata())?;
        self.check_certificate(request, from)
    }

    /// Whether a caller that this node does not know yet proves that it is a cluster member by presenting the peer list
    /// `list`. That list must contain this node's key, which only members know. This lets a node learn of its new peers
    /// even if all the nodes that it knows have left.
    pub(super) fn peer_list_proves_membership<T>(&self, request: &Request<T>, list: &PeerList) -> bool {
        let metadata = request.metadata();
        let Ok(from) = self.check_cluster_and_target(metadata) else { return false };
        let key_in_list = |node| list.node(node).map(|one| one.key);
        self.check_certificate(request, from).is_ok()
            && self.own().is_some_and(|own| key_in_list(own.node) == Some(own.key))
            && hexadecimal_header(metadata, NODE_KEY_HEADER).is_ok_and(|key| key_in_list(from) == Some(key))
    }

    /// Returns `from` if TLS is disabled or the caller's certificate was issued to that node.
    fn check_certificate<T>(&self, request: &Request<T>, from: NodeId) -> Result<NodeId, Status> {
        let certificates = request.peer_certs();
        let own = certificates.as_ref().and_then(|chain| chain.first());
        match own {
            _ if self.tls().is_none() => Ok(from),
            Some(own) if is_certificate_of(own, from) => Ok(from),
            _ => Err(Status::permission_denied(format!(
                "the caller was refused because its certificate is not valid for {}",
                PeerTls::name_of(from)
            ))),
        }
    }

    /// Checks the identity that the caller claims in the metadata.
    fn check_identity_headers(&self, metadata: &MetadataMap) -> Result<NodeId, Status> {
        let from = self.check_cluster_and_target(metadata)?;
        self.check_membership(from, metadata).map(|()| from)
    }

    /// Checks that a call is meant for this node of this cluster. Returns the node that the caller claims to be.
    fn check_cluster_and_target(&self, metadata: &MetadataMap) -> Result<NodeId, Status> {
        FormatLevelHeaders::read_and_validate(self.level.get(), metadata)?;
        let (cluster, ours) = (hexadecimal_header(metadata, CLUSTER_HEADER)?, self.peering.cluster.0);
        if cluster != ours {
            let what = format!("this is a node of cluster {ours:032x}, not of {cluster:032x}");
            return Err(Status::failed_precondition(what));
        }
        let (from, to) = (
            NodeId(decimal_header(metadata, SOURCE_NODE_HEADER)?),
            NodeId(decimal_header(metadata, TARGET_NODE_HEADER)?),
        );
        if to != self.node() {
            return Err(Status::failed_precondition(format!("this is node {}, not node {to}", self.node())));
        }
        Ok(from)
    }

    /// Checks that the calling node is in the peer list, and that its key matches the listed key.
    fn check_membership(&self, from: NodeId, metadata: &MetadataMap) -> Result<(), Status> {
        let list = self.peers.current();
        let refusal = match list.node(from) {
            Some(listed) if listed.key == hexadecimal_header(metadata, NODE_KEY_HEADER)? => return Ok(()),
            _ if list.removed.contains(&from) => REMOVED_PHRASE,
            _ if decimal_header(metadata, PEER_LIST_VERSION_HEADER).is_ok_and(|version| version > list.version) => {
                let what = format!("node {} has not yet learned that node {from} has joined", self.node());
                return Err(Status::unavailable(what));
            }
            Some(_) => "is registered in this cluster with a different data directory",
            None => "is not a member of this cluster",
        };
        Err(Status::permission_denied(format!("node {from} {refusal}")))
    }
}

/// Whether a peer refused a call because the caller was removed from the cluster.
pub(super) fn is_node_removed_refusal(status: &Status) -> bool {
    status.code() == tonic::Code::PermissionDenied && status.message().contains(REMOVED_PHRASE)
}

/// Adds a header with the generation number of the replica that a Raft call is addressed to.
pub(super) fn write_target_generation(generation: u32, metadata: &mut MetadataMap) {
    if generation != 0 {
        metadata.insert(TARGET_GENERATION_HEADER, MetadataValue::from(generation));
    }
}

/// The generation of the replica that a Raft call is meant for. A generation distinguishes replicas with the same node
/// id. `None` if the header is not a number.
pub(super) fn read_target_generation(headers: &tonic::codegen::http::HeaderMap) -> Option<u32> {
    headers.get(TARGET_GENERATION_HEADER).map_or(Some(0), |value| value.to_str().ok()?.parse().ok())
}

fn decimal_header(metadata: &MetadataMap, name: &'static str) -> Result<u64, Status> {
    let text = metadata.get(name).and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok()).ok_or_else(|| missing_header_error(name))
}

fn hexadecimal_header(metadata: &MetadataMap, name: &'static str) -> Result<u128, Status> {
    let text = metadata.get(name).and_then(|value| value.to_str().ok());
    text.and_then(|text| u128::from_str_radix(text, 16).ok()).ok_or_else(|| missing_header_error(name))
}

fn missing_header_error(name: &'static str) -> Status {
    Status::invalid_argument(format!("the node identity header {name} is missing or not a number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity_of(node: u64) -> ClusterIdentity {
        let nodes = (1..4).map(|n| ClusterNode { node: NodeId(n), address: format!("n{n}:1"), key: u128::from(n) });
        ClusterIdentity::new(Peering { cluster: HistoryId(7), node: NodeId(node), nodes: nodes.collect(), tls: None })
    }

    fn identity_headers(us: &ClusterIdentity, to: u64) -> MetadataMap {
        let mut metadata = MetadataMap::new();
        us.add_identity_headers(NodeId(to), &mut metadata);
        metadata
    }

    #[test]
    fn a_cluster_node_is_accepted() {
        assert_eq!(identity_of(2).check_identity_headers(&identity_headers(&identity_of(1), 2)).unwrap(), NodeId(1));
    }

    #[test]
    fn an_unknown_caller_is_refused_with_a_reason() {
        let other = ClusterIdentity::new(Peering { cluster: HistoryId(8), ..identity_of(1).peering });
        let mut twin = identity_of(1);
        twin.peering.nodes[0].key = 99;
        let mut stranger = identity_of(1);
        stranger.peering.node = NodeId(9);
        let mut newer = identity_headers(&identity_of(1), 2);
        FormatLevelHeaders::write(Level(99), &mut newer);
        let mut silent = identity_headers(&identity_of(1), 2);
        silent.remove(NODE_KEY_HEADER);
        let cases = [
            (identity_headers(&other, 2), "not of 00000000000000000000000000000008"),
            (identity_headers(&identity_of(1), 3), "this is node 2, not node 3"),
            (identity_headers(&twin, 2), "a different data directory"),
            (identity_headers(&stranger, 2), "node 9 is not a member of"),
            (newer, "version 99 of the protocol"),
            (silent, "skein-node-key is missing"),
            (MetadataMap::new(), "skein-version is missing"),
        ];
        for (metadata, expected) in cases {
            let refused = identity_of(2).check_identity_headers(&metadata).unwrap_err();
            assert!(refused.message().contains(expected), "{refused:?}");
        }
    }
}
