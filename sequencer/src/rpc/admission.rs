//! Handles requests to join a running cluster. Any node accepts such a request and passes it to the handler that
//! maintains the cluster map.
//!
//! Invariants: a repeated request with the same key gets the same answer. A request from one of the cluster's founding
//! nodes is always answered by the bootstrap call (`join.rs`), even if the cluster has started without that node,
//! because its replicas are voters from the beginning.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use logstore::id::{HistoryId, NodeId, ShardId};
use tonic::{Request, Status};

use super::join::{call_as_non_member, join_as_founder, status_of};
use super::node_level::FormatLevelHeaders;
use super::tls::node_of_certificate;
use super::{ADMISSION_PATH, ClusterIdentity, JoinError, JoinRequest, PeerList, PeerTls, Register, RequestHandler};
use crate::Level;
use crate::cluster::FoundingPlacement;
use crate::cluster::join::JoinCall;
use crate::rpc::codec::peers::{
    decode_admission, decode_admission_request, encode_admission, encode_admission_request,
};

/// Timeout for admitting a node to the cluster. The admission must be committed to the meta shard, which stores the
/// cluster map.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The answer to a request to join a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Joined {
    /// The node is one of a new cluster's initial nodes. It must repeat its join request until the node list is
    /// complete.
    Founding(Register),
    /// The node was added to a running cluster.
    Running(Admission),
    /// Like `Founding`, in a cluster with a replica count. The placement is final once the node list is complete.
    FoundingPlaced(Register, FoundingPlacement),
}

/// What a node needs to start as a new member of a running cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Admission {
    /// The cluster's id.
    pub cluster: HistoryId,
    /// The id of the current timeline of the cluster's data.
    pub history: HistoryId,
    /// The id assigned to the joining node.
    pub node: NodeId,
    /// The generation of all replicas that the joining node creates. It is part of their replica ids, and distinguishes
    /// them from any replicas that the node has lost.
    pub generation: u32,
    /// The number of data shards with which the cluster was founded.
    pub shards: u16,
    /// The shards that have been split since, in order.
    #[doc(hidden)]
    pub splits: Vec<ShardId>,
    /// The cluster's storage format version (level).
    pub level: Level,
    /// The cluster's nodes, including the joining one.
    pub peers: PeerList,
}

/// Decides on a request to join the cluster. If the request carries the key of one of the cluster's initial nodes, the
/// handler admits that node with generation 0.
pub(crate) type JoinHandler = dyn Fn(JoinCall) -> BoxFuture<'static, Result<Admission, JoinError>> + Send + Sync;

/// Asks the node at `address` to admit this node to its cluster. The cluster may be still forming or already running.
///
/// A member that has lost its replicas asks with a new key, and passes its previous key as `former_key`. It keeps its
/// node id, and its replicas get a new generation number to distinguish them from the lost ones.
pub async fn request_join(
    address: &str,
    who: &JoinRequest,
    former_key: Option<u128>,
    tls: Option<&PeerTls>,
) -> Result<Joined, JoinError> {
    request_join_in_zone(address, who, "", former_key, tls).await
}

/// Like [`request_join`], for a node in `zone`. A cluster that is founded with a replica count places its shards by the
/// zones of its founders.
pub async fn request_join_in_zone(
    address: &str,
    who: &JoinRequest,
    zone: &str,
    former_key: Option<u128>,
    tls: Option<&PeerTls>,
) -> Result<Joined, JoinError> {
    let request = Request::new(encode_admission_request(who, former_key));
    match call_as_non_member(address, tls, ADMISSION_PATH, request, ADMISSION_TIMEOUT).await? {
        Some(answer) => decode_admission(answer.get_ref())
            .map(Joined::Running)
            .map_err(|_| JoinError::Refused("cannot decode the response to the join request".to_string())),
        None if former_key.is_some() => Err(JoinError::Refused(
            "the cluster cannot take back a node that has lost its data: first run `skein cluster upgrade`".to_string(),
        )),
        None => Ok(match join_as_founder(address, who, zone, tls).await? {
            (register, Some(placement)) => Joined::FoundingPlaced(register, placement),
            (register, None) => Joined::Founding(register),
        }),
    }
}

/// Answers a request to join a running cluster. The gRPC status `unimplemented` tells the caller to use the join call
/// for a new cluster (the bootstrap call) instead.
pub(super) async fn handle_admission(
    us: &ClusterIdentity,
    handlers: &RequestHandler,
    request: Request<Bytes>,
) -> Result<Bytes, Status> {
    FormatLevelHeaders::read_and_validate(us.level().get(), request.metadata())?;
    let (who, former_key) = decode_admission_request(request.get_ref())
        .map_err(|_| Status::invalid_argument("cannot decode the join request"))?;
    let use_bootstrap_call = || {
        Status::unimplemented("this node is one of the cluster's initial nodes, so it must use the bootstrap join call")
    };
    let peers = us.peers().current();
    if peers.version == 0 && peers.nodes.iter().any(|founder| founder.key == who.key) {
        return Err(use_bootstrap_call());
    }
    let Some(handler) = handlers.join_handler() else {
        let is_starting = us.level().get() >= Level::FIFTH;
        return Err(if is_starting { Status::unavailable("the node is starting") } else { use_bootstrap_call() });
    };
    let certified = us.tls().map(|_| node_id_from_peer_certificate(&request)).transpose()?;
    match handler(JoinCall { request: who, certified, former_key }).await {
        Ok(admission) if admission.generation == 0 => Err(use_bootstrap_call()),
        Ok(admission) => Ok(encode_admission(&admission)),
        Err(error) => Err(status_of(error)),
    }
}

fn node_id_from_peer_certificate(request: &Request<Bytes>) -> Result<NodeId, Status> {
    let node = request.peer_certs().and_then(|chain| node_of_certificate(chain.first()?));
    node.ok_or_else(|| Status::permission_denied("the joining node's certificate has no name of the form node-N.skein"))
}
