//! The RPC client: one node's connections to its peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use futures::{FutureExt, Stream, StreamExt, stream};
use logstore::id::{NodeId, ReplicaId, TimeMs};
use parking_lot::Mutex;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};

use super::appends::InFlightWindow;
use super::connections::Connections;
use super::dialer::{Dialer, TlsDialer};
use super::identity::write_target_generation;
use super::proposals::ProposalLink;
use super::raw::RawCodec;
use super::tls::server_name;
use super::tunnel::TunnelEnd;
use super::{
    ACK_QUERY_PATH, APPEND_PATH, CLOCK_QUERY_PATH, CONNECT_TIMEOUT, CONNECTION_WINDOW_BYTES, ClusterIdentity,
    ELECTION_PATH, ERASURE_PROGRESS_PATH, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT, MESSAGE_BYTES_MAX,
    MOVE_BYTES_PER_SECOND, OPAQUE_REQUEST_PATH, PAUSE_EFFECTS_PATH, REPLICA_QUERY_PATH, REQUESTED_TRANSFER_PATH,
    SHARD_QUERIES_PATH, STREAM_WINDOW_BYTES, diagnosis,
};
use crate::effect_gate::Hold;
use crate::raft::catch_up::{CatchUpRequest, CatchUpResponse};
use crate::raft::transport::{
    AppendRequestStream, AppendResponseStream, ErasedUptoByShard, PendingReason, Replica, RpcFuture, TransferCause,
    Transport, unreachable,
};
use crate::raft::types::{
    StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse, TypeConfig, VoteRequest, VoteResponse,
};
use crate::raft::witness::ReplicaReport;
use crate::rpc::codec::acknowledged::{decode_ack_report, decode_replica_report, encode_ack_query};
use crate::rpc::codec::clean_shards::decode_shard_erasure_progress;
use crate::rpc::codec::hold::encode_hold;
use crate::rpc::codec::raft::{
    Append, ElectionRequest, decode_append_result, decode_time, decode_transfer_response, decode_vote_response,
    encode_append,
};
use crate::{Error, Malformed};

/// Fallback timeout for a call to a peer. It is longer than any timeout that callers set themselves.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for queries to a peer's replicas, which may read many files. Keep-alive pings detect a dead peer sooner.
const SHARD_QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Makes calls to the cluster's other nodes.
pub(crate) struct RpcClient {
    pub(super) us: Arc<ClusterIdentity>,
    pub(super) ways: Connections,
    /// For each peer, whether its last status report said that it should not lead shards.
    pub(super) avoiding_leadership: Mutex<BTreeMap<NodeId, bool>>,
    /// The rate limit for sending segments to one peer, in bytes per second.
    segment_rate: Arc<AtomicU64>,
}

/// A connection that is opened lazily and reconnects as needed.
#[derive(Clone)]
pub(super) struct LazyChannel {
    us: Arc<ClusterIdentity>,
    to: NodeId,
    address: String,
    channel: Channel,
    /// The generation of the replica that calls on this handle are addressed to. A node's generation rises each time it
    /// joins the cluster.
    generation: u32,
}

impl RpcClient {
    /// Creates an RPC client for calls to other nodes, but does not connect yet. `us` is this node's identity.
    pub(crate) fn new(us: &Arc<ClusterIdentity>) -> crate::Result<RpcClient> {
        let segment_rate = Arc::new(AtomicU64::new(MOVE_BYTES_PER_SECOND));
        let ways = Connections::new(us, &segment_rate)?;
        Ok(RpcClient { us: us.clone(), ways, avoiding_leadership: Mutex::default(), segment_rate })
    }

    /// Limits the rate at which this node sends segments to each peer that is catching up.
    pub(crate) fn set_move_bytes_per_second(&self, rate: u64) {
        self.segment_rate.store(rate, Ordering::Relaxed);
    }

    /// Sends the node `to` a request from a higher layer. The RPC layer does not interpret the request's bytes.
    pub(crate) async fn send_request(&self, to: NodeId, question: Bytes) -> Result<Bytes, Status> {
        let way =
            self.ways.get(&to).ok_or_else(|| Status::not_found(format!("node {to} is not a peer of this node")))?;
        way.bulk.call(OPAQUE_REQUEST_PATH, question).await
    }

    /// Makes one RPC for a Raft election or a leadership transfer, and decodes its response.
    fn call_election_rpc<T: Send + 'static>(
        &self,
        to: Replica,
        path: &'static str,
        ask: &ElectionRequest,
        decode: fn(&[u8]) -> Result<T, Malformed>,
    ) -> RpcFuture<T> {
        let Some(way) = self.ways.get(&to.node) else { return unknown_node_error(to) };
        let (line, ask) = (way.urgent.to_replica(to), ask.encode(to.shard));
        async move {
            let answer = match line.call(path, ask.clone()).await {
                // An older release has one method for all of these requests.
                Err(status) if status.code() == Code::Unimplemented => line.call(ELECTION_PATH, ask).await,
                answer => answer,
            };
            let answer = answer.map_err(|status| rpc_error_from_status(to, &status))?;
            decode(&answer).map_err(|malformed| unreachable(to, &format!("{malformed:?}")))
        }
        .boxed()
    }
}

impl Transport for RpcClient {
    fn append(&self, to: Replica, requests: AppendRequestStream) -> RpcFuture<AppendResponseStream> {
        let Some(way) = self.ways.get(&to.node) else { return unknown_node_error(to) };
        async move {
            let responses = match way.replication.stream().await {
                Ok(stream) => stream.open_session(to, requests),
                Err(status) if status.code() == Code::Unimplemented => {
                    append_on_own_stream(&way.bulk, to, requests).await
                }
                Err(status) => Err(status),
            };
            responses.map_err(|status| rpc_error_from_status(to, &status))
        }
        .boxed()
    }

    fn heartbeat(&self, to: Replica, beat: Append) -> RpcFuture<StreamAppendResult<TypeConfig>> {
        let Some(way) = self.ways.get(&to.node) else { return unknown_node_error(to) };
        way.beats.heartbeat(to, beat)
    }

    fn vote(&self, to: Replica, request: VoteRequest<TypeConfig>) -> RpcFuture<VoteResponse<TypeConfig>> {
        self.call_election_rpc(to, ELECTION_PATH, &ElectionRequest::Vote(request), decode_vote_response)
    }

    fn pre_vote(&self, to: Replica, request: VoteRequest<TypeConfig>) -> RpcFuture<VoteResponse<TypeConfig>> {
        self.call_election_rpc(to, ELECTION_PATH, &ElectionRequest::PreVote(request), decode_vote_response)
    }

    fn transfer_leader(
        &self,
        to: Replica,
        request: TransferLeaderRequest<TypeConfig>,
        cause: TransferCause,
    ) -> RpcFuture<TransferLeaderResponse<TypeConfig>> {
        let path = if cause == TransferCause::Requested { REQUESTED_TRANSFER_PATH } else { ELECTION_PATH };
        self.call_election_rpc(to, path, &ElectionRequest::Transfer(request), decode_transfer_response)
    }

    fn propose(&self, to: Replica, proposal: Bytes) -> RpcFuture<Bytes> {
        match self.ways.get(&to.node) {
            Some(way) => way.proposals.propose(to, proposal),
            None => unknown_node_error(to),
        }
    }

    fn query_shards(&self, to: NodeId, queries: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let way = self.ways.get(&to).ok_or("it is not a peer of this node");
        async move {
            let answers = way?.queries.call_within(SHARD_QUERY_TIMEOUT, SHARD_QUERIES_PATH, queries).await;
            answers.map_err(|status| status.message().to_owned())
        }
        .boxed()
    }

    fn query_replica(&self, to: Replica, by: ReplicaId) -> RpcFuture<ReplicaReport> {
        let Some(way) = self.ways.get(&to.node) else { return unknown_node_error(to) };
        let (line, query) = (way.urgent.clone(), encode_ack_query(to.shard, by));
        async move {
            let report = match line.call(REPLICA_QUERY_PATH, query.clone()).await {
                // The peer runs an older release that lacks this call, so use the older query. In such a cluster no
                // node has joined or rejoined, so every replica has generation 0.
                Err(status) if status.code() == Code::Unimplemented => {
                    let founder = |acks| ReplicaReport { acks, generation: Some(0), ..ReplicaReport::default() };
                    line.call(ACK_QUERY_PATH, query).await.map(|answer| decode_ack_report(&answer).map(founder))
                }
                answer => answer.map(|answer| decode_replica_report(&answer)),
            };
            let report = report.map_err(|status| rpc_error_from_status(to, &status))?;
            report.map_err(|malformed| unreachable(to, &format!("{malformed:?}")))
        }
        .boxed()
    }

    fn other_nodes(&self) -> Vec<NodeId> {
        let list = self.us.peers().current();
        list.nodes.iter().map(|one| one.node).filter(|node| *node != self.us.node()).collect()
    }

    fn avoids_leadership(&self, node: NodeId) -> bool {
        self.avoiding_leadership.lock().get(&node) == Some(&true)
    }

    fn maintenance_request(&self, to: NodeId, request: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let way = self.ways.get(&to).ok_or_else(|| format!("node {to} is not a peer of this node"));
        async move { way?.segments.maintenance_request(request).await }.boxed()
    }

    fn clean_shards(&self, of: NodeId) -> BoxFuture<'static, Result<ErasedUptoByShard, PendingReason>> {
        let line = self.ways.get(&of).map(|way| way.bulk.clone());
        async move {
            match line.ok_or(PendingReason::Unreachable)?.call(ERASURE_PROGRESS_PATH, Bytes::new()).await {
                Ok(answer) => decode_shard_erasure_progress(&answer).map_err(|_| PendingReason::Unreachable),
                Err(status) if status.code() == Code::Unimplemented => Err(PendingReason::OldRelease),
                Err(_) => Err(PendingReason::Unreachable),
            }
        }
        .boxed()
    }

    fn catch_up(&self, to: Replica, sent: CatchUpRequest) -> RpcFuture<CatchUpResponse> {
        match self.ways.get(&to.node) {
            Some(way) => way.segments.catch_up(to, sent),
            None => unknown_node_error(to),
        }
    }

    fn pause_or_resume_effects(&self, at: NodeId, hold: Hold) -> BoxFuture<'static, ()> {
        let line = self.ways.get(&at).map(|way| way.urgent.clone());
        async move {
            if let Some(line) = line
                && let Err(status) = line.call(PAUSE_EFFECTS_PATH, encode_hold(hold)).await
            {
                tracing::debug!(node = at.0, %status, "cannot ask a node to pause its cross-shard messages for a consistent snapshot");
            }
        }
        .boxed()
    }

    fn read_clock(&self, of: NodeId) -> BoxFuture<'static, Option<TimeMs>> {
        let line = self.ways.get(&of).map(|way| way.urgent.clone());
        async move { decode_time(&line?.call(CLOCK_QUERY_PATH, Bytes::new()).await.ok()?).ok() }.boxed()
    }
}

/// Sends appends to a peer with an older release, which needs a stream for each shard and answers every request.
async fn append_on_own_stream(
    line: &LazyChannel,
    to: Replica,
    requests: AppendRequestStream,
) -> Result<AppendResponseStream, Status> {
    let window = InFlightWindow::new();
    let requests = window.admit_all(requests).map(move |append| encode_append(to.shard, &append));
    let responses = line.to_replica(to).stream(APPEND_PATH, requests).await?;
    let decode = |bytes: Bytes| decode_append_result(&bytes).map_err(|wrong| Status::internal(format!("{wrong:?}")));
    Ok(window.track_responses(to, responses.map(move |response| response.and_then(decode))))
}

/// Whether the status means that the peer will never accept this node.
pub(super) fn is_permanent_peer_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::FailedPrecondition | Code::PermissionDenied | Code::InvalidArgument)
}

fn unknown_node_error<T: Send + 'static>(to: Replica) -> RpcFuture<T> {
    ready(Err(unreachable(to, "this cluster has no such node"))).boxed()
}

pub(super) fn rpc_error_from_status(to: Replica, status: &Status) -> crate::raft::transport::RpcError {
    unreachable(to, &format!("{}: {}", status.code(), status.message()))
}

impl LazyChannel {
    pub(super) fn for_peer(us: &Arc<ClusterIdentity>, to: NodeId, address: &str) -> crate::Result<LazyChannel> {
        let refused = |error: tonic::transport::Error| Error::NodeAddress {
            node: to,
            address: address.to_string(),
            what: error.to_string(),
        };
        // The scheme is "http" even when TLS is used, because the dialer sets up TLS itself.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(refused)?
            .connect_timeout(CONNECT_TIMEOUT)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        let dialer = Dialer(address.to_string());
        let channel = match us.tls().cloned() {
            Some(tls) => endpoint.connect_with_connector_lazy(TlsDialer { dialer, tls, name: server_name(to) }),
            None => endpoint.connect_with_connector_lazy(dialer),
        };
        Ok(LazyChannel { us: us.clone(), to, address: address.to_string(), channel, generation: 0 })
    }

    /// Returns a handle that uses the same connection, but whose calls are accepted only by the replica `to`.
    pub(super) fn to_replica(&self, to: Replica) -> LazyChannel {
        LazyChannel { generation: to.generation, ..self.clone() }
    }

    /// Diagnoses why the peer cannot be connected to. Returns a reason only if the cause is permanent.
    pub(super) async fn diagnose_refusal(&self) -> Option<String> {
        diagnosis::diagnose_refusal(&self.address, server_name(self.to), self.us.tls()).await
    }

    pub(super) fn into_channel(self) -> Channel {
        self.channel
    }

    pub(super) fn node(&self) -> NodeId {
        self.to
    }

    pub(super) fn offer_tunnel(&self) -> Option<TunnelEnd> {
        self.us.tunnels().offer(self.us.wait_until_not_member(self.to)?)
    }

    pub(super) fn take_tunnel(&self) -> Option<ProposalLink> {
        self.us.tunnels().take(self.to)
    }

    fn request_with_identity<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.us.add_identity_headers(self.to, request.metadata_mut());
        write_target_generation(self.generation, request.metadata_mut());
        request
    }

    async fn ready(&self) -> Result<Grpc<Channel>, Status> {
        let mut grpc = Grpc::new(self.channel.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(grpc)
    }

    /// Makes a unary call.
    pub(super) async fn call(&self, path: &'static str, message: Bytes) -> Result<Bytes, Status> {
        self.call_within(CALL_TIMEOUT, path, message).await
    }

    async fn call_within(&self, limit: Duration, path: &'static str, message: Bytes) -> Result<Bytes, Status> {
        let answered = async {
            let mut grpc = self.ready().await?;
            let answer =
                grpc.unary(self.request_with_identity(message), PathAndQuery::from_static(path), RawCodec).await?;
            Ok(answer.into_inner())
        };
        let answered = tokio::time::timeout(limit, answered).await;
        answered.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer from the peer before the call timed out")))
    }

    /// Opens a bidirectional stream. An open stream has no deadline, because it may be idle: a dead peer closes the
    /// connection, and callers set their own response timeouts. The stream ends when this node's format level is
    /// raised.
    pub(super) async fn stream(
        &self,
        path: &'static str,
        messages: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Streaming<Bytes>, Status> {
        self.stream_with_headers(path, MetadataMap::new(), messages.boxed()).await
    }

    pub(super) async fn stream_with_headers(
        &self,
        path: &'static str,
        mut metadata: MetadataMap,
        messages: stream::BoxStream<'static, Bytes>,
    ) -> Result<Streaming<Bytes>, Status> {
        let opened = async {
            let mut grpc = self.ready().await?;
            let level = self.us.add_identity_headers(self.to, &mut metadata);
            write_target_generation(self.generation, &mut metadata);
            let mut messages = Request::new(self.us.level().forward_until_level_exceeds(level, messages).boxed());
            *messages.metadata_mut() = metadata;
            let answers = grpc.streaming(messages, PathAndQuery::from_static(path), RawCodec).await?;
            Ok(answers.into_inner())
        };
        let opened = tokio::time::timeout(CALL_TIMEOUT, opened).await;
        opened.unwrap_or_else(|_| Err(Status::deadline_exceeded("opening the stream timed out")))
    }
}

/// Adapts a channel receiver to a stream.
pub(super) fn receiver_stream<T: Send + 'static>(
    receiver: tokio::sync::mpsc::Receiver<T>,
) -> impl Stream<Item = T> + Send {
    stream::unfold(receiver, async |mut receiver| Some((receiver.recv().await?, receiver)))
}
