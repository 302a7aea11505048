//! The cluster port of a node that waits for a recovery from a lost majority, and the calls to it.
//!
//! Invariants:
//!
//! - A caller must present a secret derived from the cluster's keys and, with TLS, a certificate from its CA.
//! - To every other call the node looks unavailable, so that peers keep trying until it has started.
//! - A call may take as long as copying a shard, so it has no deadline. Keep-alive pings detect a dead peer.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use logstore::id::NodeId;
use rustls::pki_types::ServerName;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::metadata::MetadataValue;
use tonic::server::UnaryService;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic::{Code, Request, Response, Status};

use super::join::{endpoint, host_of};
use super::raw::RawCodec;
use super::{CONNECTION_WINDOW_BYTES, JoinError, KEEP_ALIVE_INTERVAL, PeerTls, STREAM_WINDOW_BYTES, diagnosis};

/// The refusal of a node that has started as usual.
pub(crate) const NODE_IS_RUNNING: &str = "the node is running, and does not wait for a recovery";
const RECOVERY_PATH: &str = "/skein.Peer/Recover";
const SECRET_HEADER: &str = "skein-recovery-bin";
/// The largest messages are a full outbox, and the list of all erased users at 16 bytes each.
const MESSAGE_BYTES_MAX: usize = 256 << 20;
/// Generous, because nothing fails over: a timeout only interrupts the recovery.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the last answers may take to leave when the port closes.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

type Handler = dyn Fn(&[u8]) -> crate::Result<Bytes> + Send + Sync;

/// The credentials for both ends of a recovery's calls.
#[derive(Clone)]
pub struct RecoveryPort {
    tls: Option<PeerTls>,
    /// Compared in constant time.
    secret: blake3::Hash,
    runtime: Handle,
}

pub(crate) struct RecoveryClient {
    port: RecoveryPort,
    channel: Channel,
    address: String,
    name: ServerName<'static>,
}

#[derive(Clone)]
struct RecoveryService {
    secret: blake3::Hash,
    handler: Arc<Handler>,
}

impl RecoveryPort {
    /// `keys` are secret bytes that all nodes of the cluster have. Connections run on `runtime`.
    pub fn new(tls: Option<PeerTls>, keys: &[u8], runtime: Handle) -> RecoveryPort {
        RecoveryPort { tls, secret: blake3::derive_key("skein recovery 1", keys).into(), runtime }
    }

    /// Answers calls with `handler`, which may block, until `stop` completes.
    #[inline(never)]
    pub fn serve(
        self,
        listener: TcpListener,
        handler: Arc<Handler>,
        stop: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, std::io::Result<()>> {
        Box::pin(async move {
            let mut server = Server::builder();
            if let Some(tls) = &self.tls {
                server = server.tls_config(tls.called()).map_err(std::io::Error::other)?;
            }
            let (service, stop) = (RecoveryService { secret: self.secret, handler }, stop.shared());
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            let serving = server.serve_with_incoming_shutdown(service, incoming, stop.clone());
            tokio::select! {
                served = serving => served.map_err(std::io::Error::other),
                () = stop.then(|()| tokio::time::sleep(STOP_TIMEOUT)) => Ok(()),
            }
        })
    }

    pub(crate) fn client(&self, address: &str, node: Option<NodeId>) -> Result<RecoveryClient, String> {
        let name = node.map_or_else(|| host_of(address).to_owned(), PeerTls::name_of);
        let _runtime = self.runtime.enter();
        let channel = endpoint(address, &name, self.tls.as_ref())
            .map_err(|error| error.to_string())?
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .connect_lazy();
        let name = ServerName::try_from(name).map_err(|error| error.to_string())?;
        Ok(RecoveryClient { port: self.clone(), channel, address: address.to_owned(), name })
    }
}

impl RecoveryClient {
    /// Must not be called on an async worker.
    pub(crate) fn call_blocking(&self, request: Bytes) -> Result<Bytes, JoinError> {
        let runtime = &self.port.runtime;
        runtime.block_on(self.call(request)).map_err(|status| runtime.block_on(self.explain(status)))
    }

    async fn call(&self, request: Bytes) -> Result<Bytes, Status> {
        let mut request = Request::new(request);
        request.metadata_mut().insert_bin(SECRET_HEADER, MetadataValue::from_bytes(self.port.secret.as_bytes()));
        let mut grpc = tonic::client::Grpc::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let path = http::uri::PathAndQuery::from_static(RECOVERY_PATH);
        grpc.unary(request, path, RawCodec).await.map(Response::into_inner)
    }

    async fn explain(&self, status: Status) -> JoinError {
        let message = status.message().to_owned();
        match status.code() {
            Code::Unimplemented => JoinError::Refused(NODE_IS_RUNNING.into()),
            Code::FailedPrecondition | Code::PermissionDenied => JoinError::Refused(message),
            _ => diagnosis::diagnose_refusal(&self.address, self.name.clone(), self.port.tls.as_ref())
                .await
                .map_or(JoinError::Unreachable(message), JoinError::Refused),
        }
    }
}

impl RecoveryService {
    /// Runs before the request's body is read.
    fn admit(&self, request: &http::Request<Body>) -> Result<(), Status> {
        if request.uri().path() != RECOVERY_PATH {
            return Err(Status::unavailable("the node waits for a recovery"));
        }
        let metadata = tonic::metadata::MetadataMap::from_headers(request.headers().clone());
        match metadata.get_bin(SECRET_HEADER).and_then(|value| value.to_bytes().ok()) {
            Some(secret) if self.secret == secret[..] => Ok(()),
            _ => Err(Status::permission_denied("the node has other keys: copy keys/ from a surviving node")),
        }
    }
}

impl Service<http::Request<Body>> for RecoveryService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (admitted, handler) = (self.admit(&request), BlockingHandler(self.handler.clone()));
        let mut grpc = tonic::server::Grpc::new(RawCodec).max_decoding_message_size(MESSAGE_BYTES_MAX);
        Box::pin(async move {
            Ok(match admitted {
                Ok(()) => grpc.unary(handler, request).await,
                Err(refusal) => refusal.into_http(),
            })
        })
    }
}

struct BlockingHandler(Arc<Handler>);

impl UnaryService<Bytes> for BlockingHandler {
    type Response = Bytes;
    type Future = BoxFuture<'static, Result<Response<Bytes>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let handler = self.0.clone();
        let work = tokio::task::spawn_blocking(move || handler(request.get_ref()).map_err(|error| error.to_string()));
        Box::pin(async move {
            let answer = work.await.unwrap_or_else(|panic| Err(panic.to_string()));
            answer.map(Response::new).map_err(Status::failed_precondition)
        })
    }
}
