//! Serves the connections of an HTTP listener: TLS, HTTP/1.1 and HTTP/2.
//!
//! Invariants:
//!
//! - A connection counts toward the listener's limit from its acceptance until it closes or becomes a WebSocket.
//! - An HTTP/2 connection has a bounded number of requests in progress, and buffers a bounded size of their bodies.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::http::header::CONNECTION;
use axum::http::{HeaderValue, Method, Version};
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use futures::StreamExt;
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use skein_protocol::limits::{HTTP_REQUEST_BYTES_MAX, HTTP_REQUEST_TIMEOUT, HTTP2_STREAMS_MAX};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::listener::{BoundedListener, ConnectionSlot, Deadline};
use super::upgrade::comma_separated_header_items;
use crate::edge::descriptors::DescriptorPressure;
use crate::edge::transport::ThrottledTlsAcceptor;

/// Once an HTTP/2 connection is this old, it accepts no new requests. Each request extends the connection's deadline,
/// so without this limit a stalled media transfer on the connection could stay open forever.
const HTTP2_AGE_MAX: Duration = Duration::from_secs(5 * 60);
/// The bytes of unfinished JSON request bodies that one HTTP/2 connection may buffer.
const HTTP2_BODY_BYTES_MAX: usize = 4 * HTTP_REQUEST_BYTES_MAX;

/// The socket of an HTTP connection, with or without TLS.
pub(super) type Socket = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// The request extension that marks a request that arrived over TLS.
#[derive(Clone, Copy)]
pub(super) struct TlsRequestMarker;

/// Serves `routes` until `stop` is cancelled and the requests in progress are answered.
pub(super) async fn serve_routes(
    listener: TcpListener,
    tls: Option<Arc<ServerConfig>>,
    routes: Router,
    stop: CancellationToken,
) {
    let tls = tls.map(|config| Arc::new(ThrottledTlsAcceptor::new(offer_http2(&config))));
    let (mut listener, connections) = (BoundedListener::new(listener), TaskTracker::new());
    while let Some((stream, slot)) = stop.run_until_cancelled(listener.accept()).await {
        let connection = HttpConnection::new(&slot, tls.clone(), stop.child_token());
        connections.spawn(serve_until_deadline(connection, stream, routes.clone(), slot));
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

async fn serve_until_deadline(connection: HttpConnection, stream: TcpStream, routes: Router, slot: ConnectionSlot) {
    tokio::select! {
        () = slot.deadline().expired() => {}
        served = connection.serve(stream, routes) => {
            if let Err(error) = served {
                tracing::debug!(%error, "HTTP connection failed");
            }
        }
    }
}

/// The state that the requests of one connection share.
#[derive(Clone)]
struct HttpConnection {
    deadline: Deadline,
    pressure: DescriptorPressure,
    tls: Option<Arc<ThrottledTlsAcceptor>>,
    opened: Instant,
    /// Cancelled to close the connection once its requests in progress are answered.
    closing: CancellationToken,
    body_bytes: Arc<Semaphore>,
}

impl HttpConnection {
    fn new(slot: &ConnectionSlot, tls: Option<Arc<ThrottledTlsAcceptor>>, closing: CancellationToken) -> Self {
        let body_bytes = Arc::new(Semaphore::new(HTTP2_BODY_BYTES_MAX));
        let (deadline, pressure) = (slot.deadline().clone(), slot.pressure);
        HttpConnection { deadline, pressure, tls, opened: Instant::now(), closing, body_bytes }
    }

    async fn serve(self, stream: TcpStream, routes: Router) -> io::Result<()> {
        let socket: Socket = match &self.tls {
            Some(tls) => Either::Right(tls.accept_tls_with_timeout(stream, HTTP_REQUEST_TIMEOUT).await?),
            None => Either::Left(stream),
        };
        let (closing, routes) = (self.closing.clone(), TowerToHyperService::new(routes));
        let service = service_fn(move |request: Request<Incoming>| routes.call(self.begin_request(request)));
        let mut builder = Builder::new(TokioExecutor::new());
        builder.http2().max_concurrent_streams(HTTP2_STREAMS_MAX as u32);
        let mut serving = pin!(builder.serve_connection_with_upgrades(TokioIo::new(socket), service));
        tokio::select! {
            served = serving.as_mut() => return served.map_err(io::Error::other),
            () = closing.cancelled() => {}
        }
        serving.as_mut().graceful_shutdown();
        serving.await.map_err(io::Error::other)
    }

    /// Restarts the connection's timeout, and attaches to the request the connection details that the handlers need.
    fn begin_request(&self, request: Request<Incoming>) -> Request {
        self.deadline.extend();
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(ConnectInfo(self.deadline.clone()));
        request.extensions_mut().insert(self.pressure);
        if self.tls.is_some() {
            request.extensions_mut().insert(TlsRequestMarker);
        }
        if request.version() != Version::HTTP_2 {
            return request;
        }
        if self.opened.elapsed() > HTTP2_AGE_MAX {
            self.closing.cancel();
        }
        // Only the bodies of POST requests are buffered. An upload is written to disk as it arrives.
        if request.method() != Method::POST {
            return request;
        }
        request.map(|body| limit_body_by_memory_budget(body, self.body_bytes.clone()))
    }
}

/// Wraps a request body so that each byte read takes a permit from `budget`. The permits are held until the body is
/// dropped. Reading fails if the permits run out.
fn limit_body_by_memory_budget(body: Body, budget: Arc<Semaphore>) -> Body {
    let mut held: Option<OwnedSemaphorePermit> = None;
    Body::from_stream(body.into_data_stream().map(move |chunk| -> io::Result<Bytes> {
        let chunk = chunk.map_err(io::Error::other)?;
        let full = |_| io::Error::other("too many large request bodies are arriving on this connection at once");
        let permit = budget.clone().try_acquire_many_owned(chunk.len() as u32).map_err(full)?;
        match &mut held {
            Some(earlier) => earlier.merge(permit),
            None => held = Some(permit),
        }
        Ok(chunk)
    }))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unfinished_request_bodies_share_their_connections_budget() {
        let budget = Arc::new(Semaphore::new(10));
        let body = || limit_body_by_memory_budget(Body::from("6 long"), budget.clone()).into_data_stream();
        let mut first = body();
        assert!(first.next().await.unwrap().is_ok());
        assert!(body().next().await.unwrap().is_err());
        drop(first);
        assert!(body().next().await.unwrap().is_ok());
    }
}
