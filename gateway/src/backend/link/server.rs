//! The core's server for standalone gateways. Accepts their streams, dispatches their requests in order, and responds.
//!
//! Invariants:
//!
//! - A send request is passed to its shards before any later request of the same connection is processed.
//! - A disconnected gateway leaves no state behind.
//! - A core that shuts down notifies its gateways first, and answers their outstanding requests.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use fanout::RequestError;
use futures::future::{self, BoxFuture};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, stream};
use hashbrown::HashMap;
use logstore::id::NodeId;
use parking_lot::Mutex;
use sequencer::PeerTls;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::metadata::MetadataMap;
use tonic::server::{Grpc, NamedService, StreamingService, UnaryService};
use tonic::{Request, Response, Status, Streaming};

use super::batches::batch_ready_messages;
use super::codec::ProstCodec;
use super::core_address::encode_cores;
use super::listings::ListingsMethod;
use super::live_queue::LiveQueue;
use super::progress::ProgressUpdates;
use super::requests::{ReadyResponse, RequestHandler};
use super::{
    HELLO_METHOD_PATH, LINK_ID_METADATA_KEY, LISTINGS_METHOD_PATH, LIVE_METHOD_PATH, MESSAGE_BYTES_MAX,
    READS_METHOD_PATH, SENDS_METHOD_PATH, proto, status_report, transport,
};
use crate::backend::Core;
use crate::backend::local::LocalCore;
use crate::wire::convert;

/// Maximum number of requests in progress per stream. On a busy node, about this many sends are waiting for journal
/// writes at any time.
const REQUESTS_IN_PROGRESS_MAX: usize = 4096;
/// Maximum number of subscriptions per gateway whose missed records are read concurrently. Each response may be several
/// MiB.
const CONCURRENT_SUBSCRIPTIONS_MAX: usize = 16;
/// Interval at which a stopping core checks whether all gateways have left.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long stopping waits for connections to close.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// A core node's server for links from gateways. It accepts their connections until it is stopped or dropped.
pub(crate) struct LinkServer {
    served: Arc<ServerState>,
    address: Option<SocketAddr>,
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

/// State shared by all the streams that this core node serves to standalone gateways.
pub(super) struct ServerState {
    pub(super) core: Arc<LocalCore>,
    node: NodeId,
    links: Mutex<HashMap<u64, Arc<LiveQueue>>>,
    is_stopping: AtomicBool,
    /// Whether an operator has drained the node (taken it out of service). Unlike stopping, this can be undone.
    is_drained: AtomicBool,
    answering: AtomicUsize,
}

impl LinkServer {
    /// Starts accepting gateways on `listener`.
    pub(crate) fn serve(listener: TcpListener, tls: Option<PeerTls>, core: Arc<LocalCore>, node: NodeId) -> LinkServer {
        let ((stop, stopping), address) = (watch::channel(false), listener.local_addr().ok());
        let served = Arc::new(ServerState {
            core,
            node,
            links: Mutex::default(),
            is_stopping: AtomicBool::new(false),
            is_drained: AtomicBool::new(false),
            answering: AtomicUsize::new(0),
        });
        let called = LinkService { served: served.clone(), stopping: stopping.clone() };
        let task = tokio::spawn(async move {
            if let Err(error) = transport::serve(listener, called, tls, stopping).await {
                tracing::error!(%error, "the listener for gateways has stopped");
            }
        });
        LinkServer { served, address, stop, task }
    }

    /// The address that gateways connect to.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Number of gateways that receive live deliveries from this core node. Excludes gateways that only send messages
    /// to it.
    pub(crate) fn count(&self) -> usize {
        self.served.links.lock().values().filter(|followed| followed.has_reported_status()).count()
    }

    /// Asks every gateway to reconnect, to this core node or another. The gateways' clients stay connected.
    pub(crate) fn ask_to_reconnect(&self) {
        let cores = encode_cores(self.served.core.sequencer());
        self.served.links.lock().values().for_each(|followed| followed.ask_to_switch_core(cores.clone()));
    }

    /// If `is_drained` is true, tells all gateways to switch to other core nodes and refuses new gateways. Otherwise
    /// accepts gateways again.
    pub(crate) fn set_drained(&self, is_drained: bool) {
        let was_drained = self.served.is_drained.swap(is_drained, Ordering::SeqCst);
        if is_drained && !was_drained {
            self.ask_to_reconnect();
        }
    }

    /// Tells every gateway to move to another core node, keeps answering outstanding requests for at most the duration
    /// `limit`, and then stops.
    pub(crate) async fn drain(&self, limit: Duration) {
        self.served.is_stopping.store(true, Ordering::SeqCst);
        self.ask_to_reconnect();
        let deadline = tokio::time::Instant::now() + limit;
        let is_busy = || !self.served.links.lock().is_empty() || self.served.answering.load(Ordering::SeqCst) > 0;
        while is_busy() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
        self.stop.send_replace(true);
        while !self.task.is_finished() && tokio::time::Instant::now() < deadline + STOP_TIMEOUT {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
    }
}

impl ServerState {
    /// Whether gateways must switch from this core node to another.
    fn is_leaving(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst) || self.is_drained.load(Ordering::SeqCst)
    }
}

impl Drop for LinkServer {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        self.task.abort();
    }
}

/// Counts a request as in progress until its response has been sent.
pub(super) struct RequestGuard(Arc<ServerState>);

impl RequestGuard {
    pub(super) fn begin(served: &Arc<ServerState>) -> RequestGuard {
        served.answering.fetch_add(1, Ordering::SeqCst);
        RequestGuard(served.clone())
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.answering.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The gRPC service.
#[derive(Clone)]
struct LinkService {
    served: Arc<ServerState>,
    stopping: watch::Receiver<bool>,
}

impl NamedService for LinkService {
    const NAME: &'static str = "skein.Core";
}

impl Service<http::Request<Body>> for LinkService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let called = self.clone();
        async move {
            Ok(match request.uri().path() {
                SENDS_METHOD_PATH | READS_METHOD_PATH => {
                    new_grpc_handler::<proto::Answers, proto::Questions>()
                        .streaming(RequestStreamRpc(called), request)
                        .await
                }
                LIVE_METHOD_PATH => {
                    new_grpc_handler::<proto::Told, proto::Follow>().streaming(LiveStreamHandler(called), request).await
                }
                HELLO_METHOD_PATH => {
                    new_grpc_handler::<proto::Greeted, proto::Greeting>().unary(HelloMethod(called), request).await
                }
                LISTINGS_METHOD_PATH => {
                    let method = ListingsMethod(called.served.core.directory.clone());
                    new_grpc_handler::<proto::Listings, proto::Listing>().unary(method, request).await
                }
                _ => Status::unimplemented("unknown gateway-to-core method").into_http(),
            })
        }
        .boxed()
    }
}

fn new_grpc_handler<E: prost::Message + 'static, D: prost::Message + Default + 'static>() -> Grpc<ProstCodec<E, D>> {
    Grpc::new(ProstCodec::default())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

struct HelloMethod(LinkService);

impl UnaryService<proto::Greeting> for HelloMethod {
    type Response = proto::Greeted;
    type Future = future::Ready<Result<Response<proto::Greeted>, Status>>;

    fn call(&mut self, greeting: Request<proto::Greeting>) -> Self::Future {
        if !greeting.get_ref().proves {
            // Reject an older gateway here, so that its clients wait instead of being told that their tokens are
            // invalid.
            return future::ready(Err(Status::failed_precondition(
                "this core node requires a newer gateway: upgrade the gateway",
            )));
        }
        let served = &self.0.served;
        let keys = served.core.tokens().public_keys();
        let bytes = |keys: Vec<[u8; 32]>| keys.into_iter().map(|key| key.to_vec().into()).collect();
        let ranges = served.core.sequencer().handle_ranges();
        future::ready(Ok(Response::new(proto::Greeted {
            node: served.node.0,
            history: convert::id_bytes(served.core.history().0),
            shards: served.core.shards().iter().map(|shard| u32::from(shard.0)).collect(),
            token_keys: bytes(keys.token),
            admin_keys: bytes(keys.admin),
            leaving: served.is_leaving(),
            resumes: true,
            place_index: served.core.sequencer().uses_place_index(),
            ranges: super::shard_ranges::encode_ranges(ranges.iter().map(|(begin, shard)| (*begin, shard.id()))),
            cores: encode_cores(served.core.sequencer()),
        })))
    }
}

type Outgoing<T> = BoxStream<'static, Result<T, Status>>;

struct LiveStreamHandler(LinkService);

impl StreamingService<proto::Follow> for LiveStreamHandler {
    type Response = proto::Told;
    type ResponseStream = Outgoing<proto::Told>;
    type Future = future::Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<proto::Follow>>) -> Self::Future {
        let LinkService { served, stopping } = self.0.clone();
        future::ready(parse_link_id(request.metadata()).map(|link| {
            let (core, from) = (served.core.clone(), request.remote_addr());
            let following = GatewayRegistration::begin(served, link);
            let until = status_report::receive_reports(
                Arc::downgrade(&core),
                following.followed.clone(),
                from,
                request.into_inner(),
            );
            let progress = ProgressUpdates::new(core);
            let told = following.followed.clone().updates(progress).map(move |told| {
                // Keep the gateway registered for as long as the stream exists.
                let _ = &following;
                Ok(told)
            });
            Response::new(told.take_until(until).take_until(wait_for_shutdown(stopping)).boxed())
        }))
    }
}

/// A gateway's registration for live deliveries. Dropping it, when the stream ends, removes all of the gateway's state.
struct GatewayRegistration {
    served: Arc<ServerState>,
    link: u64,
    followed: Arc<LiveQueue>,
}

impl GatewayRegistration {
    fn begin(served: Arc<ServerState>, link: u64) -> GatewayRegistration {
        let followed = Arc::new(LiveQueue::new(served.core.shards()));
        served.core.tails.register(followed.id(), followed.clone());
        served.links.lock().insert(link, followed.clone());
        if served.is_leaving() {
            followed.ask_to_switch_core(encode_cores(served.core.sequencer()));
        }
        tracing::info!(link, "a gateway connected to this core node");
        GatewayRegistration { served, link, followed }
    }
}

impl Drop for GatewayRegistration {
    fn drop(&mut self) {
        let GatewayRegistration { served, link, followed } = self;
        tracing::info!(link, "a gateway disconnected from this core node");
        // Mark the gateway as disconnected first, so that any subscription that completes from now on is undone.
        followed.mark_disconnected();
        served.links.lock().remove(link);
        let (tails, gateway) = (served.core.tails.clone(), followed.id());
        tokio::spawn(async move { tails.unregister(gateway).await });
        let senders = std::mem::take(&mut *followed.senders.lock());
        senders.into_iter().for_each(|connection| served.core.release_sender_state(connection));
    }
}

struct RequestStreamRpc(LinkService);

impl StreamingService<proto::Questions> for RequestStreamRpc {
    type Response = proto::Answers;
    type ResponseStream = Outgoing<proto::Answers>;
    type Future = future::Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<proto::Questions>>) -> Self::Future {
        let LinkService { served, stopping } = self.0.clone();
        let followed = parse_link_id(request.metadata()).and_then(|link| {
            let followed = served.links.lock().get(&link).cloned();
            followed.ok_or_else(|| {
                Status::failed_precondition(
                    "unknown link id: a gateway must open its Follow stream to this core node before sending requests",
                )
            })
        });
        future::ready(followed.map(|followed| {
            let attaching = Arc::new(Semaphore::new(CONCURRENT_SUBSCRIPTIONS_MAX));
            let asking = RequestHandler { served, followed, attaching, checking: Arc::default() };
            let answers = batch_ready_messages(dispatch_requests(asking, request.into_inner()));
            let answers = answers.map(|answers| Ok(proto::Answers { answers }));
            Response::new(answers.take_until(wait_for_shutdown(stopping)).boxed())
        }))
    }
}

/// Dispatches each request before reading the next. Responses are sent as they become ready.
fn dispatch_requests(
    asking: RequestHandler,
    questions: Streaming<proto::Questions>,
) -> impl Stream<Item = proto::Answer> + Send {
    let questions =
        questions.scan((), |(), batch| future::ready(batch.ok().map(|batch| stream::iter(batch.questions))));
    // A batch may hold thousands of requests. Yield between them, or the HTTP/2 connection and its other streams would
    // stall until the whole batch was dispatched.
    let questions = questions.flatten().then(async |question| {
        tokio::task::coop::consume_budget().await;
        question
    });
    let answers = questions.scan((), move |(), question| {
        let begun = asking.dispatch(question);
        if let Err(wrong) = &begun {
            tracing::warn!(?wrong, "malformed request from a gateway; closing its stream");
        }
        future::ready(begun.ok())
    });
    answers.buffer_unordered(REQUESTS_IN_PROGRESS_MAX).flat_map(|ReadyResponse { answers, room }| {
        // Keep the semaphore permits in `room` until the last part of the response has been sent.
        stream::iter(answers.into_iter().inspect(move |_| {
            let _ = &room;
        }))
    })
}

fn parse_link_id(metadata: &MetadataMap) -> Result<u64, Status> {
    let said = metadata.get(LINK_ID_METADATA_KEY).and_then(|value| u64::from_str_radix(value.to_str().ok()?, 16).ok());
    said.ok_or_else(|| Status::invalid_argument("the request has no valid link id"))
}

async fn wait_for_shutdown(mut stopping: watch::Receiver<bool>) {
    let _ = stopping.wait_for(|stop| *stop).await;
}

/// Encodes a refusal as a response.
pub(super) fn refusal_response(fault: &RequestError) -> proto::answer::What {
    proto::answer::What::Refused(convert::error(fault))
}
