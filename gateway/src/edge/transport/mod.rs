//! The client listener. Accepts sockets, sets `TCP_NODELAY`, applies the per-IP-address limits, adds TLS if there is a
//! certificate, and hands each socket to the task that serves the connection.

mod proxy_protocol;
mod tcp;
mod tls;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fanout::{RequestError, give_way};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

pub(crate) use self::proxy_protocol::read_client_address;
pub(crate) use self::tls::ThrottledTlsAcceptor;
use super::abuse::Client;
use super::descriptors::DescriptorPressure;
use super::driver::{ClientStream, LargeFrameBuffering, run_connection_until_closed};
use super::session::{ConnectionGuard, Gateway};
use crate::config::Network;

impl Gateway {
    /// Accepts connections until [`Gateway::drain`] is called.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, tls: Option<Arc<rustls::ServerConfig>>) {
        let stopping = self.stopping.clone();
        accept_connections(self, listener, tls, stopping).await;
    }

    /// Registers the connection of a new socket, unless the gateway is full or short of file descriptors.
    pub(crate) fn admit_socket(
        self: &Arc<Self>,
        pressure: DescriptorPressure,
    ) -> Result<ConnectionGuard, RequestError> {
        let admitted = match pressure {
            DescriptorPressure::None => self.enter().ok_or_else(tcp::connection_limit_error),
            _ => Err(tcp::descriptor_limit_error()),
        };
        admitted.inspect_err(|_| self.metrics().connections_refused.increment(1))
    }
}

/// Accepts connections until the `stopping` token is cancelled.
async fn accept_connections(
    gateway: Arc<Gateway>,
    listener: TcpListener,
    tls: Option<Arc<rustls::ServerConfig>>,
    stopping: CancellationToken,
) {
    let handshakes = tls.map(|config| Arc::new(ThrottledTlsAcceptor::new(config)));
    while let Some(stream) = tcp::next(&listener, &stopping).await {
        match gateway.admit_socket(DescriptorPressure::of(&stream)) {
            Ok(guard) => {
                tokio::spawn(serve(guard, stream, handshakes.clone()));
            }
            Err(refusal) => tcp::refuse(&stream, &refusal),
        }
        give_way().await;
    }
}

async fn serve(guard: ConnectionGuard, mut stream: TcpStream, handshakes: Option<Arc<ThrottledTlsAcceptor>>) {
    // The future is boxed, so that the connection's long-lived task reserves no memory for it.
    if !Box::pin(apply_address_limits(&guard, &mut stream)).await {
        return;
    }
    let Some(handshakes) = handshakes else { return serve_connection(guard, stream).await };
    match handshakes
        .accept_tls_with_timeout(stream, Duration::from_secs(guard.gateway().limits().handshake_seconds))
        .await
    {
        Ok(stream) => serve_connection(guard, stream).await,
        Err(error) => tracing::debug!(%error, "TLS handshake failed"),
    }
}

/// Applies the rate and connection limits for the client's IP address. Returns `false` if the connection must close.
async fn apply_address_limits(guard: &ConnectionGuard, stream: &mut TcpStream) -> bool {
    let gateway = guard.gateway();
    let Ok(address) = client_address(gateway, stream).await else { return false };
    match Client::connect(gateway.limiter(), address, Instant::now()) {
        Ok(client) => {
            guard.connection().set_client(client);
            true
        }
        Err(fault) => {
            tcp::refuse(stream, &fault);
            false
        }
    }
}

/// Returns the client's IP address: the socket's peer address or, if the peer is a trusted load balancer, the address
/// in its PROXY protocol header.
async fn client_address(gateway: &Gateway, stream: &mut TcpStream) -> io::Result<IpAddr> {
    let peer = stream.peer_addr()?.ip();
    if !Network::any_contains(&gateway.limiter().config.proxy_protocol_from, peer) {
        return Ok(peer);
    }
    let within = Duration::from_secs(gateway.limits().handshake_seconds);
    let source = tokio::time::timeout(within, read_client_address(stream)).await?;
    // Do not treat it as an error if a client, such as a health check, connects and closes again.
    if let Err(error) = &source
        && error.kind() == io::ErrorKind::InvalidData
        && gateway.limiter().log_rate_allows_ip(peer, Instant::now())
    {
        tracing::warn!(%peer, %error, "no PROXY protocol header from an address in abuse.proxy_protocol_from");
    }
    Ok(source?.unwrap_or(peer))
}

/// Serves a socket until it closes, and then unregisters its connection.
async fn serve_connection<S: ClientStream>(guard: ConnectionGuard, stream: S) {
    run_connection_until_closed(
        stream,
        Arc::clone(guard.gateway()),
        Arc::clone(guard.connection()),
        LargeFrameBuffering::NeedPermit,
    )
    .await;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn future_size_bytes<A, B, C, F: Future>(_: impl Fn(A, B, C) -> F) -> usize {
        size_of::<F>()
    }

    #[test]
    fn a_plain_connections_task_reserves_no_memory_for_tls() {
        let bytes = future_size_bytes(serve);
        assert!(bytes <= 1024, "the task of a connection takes {bytes} B");
    }
}
