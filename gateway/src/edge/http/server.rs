//! Serves the connections of an HTTP listener: the PROXY header, TLS, HTTP/1.1 and HTTP/2.
//!
//! Invariants:
//!
//! - A connection counts toward the listener's limit from its acceptance until it closes or becomes a WebSocket.
//! - A client learns that a connection in use must close: by `Connection: close`, by GOAWAY or, if it has not sent its
//!   first request in time, by a 503.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::http::header::{CONNECTION, EXPECT};
use axum::http::{HeaderValue, StatusCode, Version};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use fanout::{Code, RequestError, give_way};
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use skein_protocol::limits::{HTTP_HEADER_BYTES_MAX, HTTP_REQUEST_TIMEOUT, HTTP2_STREAMS_MAX};
use tokio::io::AsyncBufReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::deadline::{Activity, Deadline};
use super::listener::{BoundedListener, ConnectionSlot};
use super::refusal::{over_limit, refuse_connection, refuse_without_descriptors};
use super::upgrade::comma_separated_header_items;
use super::{bodies, prefix};
use crate::config::{HttpLimits, Network};
use crate::edge::descriptors::DescriptorPressure;
use crate::edge::transport::{ThrottledTlsAcceptor, read_client_address};

/// Once an HTTP/2 connection is this old, it accepts no new requests. Each request extends the connection's deadline,
/// so without this limit a stalled media transfer on the connection could stay open forever.
const HTTP2_AGE_MAX: Duration = Duration::from_secs(5 * 60);
/// How long an expired connection has to close in good order.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);
/// A misconfigured proxy fails every connection, so a listener warns only this often.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The socket of an HTTP connection, with or without TLS.
pub(super) type Socket = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// The request extension that marks a request that arrived over TLS.
#[derive(Clone, Copy)]
pub(super) struct TlsRequestMarker;

/// The settings of one listener.
#[derive(Clone, Default)]
pub(crate) struct ListenerOptions {
    pub limits: HttpLimits,
    pub tls: Option<Arc<ServerConfig>>,
    pub proxy_protocol_from: Vec<Network>,
    /// Has no trailing slash.
    pub path_prefix: String,
    pub shutdown: Shutdown,
}

/// The steps by which the listeners of a process stop.
#[derive(Clone, Default)]
pub(crate) struct Shutdown {
    /// Cancelled to stop keeping connections alive. Requests are still served.
    pub leaving: CancellationToken,
    /// The requests whose responses have not been written completely.
    pub exchanges: TaskTracker,
    /// Cancelled to close the listeners, and each connection once its requests are answered.
    pub stop: CancellationToken,
}

/// Serves `routes` until the listener is stopped and the requests in progress are answered.
pub(super) async fn serve_routes(listener: TcpListener, options: ListenerOptions, routes: Router) {
    let tls = options.tls.as_deref().map(|config| ThrottledTlsAcceptor::new(offer_http2(config)));
    let (mut listener, connections) = (BoundedListener::new(listener, options.limits), TaskTracker::new());
    let server =
        Arc::new(Server { options, tls, routes: TowerToHyperService::new(routes), warned: Default::default() });
    while let Some((stream, slot)) = server.options.shutdown.stop.run_until_cancelled(listener.accept()).await {
        if slot.pressure < DescriptorPressure::Exhausted {
            connections.spawn(HttpConnection::new(server.clone(), &slot).run(stream, slot));
        } else if server.tls.is_none() {
            let _ = refuse_without_descriptors(stream);
        }
        give_way().await;
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}

fn offer_http2(config: &ServerConfig) -> Arc<ServerConfig> {
    let mut config = config.clone();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Arc::new(config)
}

/// The state that the connections of one listener share.
struct Server {
    options: ListenerOptions,
    tls: Option<ThrottledTlsAcceptor>,
    routes: TowerToHyperService<Router>,
    warned: parking_lot::Mutex<Option<Instant>>,
}

/// The state that the requests of one connection share.
struct HttpConnection {
    server: Arc<Server>,
    deadline: Deadline,
    pressure: DescriptorPressure,
    opened: Instant,
    /// Cancelled to close the connection once its requests in progress are answered.
    closing: CancellationToken,
}

impl HttpConnection {
    fn new(server: Arc<Server>, slot: &ConnectionSlot) -> Arc<HttpConnection> {
        let (deadline, closing) = (slot.deadline.clone(), server.options.shutdown.stop.child_token());
        Arc::new(HttpConnection { server, deadline, pressure: slot.pressure, opened: Instant::now(), closing })
    }

    async fn run(self: Arc<Self>, stream: TcpStream, slot: ConnectionSlot) {
        let serving = async { self.serve(self.open(stream, &slot).await?).await };
        if let Err(error) = serving.await {
            tracing::debug!(%error, "HTTP connection failed");
        }
    }

    /// Reads everything that comes before HTTP, and waits for the first request to begin.
    async fn open(&self, mut stream: TcpStream, slot: &ConnectionSlot) -> io::Result<Socket> {
        if Network::any_contains(&self.server.options.proxy_protocol_from, self.deadline.peer()) {
            self.read_proxy_header(&mut stream, slot).await?;
        }
        let mut socket = match &self.server.tls {
            Some(tls) => Either::Right(self.accept_tls(tls, stream).await?),
            None => Either::Left(stream),
        };
        let arrived = self.until_closing(wait_for_input(&mut socket)).await;
        let is_http2 = matches!(&socket, Either::Right(tls) if tls.get_ref().1.alpn_protocol() == Some(b"h2"));
        if arrived.is_err() && self.deadline.displaced().is_cancelled() && !is_http2 {
            refuse_connection(&mut socket, &over_limit("connections")).await;
        }
        arrived.map(|()| socket)
    }

    async fn read_proxy_header(&self, stream: &mut TcpStream, slot: &ConnectionSlot) -> io::Result<()> {
        let client = self.until_closing(read_client_address(stream)).await;
        if client.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidData) {
            let message = "no PROXY protocol header from an address in abuse.http_proxy_protocol_from";
            self.warn(message);
            refuse_connection(stream, &RequestError::new(Code::BadFrame, message)).await;
        }
        if let Some(client) = client? {
            slot.set_peer(client);
        }
        Ok(())
    }

    async fn accept_tls(&self, tls: &ThrottledTlsAcceptor, stream: TcpStream) -> io::Result<Box<TlsStream<TcpStream>>> {
        tokio::time::timeout(HTTP_REQUEST_TIMEOUT, self.until_closing(stream.peek(&mut [0]))).await??;
        let _working = self.deadline.begin(Activity::Working);
        self.until_closing(tls.accept_tls_with_timeout(stream, HTTP_REQUEST_TIMEOUT)).await.inspect_err(|error| {
            if let Some(rustls::Error::PeerIncompatible(why)) = error.get_ref().and_then(|cause| cause.downcast_ref()) {
                self.warn(&format!("refused a TLS handshake ({why:?}); a proxy may need tls.https_allows_tls12"));
            }
        })
    }

    async fn serve(self: &Arc<Self>, socket: Socket) -> io::Result<()> {
        let connection = self.clone();
        let service = service_fn(move |request: Request<Incoming>| connection.clone().answer(request));
        let mut builder = Builder::new(TokioExecutor::new());
        // Without `writev`, responses would be copied to a buffer that no budget counts.
        builder.http1().max_buf_size(HTTP_HEADER_BYTES_MAX).writev(true);
        builder.http2().max_concurrent_streams(HTTP2_STREAMS_MAX as u32);
        let mut serving = pin!(builder.serve_connection_with_upgrades(TokioIo::new(socket), service));
        if let Ok(served) = self.until_closing(async { Ok(serving.as_mut().await) }).await {
            return served.map_err(io::Error::other);
        }
        serving.as_mut().graceful_shutdown();
        tokio::select! {
            served = serving => served.map_err(io::Error::other),
            () = async { tokio::time::sleep(CLOSE_TIMEOUT).await; self.deadline.expired().await } => Ok(()),
        }
    }

    /// Runs `work` until the connection has expired or is told to close.
    async fn until_closing<T>(&self, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let expired = async {
            self.server.options.shutdown.leaving.run_until_cancelled(self.deadline.expired()).await;
            self.deadline.shorten_idle_timeout();
            self.deadline.expired().await;
        };
        tokio::select! {
            biased;
            done = work => done,
            _ = self.closing.run_until_cancelled(expired) => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Result<Response, Infallible> {
        let ListenerOptions { shutdown, path_prefix, .. } = &self.server.options;
        let exchange = (self.deadline.begin(Activity::Exchanging), shutdown.exchanges.token());
        let _working = self.deadline.begin(Activity::Working);
        let is_http2 = request.version() == Version::HTTP_2;
        if is_http2 && (self.is_leaving() || self.opened.elapsed() > HTTP2_AGE_MAX) {
            self.closing.cancel();
        }
        let mut request = self.prepare(request.map(Body::new));
        let mut response = match prefix::strip_or_redirect(path_prefix, &mut request) {
            Some(redirect) => redirect.into_response(),
            None => self.server.routes.call(request).await?,
        };
        if !is_http2 && self.is_leaving() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response.map(|body| bodies::hold_until_written(body, exchange)))
    }

    /// Attaches to the request the connection details that the handlers need.
    fn prepare(&self, mut request: Request) -> Request {
        request.extensions_mut().insert(ConnectInfo(self.deadline.clone()));
        request.extensions_mut().insert(self.pressure);
        if self.server.tls.is_some() {
            request.extensions_mut().insert(TlsRequestMarker);
        }
        let reads_while_sending = request.version() == Version::HTTP_2 || request.headers().contains_key(EXPECT);
        if reads_while_sending { request } else { request.map(bodies::discard_if_unread) }
    }

    fn is_leaving(&self) -> bool {
        self.deadline.displaced().is_cancelled() || self.server.options.shutdown.leaving.is_cancelled()
    }

    fn warn(&self, message: &str) {
        let mut warned = self.server.warned.lock();
        if warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned = Some(Instant::now());
            tracing::warn!(peer = %self.deadline.peer(), "{message}");
        }
    }
}

async fn wait_for_input(socket: &mut Socket) -> io::Result<()> {
    match socket {
        Either::Left(plain) => plain.peek(&mut [0]).await.map(drop),
        Either::Right(tls) => tls.fill_buf().await.map(drop),
    }
}

/// Closes a plaintext HTTP/1.1 connection after the response, unless the request asks for keep-alive. Simple clients
/// of the plaintext API read until the connection closes.
pub(super) async fn close_unless_kept_alive(request: Request, next: Next) -> Response {
    let keeps_alive = request.version() == Version::HTTP_2
        || request.extensions().get::<TlsRequestMarker>().is_some()
        || comma_separated_header_items(request.headers(), CONNECTION)
            .any(|option| option.eq_ignore_ascii_case("keep-alive"));
    let mut response = next.run(request).await;
    if !keeps_alive {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}
