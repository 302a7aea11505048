//! Transport setup for both ends of the gateway-to-core link. All of the link's transport security belongs here.
//!
//! Invariant: with cluster certificates, both ends present a certificate signed by the cluster's CA, and the core
//! node's certificate is valid for the configured address or the published node id. Without certificates, both ends use loopback addresses.

use std::convert::Infallible;
use std::net::SocketAddr;

use futures::stream;
use sequencer::PeerTls;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::transport::{Channel, Endpoint, Server};

use super::{CONNECT_TIMEOUT, CONNECTION_WINDOW_BYTES, KEEP_ALIVE, KEEP_ALIVE_TIMEOUT, STREAM_WINDOW_BYTES};

/// Maximum number of concurrent streams per connection. A gateway's links use eight, and its connection for files uses
/// one for each transfer.
const STREAMS_MAX: u32 = 4096;

/// Creates a channel to a core whose certificate is valid for `name`. It connects on first use.
pub(super) fn channel_to(
    core: SocketAddr,
    name: &str,
    tls: Option<&PeerTls>,
) -> Result<Channel, tonic::transport::Error> {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let endpoint = Endpoint::from_shared(format!("{scheme}://{core}"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    let endpoint = match tls {
        Some(tls) => endpoint.tls_config(tls.calling_name(name))?,
        None => endpoint,
    };
    Ok(endpoint.connect_lazy())
}

/// Serves gateways until `stop` becomes true.
pub(super) async fn serve<S>(
    listener: TcpListener,
    service: S,
    tls: Option<PeerTls>,
    mut stop: watch::Receiver<bool>,
) -> Result<(), tonic::transport::Error>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>
        + NamedService
        + Clone
        + Send
        + Sync
        + 'static,
    S::Future: Send + 'static,
{
    let incoming = stream::unfold(listener, async |listener| Some((accept(&listener).await, listener)));
    let server = Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT));
    let stopped = async move {
        let _ = stop.wait_for(|stop| *stop).await;
    };
    match tls {
        Some(tls) => server.serve_with_incoming_shutdown(service, tls.accept(incoming), stopped).await,
        None => server.serve_with_incoming_shutdown(service, incoming, stopped).await,
    }
}

async fn accept(listener: &TcpListener) -> std::io::Result<TcpStream> {
    let (socket, _) = listener.accept().await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}
