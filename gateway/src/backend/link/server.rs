//! The core's server for standalone gateways, and for the gateways of other nodes. Accepts their streams, dispatches
//! their requests in order, and responds.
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
use futures::future::{self, BoxFuture, Shared};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, stream};
use hashbrown::HashMap;
use logstore::id::NodeId;
use parking_lot::Mutex;
use sequencer::{LinkCall, PeerTls};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::metadata::MetadataMap;
use tonic::server::{Grpc, NamedService, StreamingService};
use tonic::{Request, Response, Status, Streaming};

use super::batches::batch_ready_messages;
use super::codec::ProstCodec;
use super::core_address::encode_cores;
use super::files::{FileMethod, FilePart};
use super::hello::HelloMethod;
use super::listings::ListingsMethod;
use super::live_queue::LiveQueue;
use super::progress::ProgressUpdates;
use super::requests::{ReadyResponse, RequestHandler};
use super::served_sources::ServedSources;
use super::{
    FILE_METHOD_PATH, HELLO_METHOD_PATH, LINK_ID_METADATA_KEY, LISTINGS_METHOD_PATH, LIVE_METHOD_PATH,
    MESSAGE_BYTES_MAX, READS_METHOD_PATH, SENDS_METHOD_PATH, SOURCES_METADATA_KEY, proto, status_report, transport,
};
use crate::backend::local::LocalCore;
use crate::media::FileReply;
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
    /// The listener's task. `None` if the calls arrive on the cluster port.
    task: Option<JoinHandle<()>>,
}

/// State shared by all the streams that this core node serves on one port.
pub(super) struct ServerState {
    pub(super) core: Arc<LocalCore>,
    pub(super) node: NodeId,
    /// Whether the callers are other nodes, which the cluster port has authenticated.
    pub(super) is_for_peers: bool,
    links: Mutex<HashMap<u64, ServedLink>>,
    is_stopping: AtomicBool,
    /// Whether an operator has drained the node (taken it out of service). Unlike stopping, this can be undone.
    is_drained: AtomicBool,
    answering: AtomicUsize,
}

/// The core node's end of one link.
#[derive(Clone)]
struct ServedLink {
    queue: Arc<LiveQueue>,
    /// `None` on a link that delivers all shards.
    sources: Option<Arc<ServedSources>>,
}

impl LinkServer {
    /// Starts accepting gateways on `listener`.
    pub(crate) fn serve(listener: TcpListener, tls: Option<PeerTls>, core: Arc<LocalCore>, node: NodeId) -> LinkServer {
        let ((stop, stopping), address) = (watch::channel(false), listener.local_addr().ok());
        let served = ServerState::new(core, node, false);
        let called =
            LinkService { served: served.clone(), must_end: wait_for_shutdown(stopping.clone()).boxed().shared() };
        let task = tokio::spawn(async move {
            if let Err(error) = transport::serve(listener, called, tls, stopping).await {
                tracing::error!(%error, "the listener for gateways has stopped");
            }
        });
        LinkServer { served, address, stop, task: Some(task) }
    }

    /// Starts accepting the gateways of other nodes on the cluster port.
    pub(crate) fn serve_peers(core: Arc<LocalCore>, node: NodeId) -> LinkServer {
        let ((stop, stopping), served) = (watch::channel(false), ServerState::new(core, node, true));
        // The sequencer keeps the handler, so a strong reference would be a cycle.
        let state = Arc::downgrade(&served);
        served.core.sequencer().serve_links(Box::new(move |LinkCall { request, must_end, .. }| {
            let Some(served) = state.upgrade() else { return future::ready(stopping_error().into_http()).boxed() };
            let must_end = future::select(must_end, wait_for_shutdown(stopping.clone()).boxed()).map(drop);
            LinkService { served, must_end: must_end.boxed().shared() }.respond(request).boxed()
        }));
        LinkServer { served, address: None, stop, task: None }
    }

    /// Ends all links at once, and refuses new ones.
    pub(crate) fn stop(&self) {
        self.served.is_stopping.store(true, Ordering::SeqCst);
        self.stop.send_replace(true);
    }

    /// The address that gateways connect to.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Number of gateways that follow this core node.
    pub(crate) fn count(&self) -> usize {
        self.served.links.lock().values().filter(|link| link.queue.has_reported_status()).count()
    }

    /// Asks every gateway to reconnect, to this core node or another. The gateways' clients stay connected.
    pub(crate) fn ask_to_reconnect(&self) {
        let cores = encode_cores(self.served.core.sequencer());
        self.served.links.lock().values().for_each(|link| link.queue.ask_to_switch_core(cores.clone()));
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
        while self.task.as_ref().is_some_and(|task| !task.is_finished())
            && tokio::time::Instant::now() < deadline + STOP_TIMEOUT
        {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
    }
}

impl ServerState {
    fn new(core: Arc<LocalCore>, node: NodeId, is_for_peers: bool) -> Arc<ServerState> {
        Arc::new(ServerState {
            core,
            node,
            is_for_peers,
            links: Mutex::default(),
            is_stopping: AtomicBool::new(false),
            is_drained: AtomicBool::new(false),
            answering: AtomicUsize::new(0),
        })
    }

    /// Whether gateways must switch from this core node to another.
    pub(super) fn is_leaving(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst) || self.is_drained.load(Ordering::SeqCst)
    }
}

impl Drop for LinkServer {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        self.task.iter().for_each(JoinHandle::abort);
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
    /// Completes when the streams must end.
    must_end: Shared<BoxFuture<'static, ()>>,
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
        self.clone().respond(request).map(Ok).boxed()
    }
}

impl LinkService {
    async fn respond(self, request: http::Request<Body>) -> http::Response<Body> {
        match request.uri().path() {
            SENDS_METHOD_PATH | READS_METHOD_PATH => {
                new_grpc_handler::<proto::Answers, proto::Questions>().streaming(RequestStreamRpc(self), request).await
            }
            LIVE_METHOD_PATH => {
                new_grpc_handler::<proto::Told, proto::Follow>().streaming(LiveStreamHandler(self), request).await
            }
            HELLO_METHOD_PATH => {
                new_grpc_handler::<proto::Greeted, proto::Greeting>().unary(HelloMethod(self.served), request).await
            }
            LISTINGS_METHOD_PATH => {
                let method = ListingsMethod(self.served.core.directory.clone());
                new_grpc_handler::<proto::Listings, proto::Listing>().unary(method, request).await
            }
            FILE_METHOD_PATH => self.respond_to_file_call(request).await,
            _ => Status::unimplemented("unknown gateway-to-core method").into_http(),
        }
    }

    async fn respond_to_file_call(self, request: http::Request<Body>) -> http::Response<Body> {
        let _answering = RequestGuard::begin(&self.served);
        let method = FileMethod { files: self.served.core.files.clone(), is_for_peers: self.served.is_for_peers };
        let mut grpc = new_grpc_handler::<FileReply, FilePart>();
        tokio::select! {
            response = grpc.client_streaming(method, request) => response,
            () = self.must_end => stopping_error().into_http(),
        }
    }
}

fn new_grpc_handler<E: prost::Message + 'static, D: prost::Message + Default + 'static>() -> Grpc<ProstCodec<E, D>> {
    Grpc::new(ProstCodec::default())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

type Outgoing<T> = BoxStream<'static, Result<T, Status>>;

struct LiveStreamHandler(LinkService);

impl StreamingService<proto::Follow> for LiveStreamHandler {
    type Response = proto::Told;
    type ResponseStream = Outgoing<proto::Told>;
    type Future = future::Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<proto::Follow>>) -> Self::Future {
        future::ready(self.open(request))
    }
}

impl LiveStreamHandler {
    fn open(&self, request: Request<Streaming<proto::Follow>>) -> Result<Response<Outgoing<proto::Told>>, Status> {
        let LinkService { served, must_end } = self.0.clone();
        let (id, core, from) = (parse_link_id(request.metadata())?, served.core.clone(), request.remote_addr());
        let has_sources = served.is_for_peers || request.metadata().contains_key(SOURCES_METADATA_KEY);
        // A drained node still accepts links with sources, because it may have the only reachable replica of a shard.
        if has_sources && served.is_stopping.load(Ordering::SeqCst) {
            return Err(stopping_error());
        }
        let registration = GatewayRegistration::begin(served, id, has_sources);
        let ServedLink { queue, sources } = registration.link.clone();
        let until = status_report::receive_reports(Arc::downgrade(&core), queue.clone(), from, request.into_inner());
        let told = queue.updates(ProgressUpdates::new(core, sources)).map(move |told| {
            // Keep the gateway registered for as long as the stream exists.
            let _ = &registration;
            Ok(told)
        });
        Ok(Response::new(told.take_until(until).take_until(must_end).boxed()))
    }
}

/// A gateway's registration for live deliveries. Dropping it, when the stream ends, removes all of the gateway's state.
struct GatewayRegistration {
    served: Arc<ServerState>,
    id: u64,
    link: ServedLink,
}

impl GatewayRegistration {
    fn begin(served: Arc<ServerState>, id: u64, has_sources: bool) -> GatewayRegistration {
        let (queue, tails) = (Arc::new(LiveQueue::new(has_sources)), &served.core.tails);
        let sources = has_sources.then(|| Arc::new(ServedSources::new(tails.clone(), queue.clone())));
        let link = ServedLink { queue, sources };
        served.links.lock().insert(id, link.clone());
        if !has_sources {
            tails.register(link.queue.id(), link.queue.clone());
            if served.is_leaving() {
                link.queue.ask_to_switch_core(encode_cores(served.core.sequencer()));
            }
        }
        tracing::info!(link = id, has_sources, "a gateway connected to this core node");
        GatewayRegistration { served, id, link }
    }
}

impl Drop for GatewayRegistration {
    fn drop(&mut self) {
        let GatewayRegistration { served, id, link: ServedLink { queue, sources } } = self;
        tracing::info!(link = *id, "a gateway disconnected from this core node");
        // Mark the gateway as disconnected first, so that any subscription that completes from now on is undone.
        queue.mark_disconnected();
        served.links.lock().remove(&*id);
        if let Some(sources) = sources {
            sources.close_all();
        } else {
            let (tails, gateway) = (served.core.tails.clone(), queue.id());
            tokio::spawn(async move { tails.unregister(gateway).await });
        }
        let senders = std::mem::take(&mut *queue.senders.lock());
        senders.into_iter().for_each(|connection| served.core.release_sender_state(connection));
    }
}

struct RequestStreamRpc(LinkService);

impl StreamingService<proto::Questions> for RequestStreamRpc {
    type Response = proto::Answers;
    type ResponseStream = Outgoing<proto::Answers>;
    type Future = future::Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<proto::Questions>>) -> Self::Future {
        let LinkService { served, must_end } = self.0.clone();
        let followed = parse_link_id(request.metadata()).and_then(|link| {
            let followed = served.links.lock().get(&link).cloned();
            followed.ok_or_else(|| {
                Status::failed_precondition(
                    "unknown link id: a gateway must open its Follow stream to this core node before sending requests",
                )
            })
        });
        future::ready(followed.map(|ServedLink { queue: followed, sources }| {
            let attaching = Arc::new(Semaphore::new(CONCURRENT_SUBSCRIPTIONS_MAX));
            let asking = RequestHandler { served, followed, sources, attaching, checking: Arc::default() };
            let answers = batch_ready_messages(dispatch_requests(asking, request.into_inner()));
            let answers = answers.map(|answers| Ok(proto::Answers { answers }));
            Response::new(answers.take_until(must_end).boxed())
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

fn stopping_error() -> Status {
    Status::unavailable("this node is stopping")
}

async fn wait_for_shutdown(mut stopping: watch::Receiver<bool>) {
    let _ = stopping.wait_for(|stop| *stop).await;
}

/// Encodes a refusal as a response.
pub(super) fn refusal_response(fault: &RequestError) -> proto::answer::What {
    proto::answer::What::Refused(convert::error(fault))
}
