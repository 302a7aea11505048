//! The RPC server: handles other nodes' requests to this node's replicas.
//!
//! Invariants: apart from join requests and newer peer lists, nothing is accepted from a caller that is not a node of this cluster. A
//! message that does not decode ends its stream or gets an error, and has no effect.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, future, stream};
use logstore::id::ShardId;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::{Grpc, NamedService, StreamingService, UnaryService};
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use super::admission::handle_admission;
use super::batching::stream_ready_batches;
use super::coalescing::CoalescingSocket;
use super::identity::{caller_of, read_target_generation};
use super::link::{LINK_PATH_PREFIX, handle_link_call};
use super::node_level::FormatLevelHeaders;
use super::proposals::{PROPOSAL_RESPONSES_MAX, serve_proposals};
use super::raw::{RawCodec, decode_stream};
use super::replication::serve_sessions;
use super::tunnel::TUNNEL_HEADER;
use super::{
    ACK_QUERY_PATH, ADMISSION_PATH, APPEND_PATH, CLOCK_QUERY_PATH, CONNECTION_WINDOW_BYTES, ClusterIdentity,
    ELECTION_PATH, ERASURE_PROGRESS_PATH, HEARTBEATS_PATH, HELLO_PATH, JOIN_PATH, KEEP_ALIVE_INTERVAL,
    KEEP_ALIVE_TIMEOUT, MAINTENANCE_PATH, MESSAGE_BYTES_MAX, NodeIdAllocator, OPAQUE_REQUEST_PATH, PAUSE_EFFECTS_PATH,
    PROPOSALS_PATH, REPLICA_QUERY_PATH, REPLICATION_PATH, REQUESTED_TRANSFER_PATH, RequestHandler, SEGMENTS_PATH,
    SHARD_QUERIES_PATH, STATUS_PATH, STREAM_WINDOW_BYTES,
};
use crate::raft::group::Group;
use crate::raft::transport::TransferCause;
use crate::raft::witness::ReplicaReport;
use crate::rpc::Replicas;
use crate::rpc::codec::acknowledged::{decode_ack_query, encode_ack_report, encode_replica_report};
use crate::rpc::codec::catch_up::{decode_catch_up_request, encode_catch_up_response};
use crate::rpc::codec::clean_shards::encode_shard_erasure_progress;
use crate::rpc::codec::hold::decode_effect_pause_request;
use crate::rpc::codec::join::decode_join_request;
use crate::rpc::codec::peers::{decode_peer_list, encode_node_status};
use crate::rpc::codec::proposals::encode_proposal_answers;
use crate::rpc::codec::raft::{
    Append, ElectionRequest, Heartbeat, HeartbeatResponse, decode_append, decode_heartbeats, encode_append_result,
    encode_heartbeat_responses, encode_time, encode_transfer_response, encode_vote_response,
};
use crate::{Clock, Malformed};

/// Maximum number of concurrent RPC streams from one node. An older release needs one stream per shard.
const STREAMS_MAX: u32 = 4096;
/// Maximum heartbeats from one stream that are handled concurrently. It exceeds the number of shards on a node.
const CONCURRENT_HEARTBEATS_MAX: usize = 4096;
/// How long the RPC server waits for connections to close when it stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum heartbeat responses per message.
const HEARTBEAT_RESPONSES_MAX: usize = 1024;

type MessageStream = BoxStream<'static, Result<Bytes, Status>>;

/// The running server. It serves peers until it is stopped or dropped.
pub(crate) struct RpcServer {
    us: Arc<ClusterIdentity>,
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl RpcServer {
    /// Starts the RPC server, which accepts connections from other nodes on `listener`.
    pub(crate) fn start(
        listener: TcpListener,
        us: Arc<ClusterIdentity>,
        replicas: Replicas,
        questions: RequestHandler,
        places: NodeIdAllocator,
        clock: Arc<dyn Clock>,
    ) -> RpcServer {
        let (stop, stopping) = watch::channel(false);
        us.tunnels().serve(Some(replicas.clone()));
        let called = PeerService {
            us: us.clone(),
            replicas,
            questions,
            places,
            clock,
            stopping: stopping.clone(),
            target_generation: None,
        };
        let task = tokio::spawn(async move {
            if let Err(error) = serve(listener, called, stopping).await {
                tracing::error!(%error, "the listener for other nodes has stopped");
            }
        });
        RpcServer { us, stop, task }
    }

    /// Ends every stream and closes every connection, so that peers have to reconnect.
    pub(crate) async fn stop(mut self) {
        self.stop.send_replace(true);
        if tokio::time::timeout(STOP_TIMEOUT, &mut self.task).await.is_err() {
            // Stop the listener task, so that the port is free when this function returns.
            self.task.abort();
            let _ = (&mut self.task).await;
        }
    }
}

impl Drop for RpcServer {
    fn drop(&mut self) {
        self.us.mark_stopped();
        self.us.tunnels().serve(None);
        self.stop.send_replace(true);
        self.task.abort();
    }
}

async fn serve(
    listener: TcpListener,
    called: PeerService,
    stopping: watch::Receiver<bool>,
) -> Result<(), tonic::transport::Error> {
    let incoming = stream::unfold(listener, async |listener| Some((accept(&listener).await, listener)));
    let server = Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT));
    match called.us.tls().cloned() {
        Some(tls) => server.serve_with_incoming_shutdown(called, tls.accept(incoming), wait_for_stop(stopping)).await,
        None => server.serve_with_incoming_shutdown(called, incoming, wait_for_stop(stopping)).await,
    }
}

/// Waits for the stop signal.
async fn wait_for_stop(mut stopping: watch::Receiver<bool>) {
    let _ = stopping.wait_for(|stop| *stop).await;
}

async fn accept(listener: &TcpListener) -> std::io::Result<CoalescingSocket> {
    CoalescingSocket::over(listener.accept().await?.0)
}

/// The node-to-node gRPC service.
#[derive(Clone)]
struct PeerService {
    us: Arc<ClusterIdentity>,
    replicas: Replicas,
    questions: RequestHandler,
    places: NodeIdAllocator,
    /// This node's system clock, not adjusted towards the median of all nodes' clocks.
    clock: Arc<dyn Clock>,
    stopping: watch::Receiver<bool>,
    /// The generation number of the replica that the current call is addressed to. Each call is handled by its own
    /// clone of this struct.
    target_generation: Option<u32>,
}

impl NamedService for PeerService {
    const NAME: &'static str = "skein.Peer";
}

impl Service<http::Request<Body>> for PeerService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let called = PeerService { target_generation: read_target_generation(request.headers()), ..self.clone() };
        let mut grpc = Grpc::new(RawCodec)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        async move {
            Ok(match request.uri().path() {
                REPLICATION_PATH => {
                    grpc.streaming(StreamHandler(called, PeerService::handle_replication), request).await
                }
                APPEND_PATH => grpc.streaming(StreamHandler(called, PeerService::handle_appends), request).await,
                HEARTBEATS_PATH => grpc.streaming(StreamHandler(called, PeerService::handle_heartbeats), request).await,
                PROPOSALS_PATH => grpc.streaming(StreamHandler(called, PeerService::handle_proposals), request).await,
                ACK_QUERY_PATH => grpc.unary(UnaryHandler(called, PeerService::handle_ack_query), request).await,
                ERASURE_PROGRESS_PATH => {
                    grpc.unary(UnaryHandler(called, PeerService::handle_clean_shards_query), request).await
                }
                SEGMENTS_PATH => grpc.unary(UnaryHandler(called, PeerService::handle_catch_up), request).await,
                MAINTENANCE_PATH => grpc.unary(UnaryHandler(called, PeerService::handle_maintenance), request).await,
                SHARD_QUERIES_PATH => {
                    grpc.unary(UnaryHandler(called, PeerService::handle_shard_queries), request).await
                }
                ELECTION_PATH => grpc.unary(UnaryHandler(called, PeerService::handle_election), request).await,
                REQUESTED_TRANSFER_PATH => {
                    grpc.unary(UnaryHandler(called, PeerService::handle_requested_transfer), request).await
                }
                CLOCK_QUERY_PATH => grpc.unary(UnaryHandler(called, PeerService::handle_clock_query), request).await,
                OPAQUE_REQUEST_PATH => grpc.unary(UnaryHandler(called, PeerService::handle_request), request).await,
                PAUSE_EFFECTS_PATH => {
                    grpc.unary(UnaryHandler(called, PeerService::handle_pause_effects), request).await
                }
                JOIN_PATH => grpc.unary(JoinHandler(called), request).await,
                ADMISSION_PATH => grpc.unary(AdmissionHandler(called), request).await,
                STATUS_PATH => grpc.unary(StatusHandler(called), request).await,
                REPLICA_QUERY_PATH => {
                    grpc.unary(UnaryHandler(called, PeerService::handle_replica_query), request).await
                }
                HELLO_PATH => grpc.unary(UnaryHandler(called, PeerService::handle_hello), request).await,
                path if path.starts_with(LINK_PATH_PREFIX) => {
                    let stopped = wait_for_stop(called.stopping.clone()).boxed();
                    handle_link_call(&called.us, &called.questions, request, stopped).await
                }
                _ => Status::unimplemented("unknown node-to-node method").into_http(),
            })
        }
        .boxed()
    }
}

/// Adapts a streaming handler to tonic, and authenticates the caller.
struct StreamHandler<F>(PeerService, F);

impl<F, T> StreamingService<Bytes> for StreamHandler<F>
where
    F: Fn(PeerService, Request<Streaming<Bytes>>) -> T + Copy + Send + 'static,
    T: Future<Output = Result<MessageStream, Status>> + Send + 'static,
{
    type Response = Bytes;
    type ResponseStream = MessageStream;
    type Future = BoxFuture<'static, Result<Response<MessageStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<Bytes>>) -> Self::Future {
        let (called, take, admitted) = (self.0.clone(), self.1, self.0.us.admit(&request));
        let caller_leaves = self.0.us.wait_until_caller_not_member(request.metadata());
        async move {
            let caller = admitted
                .await
                .inspect_err(|refused| tracing::warn!(%refused, "rejected a stream from another node"))?;
            let (level, stopping) = (called.us.level().clone(), called.stopping.clone());
            let answers = level.forward_until_level_exceeds(caller.known, take(called, request).await?);
            Ok(Response::new(answers.take_until(wait_for_stop(stopping)).take_until(caller_leaves).boxed()))
        }
        .boxed()
    }
}

/// Handles join requests, whose callers are not cluster members yet.
struct JoinHandler(PeerService);

impl UnaryService<Bytes> for JoinHandler {
    type Response = Bytes;
    type Future = BoxFuture<'static, Result<Response<Bytes>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let (places, own) = (self.0.places.clone(), self.0.us.level().get());
        async move {
            let caller = FormatLevelHeaders::read_and_validate(own, request.metadata())?;
            let who = decode_join_request(request.get_ref()).map_err(|wrong| malformed_status(&wrong))?;
            let (register, placement) = places.handle_join(&request, who, caller.known).await?;
            let mut answer = Response::new(register.encode(placement.as_ref()));
            FormatLevelHeaders::write(register.level.max(own), answer.metadata_mut());
            Ok(answer)
        }
        .boxed()
    }
}

/// Handles requests to join the running cluster, whose callers are not members yet.
struct AdmissionHandler(PeerService);

impl UnaryService<Bytes> for AdmissionHandler {
    type Response = Bytes;
    type Future = BoxFuture<'static, Result<Response<Bytes>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let (us, handlers) = (self.0.us.clone(), self.0.questions.clone());
        async move { handle_admission(&us, &handlers, request).await.map(Response::new) }.boxed()
    }
}

/// Handles status exchanges. The caller may be a new node that introduces itself with a newer peer list.
struct StatusHandler(PeerService);

impl UnaryService<Bytes> for StatusHandler {
    type Response = Bytes;
    type Future = BoxFuture<'static, Result<Response<Bytes>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let called = self.0.clone();
        async move {
            let list = decode_peer_list(request.get_ref()).ok();
            if let Some(list) = list.filter(|list| called.us.peer_list_proves_membership(&request, list)) {
                called.us.peers().adopt(list).await;
            }
            let answered = UnaryHandler(called, PeerService::handle_status).call(request);
            answered.await
        }
        .boxed()
    }
}

/// Adapts a unary handler to tonic, and authenticates the caller.
struct UnaryHandler<F>(PeerService, F);

impl<F, T> UnaryService<Bytes> for UnaryHandler<F>
where
    F: Fn(PeerService, Bytes) -> T + Copy + Send + 'static,
    T: Future<Output = Result<Bytes, Status>> + Send + 'static,
{
    type Response = Bytes;
    type Future = BoxFuture<'static, Result<Response<Bytes>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let (called, answer, admitted) = (self.0.clone(), self.1, self.0.us.admit(&request));
        async move {
            admitted.await.inspect_err(|refused| tracing::warn!(%refused, "rejected a request from another node"))?;
            answer(called, request.into_inner()).await.map(Response::new)
        }
        .boxed()
    }
}

impl PeerService {
    /// The Raft group that the current call is meant for.
    fn group(&self, shard: ShardId) -> Result<Group, Status> {
        let group = self
            .target_generation
            .and_then(|generation| self.replicas.raft_group_if_generation_matches(shard, generation));
        group.ok_or_else(|| Status::unavailable(missing_replica_reason(shard)))
    }

    /// Handles the stream of Raft appends for all shards.
    async fn handle_replication(self, messages: Request<Streaming<Bytes>>) -> Result<MessageStream, Status> {
        let (headers, own) = (messages.metadata(), self.us.level());
        let level = FormatLevelHeaders::read_and_validate(own.get(), headers)?.level;
        let tunnel =
            headers.contains_key(TUNNEL_HEADER).then(|| self.us.tunnels().accept(caller_of(headers), level, own));
        let responses = serve_sessions(until_broken(messages), tunnel, move |shard, generation, requests| {
            let group = self.replicas.raft_group_if_generation_matches(shard, generation);
            Ok(group.ok_or_else(|| missing_replica_reason(shard))?.receive_appends(requests))
        });
        Ok(responses.map(Ok).boxed())
    }

    /// Handles a stream of Raft appends for one shard, from an older release. The first message identifies the shard.
    async fn handle_appends(self, messages: Request<Streaming<Bytes>>) -> Result<MessageStream, Status> {
        let mut messages = messages.into_inner();
        // Return the stream at once, because the caller sends only after it knows that the stream is open.
        let opened = async move {
            let Some(first) = messages.next().await else { return stream::empty().boxed() };
            match self.open_append_stream(first, messages) {
                Ok(answers) => answers,
                Err(refused) => stream::iter([Err(refused)]).boxed(),
            }
        };
        Ok(opened.flatten_stream().boxed())
    }

    fn open_append_stream(
        &self,
        first: Result<Bytes, Status>,
        messages: Streaming<Bytes>,
    ) -> Result<MessageStream, Status> {
        let (shard, first) = decode_append(first?).map_err(|wrong| malformed_status(&wrong))?;
        let group = self.group(shard)?;
        let rest = messages.scan((), move |(), message| future::ready(decode_next_append(shard, message)));
        let answers = group.receive_appends(stream::iter([first]).chain(rest).boxed());
        let answers = answers.map(|answer| match answer {
            Ok(appended) => Ok(encode_append_result(&appended)),
            Err(fatal) => Err(Status::unavailable(fatal.to_string())),
        });
        Ok(answers.boxed())
    }

    /// Handles the `Hello` call that a starting node sends. The caller is another cluster member, or another process
    /// that uses this node's id.
    async fn handle_hello(self, _: Bytes) -> Result<Bytes, Status> {
        Ok(self.us.process_nonce())
    }

    /// Adopts the caller's peer list if it is newer. Responds with this node's peer list, and with whether this node
    /// currently refuses to lead shards.
    async fn handle_status(self, bytes: Bytes) -> Result<Bytes, Status> {
        self.replicas.record_status_call();
        self.us.peers().adopt(decode_peer_list(&bytes).map_err(|wrong| malformed_status(&wrong))?).await;
        Ok(encode_node_status(&self.us.peers().current(), !self.replicas.leadership_vetoes().is_empty()))
    }

    async fn handle_clock_query(self, _: Bytes) -> Result<Bytes, Status> {
        Ok(encode_time(self.clock.now()))
    }

    async fn handle_pause_effects(self, bytes: Bytes) -> Result<Bytes, Status> {
        let hold = decode_effect_pause_request(&bytes).ok_or_else(|| {
            Status::invalid_argument("cannot decode the request to pause effect delivery between shards")
        })?;
        self.replicas.effect_gate().apply(hold).await;
        Ok(Bytes::new())
    }

    async fn handle_clean_shards_query(self, _: Bytes) -> Result<Bytes, Status> {
        Ok(encode_shard_erasure_progress(&self.replicas.clean_shards()))
    }

    async fn handle_request(self, question: Bytes) -> Result<Bytes, Status> {
        self.questions.handle(question).await
    }

    async fn handle_shard_queries(self, queries: Bytes) -> Result<Bytes, Status> {
        self.replicas.shard_queries().handle(queries).await
    }

    async fn handle_maintenance(self, request: Bytes) -> Result<Bytes, Status> {
        self.replicas.maintenance_requests().handle(request).await
    }

    async fn handle_election(self, bytes: Bytes) -> Result<Bytes, Status> {
        self.answer_election_request(&bytes, TransferCause::Automatic).await
    }

    async fn handle_requested_transfer(self, bytes: Bytes) -> Result<Bytes, Status> {
        self.answer_election_request(&bytes, TransferCause::Requested).await
    }

    async fn answer_election_request(&self, bytes: &[u8], cause: TransferCause) -> Result<Bytes, Status> {
        let (shard, ask) = ElectionRequest::decode(bytes).map_err(|wrong| malformed_status(&wrong))?;
        let group = self.group(shard)?;
        match ask {
            ElectionRequest::Vote(request) => {
                group.receive_vote(request).await.map(|voted| encode_vote_response(&voted)).map_err(unavailable_status)
            }
            ElectionRequest::PreVote(request) => group
                .receive_pre_vote(request)
                .await
                .map(|voted| encode_vote_response(&voted))
                .map_err(unavailable_status),
            ElectionRequest::Transfer(request) => group
                .receive_leadership_transfer(request, cause)
                .await
                .map(|answer| encode_transfer_response(&answer))
                .map_err(unavailable_status),
        }
    }

    /// Tells a starting peer which log entries that peer had acknowledged to this node, and where this node's log ends.
    /// This query is answered even before the local shards start, because nodes that start together wait for each
    /// other's responses.
    async fn handle_replica_query(self, bytes: Bytes) -> Result<Bytes, Status> {
        Ok(encode_replica_report(&self.report_on_replica(&bytes).await?))
    }

    /// Like `handle_replica_query`, but for a peer that runs a release from before format level 5. The response holds
    /// only the acknowledged positions.
    async fn handle_ack_query(self, bytes: Bytes) -> Result<Bytes, Status> {
        Ok(encode_ack_report(self.report_on_replica(&bytes).await?.acks))
    }

    async fn report_on_replica(&self, query: &Bytes) -> Result<ReplicaReport, Status> {
        let (shard, by) = decode_ack_query(query).map_err(|wrong| malformed_status(&wrong))?;
        self.replicas.report(shard, by).await.map_err(unavailable_status)
    }

    /// Handles a leader's offer of segment files, or a chunk of such a file, for a local replica that is catching up.
    async fn handle_catch_up(self, bytes: Bytes) -> Result<Bytes, Status> {
        let (shard, sent) = decode_catch_up_request(&bytes).map_err(|wrong| malformed_status(&wrong))?;
        Ok(encode_catch_up_response(&self.group(shard)?.receive_segments(sent).await))
    }

    /// Handles a stream of heartbeats. Each response is sent as soon as it is ready, so that one slow Raft group cannot
    /// make the leader lease of another group expire.
    async fn handle_heartbeats(self, messages: Request<Streaming<Bytes>>) -> Result<MessageStream, Status> {
        let beats = decode_stream(until_broken(messages), |bytes| decode_heartbeats(bytes)).map(stream::iter).flatten();
        let answers = beats
            .map(move |beat| self.replicas.clone().answer_heartbeat(beat))
            .buffer_unordered(CONCURRENT_HEARTBEATS_MAX);
        Ok(stream_ready_batches(answers, HEARTBEAT_RESPONSES_MAX)
            .map(|answers| Ok(encode_heartbeat_responses(&answers)))
            .boxed())
    }

    /// Handles the proposals of a node that has no tunnel to this one.
    async fn handle_proposals(self, messages: Request<Streaming<Bytes>>) -> Result<MessageStream, Status> {
        let answers = serve_proposals(self.replicas, until_broken(messages));
        let answers = stream_ready_batches(answers, PROPOSAL_RESPONSES_MAX);
        Ok(answers.map(|answers| Ok(encode_proposal_answers(&answers))).boxed())
    }
}

impl Replicas {
    async fn answer_heartbeat(self, Heartbeat { number, shard, generation, append }: Heartbeat) -> HeartbeatResponse {
        let appended = match self.raft_group_if_generation_matches(shard, generation) {
            Some(group) => group.receive_heartbeat(append).await,
            None => None,
        };
        HeartbeatResponse { number, appended }
    }
}

fn until_broken(messages: Request<Streaming<Bytes>>) -> impl Stream<Item = Bytes> + Send {
    messages.into_inner().scan((), |(), message| future::ready(message.ok()))
}

/// Decodes the next Raft append of a stream. Returns `None` if the stream must end.
fn decode_next_append(shard: ShardId, message: Result<Bytes, Status>) -> Option<Append> {
    match decode_append(message.ok()?) {
        Ok((of, append)) if of == shard => Some(append),
        other => {
            tracing::warn!(%shard, wrong = ?other.err(), "rejected an invalid Raft append request from another node");
            None
        }
    }
}

fn missing_replica_reason(shard: ShardId) -> String {
    format!("the addressed replica of shard {shard} is not on this node, or is not open yet")
}

fn malformed_status(wrong: &Malformed) -> Status {
    Status::invalid_argument(format!("malformed message at byte {}: expected {}", wrong.offset, wrong.what))
}

fn unavailable_status(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}
