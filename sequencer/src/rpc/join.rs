//! Cluster bootstrap: the first node assigns node ids to joining nodes until all ids are assigned.
//!
//! ```text
//! first node          joining node                     durable by then
//!    |  <--- applicant ---  |                             the applicant's key, on the joining node
//!    |  ---- register --->  |                             its node id, on the first node
//!    |        ...           |  keeps polling
//!    |  ---- register --->  |  complete: each node stores the list and starts as a cluster member
//! ```
//!
//! Invariants: a node id assignment is stored before any other node learns of it. After all nodes have joined, every
//! node still serves the node list to members, because a member may have been down when the last node joined.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use logstore::id::NodeId;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};

use super::client::is_permanent_peer_refusal;
use super::node_level::FormatLevelHeaders;
use super::raw::RawCodec;
use super::tls::is_certificate_of;
use super::{
    CONNECT_TIMEOUT, ClusterIdentity, JOIN_PATH, JoinRequest, PeerTls, Peering, Register, RequestHandler, RpcServer,
    diagnosis,
};
use crate::rpc::Replicas;
use crate::{Level, Result, SystemClock, runtime};

/// Maximum size of a join response, which only lists nodes and addresses.
const JOIN_RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Stores a changed node list durably.
type StoreNodeList = dyn Fn(&Register) -> std::io::Result<()> + Send + Sync;

/// Assigns node ids to joining nodes. Cheap to clone.
#[derive(Clone)]
pub(crate) struct NodeIdAllocator(Arc<AllocatorState>);

struct AllocatorState {
    register: Mutex<Register>,
    common: String,
    keep: Box<StoreNodeList>,
    changed: Notify,
}

impl NodeIdAllocator {
    fn from_node_list(register: Register, common: String, keep: Box<StoreNodeList>) -> NodeIdAllocator {
        NodeIdAllocator(Arc::new(AllocatorState {
            register: Mutex::new(register),
            common,
            keep,
            changed: Notify::new(),
        }))
    }

    /// Creates a node id allocator for a running cluster, in which all node ids are already assigned.
    pub(crate) fn for_complete_cluster(peering: &Peering, shards: u16) -> NodeIdAllocator {
        let (cluster, nodes) = (peering.cluster, peering.nodes.clone());
        let register = Register { cluster, shards, wanted: nodes.len() as u16, nodes, level: Level::FIRST };
        NodeIdAllocator::from_node_list(register, String::new(), Box::new(|_| Ok(())))
    }

    /// Handles a request to join the cluster. `known` is the highest data format version (level) that the joining
    /// node's build supports.
    pub(super) async fn handle_join<T>(
        &self,
        request: &Request<T>,
        who: JoinRequest,
        known: Level,
    ) -> std::result::Result<Register, Status> {
        let (certificates, places) = (request.peer_certs(), self.clone());
        let may_be = move |node: NodeId| match certificates.as_ref().and_then(|chain| chain.first()) {
            Some(own) => is_certificate_of(own, node),
            None => true,
        };
        let entered = runtime::blocking(move || places.register_node(&who, known, may_be)).await;
        entered.map_err(|_| Status::unavailable("the node is stopping"))?
    }

    fn register_node(
        &self,
        who: &JoinRequest,
        known: Level,
        may_be: impl Fn(NodeId) -> bool,
    ) -> std::result::Result<Register, Status> {
        let mut register = self.0.register.lock();
        let mut next = register.clone();
        if !next.is_complete() && who.common != self.0.common {
            let what =
                "the joining node's token keys differ from the first node's: copy the keys/ directory from that node";
            return Err(Status::failed_precondition(what));
        }
        let is_lowered = next.cap_format_level(known).map_err(Status::failed_precondition)?;
        if next.assign_id(who, may_be).map_err(Status::failed_precondition)? || is_lowered {
            (self.0.keep)(&next)
                .map_err(|error| Status::unavailable(format!("cannot store the node list: {error}")))?;
            *register = next.clone();
            self.0.changed.notify_one();
        }
        Ok(next)
    }

    async fn wait_until_all_nodes_joined(&self) -> Register {
        loop {
            let register = self.0.register.lock().clone();
            if register.is_complete() {
                return register;
            }
            tracing::info!(there = register.nodes.len(), wanted = register.wanted, "waiting for nodes to join");
            self.0.changed.notified().await;
        }
    }
}

/// Assigns node ids to joining nodes until the new cluster is complete. `node` is this node's id. Each change to the
/// node list is passed to `keep`, which stores it, before any other node learns of the change.
pub async fn assign_node_ids(
    listener: TcpListener,
    register: Register,
    node: NodeId,
    common: String,
    tls: Option<PeerTls>,
    keep: impl Fn(&Register) -> std::io::Result<()> + Send + Sync + 'static,
) -> Result<Register> {
    tls.as_ref().map_or(Ok(()), |tls| tls.check_own(node))?;
    let us = ClusterIdentity::new(Peering { cluster: register.cluster, node, nodes: register.nodes.clone(), tls });
    let places = NodeIdAllocator::from_node_list(register, common, Box::new(keep));
    let (questions, clock) = (RequestHandler::default(), Arc::new(SystemClock));
    let answering = RpcServer::start(listener, Arc::new(us), Replicas::default(), questions, places.clone(), clock);
    let complete = places.wait_until_all_nodes_joined().await;
    answering.stop().await;
    Ok(complete)
}

/// The reason why a join request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinError {
    /// The node is down, did not respond, or cannot admit a node yet. A retry may succeed.
    Unreachable(String),
    /// The contacted node refused the join request. The string gives its reason.
    Refused(String),
}

/// Asks the node at `address` to admit this node to its cluster. If this node has already joined, fetches the node list
/// again.
pub async fn request_node_id(
    address: &str,
    who: &JoinRequest,
    tls: Option<&PeerTls>,
) -> std::result::Result<Register, JoinError> {
    let answer = call_as_non_member(address, tls, JOIN_PATH, who.encode(), CONNECT_TIMEOUT * 3).await?;
    let answer = answer.ok_or_else(|| JoinError::Refused(format!("{address} is not the cluster port of a node")))?;
    let undecodable = || JoinError::Refused("cannot decode the response to the join request".to_string());
    let level = FormatLevelHeaders::read_response_level(answer.metadata()).map_err(|_| undecodable())?;
    Ok(Register { level, ..Register::decode(answer.get_ref()).map_err(|_| undecodable())? })
}

/// Calls the node at `address` before this node is a member of its cluster. Returns `None` if that node does not
/// implement the call.
pub(super) async fn call_as_non_member(
    address: &str,
    tls: Option<&PeerTls>,
    path: &'static str,
    message: Bytes,
    timeout: Duration,
) -> std::result::Result<Option<Response<Bytes>>, JoinError> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host.trim_matches(['[', ']']));
    let name = ServerName::try_from(host.to_string())
        .map_err(|_| JoinError::Refused(format!("{host:?} is not a valid host name or IP address")))?;
    let channel = connect(address, host, tls).map_err(|error| JoinError::Refused(error.to_string()))?;
    let answered = tokio::time::timeout(timeout, send(channel, path, message)).await;
    match answered.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer to the join request"))) {
        Ok(answer) => Ok(Some(answer)),
        Err(status) if status.code() == Code::Unimplemented => Ok(None),
        Err(status) if is_permanent_peer_refusal(&status) => Err(JoinError::Refused(status.message().to_string())),
        Err(status) => match diagnosis::diagnose_refusal(address, name, tls).await {
            Some(why) => Err(JoinError::Refused(why)),
            None => Err(JoinError::Unreachable(status.message().to_string())),
        },
    }
}

fn connect(address: &str, host: &str, tls: Option<&PeerTls>) -> std::result::Result<Channel, tonic::transport::Error> {
    let endpoint = match tls {
        Some(tls) => Endpoint::from_shared(format!("https://{address}"))?.tls_config(tls.calling_name(host))?,
        None => Endpoint::from_shared(format!("http://{address}"))?,
    };
    Ok(endpoint.connect_timeout(CONNECT_TIMEOUT).connect_lazy())
}

async fn send(channel: Channel, path: &'static str, message: Bytes) -> std::result::Result<Response<Bytes>, Status> {
    let mut grpc = Grpc::new(channel).max_decoding_message_size(JOIN_RESPONSE_BYTES_MAX);
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut request = Request::new(message);
    FormatLevelHeaders::write(Level::FIRST, request.metadata_mut());
    grpc.unary(request, PathAndQuery::from_static(path), RawCodec).await
}
