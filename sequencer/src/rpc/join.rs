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
use tonic::metadata::MetadataValue;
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
use crate::cluster::FoundingPlacement;
use crate::cluster::join::JoinError;
use crate::rpc::Replicas;
use crate::rpc::codec::join::encode_join_request;
use crate::{Level, Result, SystemClock, runtime};

/// Maximum size of a join response, which only lists nodes, addresses and zones.
const JOIN_RESPONSE_BYTES_MAX: usize = 256 << 10;
/// The header with the zone of a joining node. Absent if it has none.
const ZONE_HEADER: &str = "skein-zone-bin";

/// The nodes of a new cluster, and their zones if it has a replica count.
type Founders = (Register, Option<FoundingPlacement>);
/// Stores a changed node list durably.
type StoreNodeList = dyn Fn(&Register, Option<&FoundingPlacement>) -> std::io::Result<()> + Send + Sync;

/// Decides whether a join request is answered with the node list.
type CheckRequest = dyn Fn(&Register, &JoinRequest) -> std::result::Result<(), JoinError> + Send + Sync;

/// What the first node of a new cluster demands of the other founders.
#[doc(hidden)]
pub enum FounderPolicy {
    /// Their keys have this fingerprint.
    SameKeys(String),
    /// Every request passes this check. The founders start only after the [`FoundingServer`] has stopped, and take the
    /// node list from the running cluster. Until then, a new data directory may replace the one at the same address.
    HeldBack(Box<CheckRequest>),
}

/// The server with which the first node of a new cluster admits the other founders.
#[doc(hidden)]
pub struct FoundingServer {
    places: NodeIdAllocator,
    answering: RpcServer,
}

/// Assigns node ids to joining nodes. Cheap to clone.
#[derive(Clone)]
pub(crate) struct NodeIdAllocator(Arc<AllocatorState>);

struct AllocatorState {
    founders: Mutex<Founders>,
    policy: FounderPolicy,
    keep: Box<StoreNodeList>,
    changed: Notify,
}

impl NodeIdAllocator {
    fn from_node_list(register: Register, policy: FounderPolicy, keep: Box<StoreNodeList>) -> NodeIdAllocator {
        NodeIdAllocator(Arc::new(AllocatorState {
            founders: Mutex::new((register, None)),
            policy,
            keep,
            changed: Notify::new(),
        }))
    }

    /// Creates a node id allocator for a running cluster, in which all node ids are already assigned.
    pub(crate) fn for_complete_cluster(peering: &Peering, shards: u16) -> NodeIdAllocator {
        let (cluster, nodes) = (peering.cluster, peering.nodes.clone());
        let register = Register { cluster, shards, wanted: nodes.len() as u16, nodes, level: Level::FIRST };
        NodeIdAllocator::from_node_list(register, FounderPolicy::SameKeys(String::new()), Box::new(|_, _| Ok(())))
    }

    /// Sets the placement with which the cluster is, or was, founded.
    pub(crate) fn with_placement(self, placement: Option<FoundingPlacement>) -> NodeIdAllocator {
        self.0.founders.lock().1 = placement;
        self
    }

    /// Handles a request to join the cluster. `known` is the highest data format version (level) that the joining
    /// node's build supports.
    pub(super) async fn handle_join<T>(
        &self,
        request: &Request<T>,
        who: JoinRequest,
        known: Level,
    ) -> std::result::Result<Founders, Status> {
        let zone = zone_of_caller(request).ok_or_else(|| Status::invalid_argument("cannot decode the node's zone"))?;
        let (certificates, places) = (request.peer_certs(), self.clone());
        let may_be = move |node: NodeId| match certificates.as_ref().and_then(|chain| chain.first()) {
            Some(own) => is_certificate_of(own, node),
            None => true,
        };
        let entered = runtime::blocking(move || places.register_node(&who, &zone, known, may_be)).await;
        entered.map_err(|cause| Status::unavailable(cause.to_string()))?
    }

    fn register_node(
        &self,
        who: &JoinRequest,
        zone: &str,
        known: Level,
        may_be: impl Fn(NodeId) -> bool,
    ) -> std::result::Result<Founders, Status> {
        let mut founders = self.0.founders.lock();
        let (mut next, mut placement) = founders.clone();
        match &self.0.policy {
            FounderPolicy::SameKeys(_) if !next.is_complete() && is_restoring(who) => {
                return Err(Status::failed_precondition("the first node was not started with --restore"));
            }
            FounderPolicy::SameKeys(common) if !next.is_complete() && who.common != *common => {
                let what = "the joining node's token keys differ from the first node's: copy the keys/ directory from that node";
                return Err(Status::failed_precondition(what));
            }
            FounderPolicy::SameKeys(_) => {}
            FounderPolicy::HeldBack(check) => {
                check(&next, who).map_err(status_of)?;
                next.replace_directory(who, &may_be);
            }
        }
        if placement.is_some() && known < Level::SIXTH {
            let what = "a cluster with a replica count needs format level 6: install a newer skein on this node";
            return Err(Status::failed_precondition(what));
        }
        next.cap_format_level(known).map_err(Status::failed_precondition)?;
        next.assign_id(who, may_be).map_err(Status::failed_precondition)?;
        if let Some(placement) = placement.as_mut().filter(|_| !founders.0.is_complete()) {
            *placement = next.place_founder(placement, who.key, zone).map_err(Status::failed_precondition)?;
        }
        let next = (next, placement);
        if next != *founders {
            (self.0.keep)(&next.0, next.1.as_ref())
                .map_err(|error| Status::unavailable(format!("cannot store the node list: {error}")))?;
            *founders = next.clone();
            self.0.changed.notify_one();
        }
        Ok(next)
    }
}

impl FoundingServer {
    /// Starts the server. The arguments are those of [`admit_founders`].
    pub fn start(
        listener: TcpListener,
        (register, placement): Founders,
        node: NodeId,
        policy: FounderPolicy,
        tls: Option<PeerTls>,
        keep: Box<StoreNodeList>,
    ) -> Result<FoundingServer> {
        tls.as_ref().map_or(Ok(()), |tls| tls.check_own(node))?;
        let us = ClusterIdentity::new(Peering { cluster: register.cluster, node, nodes: register.nodes.clone(), tls });
        let places = NodeIdAllocator::from_node_list(register, policy, keep).with_placement(placement);
        let (questions, clock) = (RequestHandler::default(), Arc::new(SystemClock));
        let answering = RpcServer::start(listener, Arc::new(us), Replicas::default(), questions, places.clone(), clock);
        Ok(FoundingServer { places, answering })
    }

    /// Returns the founders, once all have joined.
    pub async fn founders(&self) -> Founders {
        loop {
            let (register, placement) = self.places.0.founders.lock().clone();
            if register.is_complete() {
                return (register, placement);
            }
            tracing::info!(there = register.nodes.len(), wanted = register.wanted, "waiting for nodes to join");
            self.places.0.changed.notified().await;
        }
    }

    /// Stops the server, and frees its port.
    pub async fn stop(self) {
        self.answering.stop().await;
    }
}

/// Whether a node restores a backup, which it then names after the fingerprint of its keys.
pub(crate) fn is_restoring(who: &JoinRequest) -> bool {
    who.common.contains('\n')
}

pub(super) fn status_of(error: JoinError) -> Status {
    match error {
        JoinError::Refused(why) => Status::failed_precondition(why),
        JoinError::Unreachable(why) => Status::unavailable(why),
    }
}

/// The zone that a joining node has sent, which may be empty. `None` if it is not text.
fn zone_of_caller<T>(request: &Request<T>) -> Option<String> {
    match request.metadata().get_bin(ZONE_HEADER) {
        Some(zone) => String::from_utf8(zone.to_bytes().ok()?.to_vec()).ok(),
        None => Some(String::new()),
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
    let keep = move |register: &Register, _: Option<&FoundingPlacement>| keep(register);
    Ok(admit_founders(listener, register, None, node, common, tls, keep).await?.0)
}

/// Like [`assign_node_ids`], for a cluster that may have a replica count. `placement` then has the zones of the nodes
/// that have joined so far. A node is refused if the cluster could not have enough zones with it.
pub async fn admit_founders(
    listener: TcpListener,
    register: Register,
    placement: Option<FoundingPlacement>,
    node: NodeId,
    common: String,
    tls: Option<PeerTls>,
    keep: impl Fn(&Register, Option<&FoundingPlacement>) -> std::io::Result<()> + Send + Sync + 'static,
) -> Result<(Register, Option<FoundingPlacement>)> {
    let policy = FounderPolicy::SameKeys(common);
    let server = FoundingServer::start(listener, (register, placement), node, policy, tls, Box::new(keep))?;
    let complete = server.founders().await;
    server.stop().await;
    Ok(complete)
}

/// Asks the node at `address` to admit this node to its cluster. If this node has already joined, fetches the node list
/// again.
pub async fn request_node_id(
    address: &str,
    who: &JoinRequest,
    tls: Option<&PeerTls>,
) -> std::result::Result<Register, JoinError> {
    match join_as_founder(address, who, "", tls).await? {
        (register, None) => Ok(register),
        (_, Some(_)) => {
            Err(JoinError::Refused("the cluster has a replica count: join with `request_join`".to_string()))
        }
    }
}

/// Like [`request_node_id`], for a node in `zone`. Also returns the cluster's placement, if it has a replica count.
pub(super) async fn join_as_founder(
    address: &str,
    who: &JoinRequest,
    zone: &str,
    tls: Option<&PeerTls>,
) -> std::result::Result<Founders, JoinError> {
    let mut request = Request::new(encode_join_request(who));
    if !zone.is_empty() {
        request.metadata_mut().insert_bin(ZONE_HEADER, MetadataValue::from_bytes(zone.as_bytes()));
    }
    let answer = call_as_non_member(address, tls, JOIN_PATH, request, CONNECT_TIMEOUT * 3).await?;
    let answer = answer.ok_or_else(|| JoinError::Refused(format!("{address} is not the cluster port of a node")))?;
    let undecodable = || JoinError::Refused("cannot decode the response to the join request".to_string());
    let level = FormatLevelHeaders::read_response_level(answer.metadata()).map_err(|_| undecodable())?;
    let (register, placement) = Register::decode(answer.get_ref()).map_err(|_| undecodable())?;
    Ok((Register { level, ..register }, placement))
}

/// Calls the node at `address` before this node is a member of its cluster. Returns `None` if that node does not
/// implement the call.
pub(super) async fn call_as_non_member(
    address: &str,
    tls: Option<&PeerTls>,
    path: &'static str,
    request: Request<Bytes>,
    timeout: Duration,
) -> std::result::Result<Option<Response<Bytes>>, JoinError> {
    let host = host_of(address);
    let name = ServerName::try_from(host.to_string())
        .map_err(|_| JoinError::Refused(format!("{host:?} is not a valid host name or IP address")))?;
    let channel = endpoint(address, host, tls).map_err(|error| JoinError::Refused(error.to_string()))?.connect_lazy();
    let answered = tokio::time::timeout(timeout, send(channel, path, request)).await;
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

pub(super) fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host.trim_matches(['[', ']']))
}

/// With TLS, the certificate at `address` must be valid for `host`.
pub(super) fn endpoint(
    address: &str,
    host: &str,
    tls: Option<&PeerTls>,
) -> std::result::Result<Endpoint, tonic::transport::Error> {
    let endpoint = match tls {
        Some(tls) => Endpoint::from_shared(format!("https://{address}"))?.tls_config(tls.calling_name(host))?,
        None => Endpoint::from_shared(format!("http://{address}"))?,
    };
    Ok(endpoint.connect_timeout(CONNECT_TIMEOUT))
}

async fn send(
    channel: Channel,
    path: &'static str,
    mut request: Request<Bytes>,
) -> std::result::Result<Response<Bytes>, Status> {
    let mut grpc = Grpc::new(channel).max_decoding_message_size(JOIN_RESPONSE_BYTES_MAX);
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    FormatLevelHeaders::write(Level::FIRST, request.metadata_mut());
    grpc.unary(request, PathAndQuery::from_static(path), RawCodec).await
}
