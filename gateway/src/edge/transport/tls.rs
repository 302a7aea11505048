//! Server-side TLS handshakes.
//!
//! Invariants: key exchange and signing are throttled, so thousands of simultaneous handshakes leave CPU time for
//! connected clients. A throttle permit is never held while waiting for the client, so a slow client cannot tie one up.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use rustls::ServerConfig;
use rustls::server::Acceptor;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, LazyConfigAcceptor, StartHandshake};

use crate::auth::Throttle;

/// Accepts TLS connections, and holds the state that all handshakes share.
pub(crate) struct ThrottledTlsAcceptor {
    config: Arc<ServerConfig>,
    signing: Throttle,
}

impl ThrottledTlsAcceptor {
    /// Creates the shared handshake state. Must be called inside the serving runtime.
    pub(crate) fn new(config: Arc<ServerConfig>) -> ThrottledTlsAcceptor {
        // Use half of the threads and leave the rest for live traffic, because one handshake costs as much as dozens of
        // messages.
        let threads = Handle::current().metrics().num_workers();
        ThrottledTlsAcceptor { config, signing: Throttle::new((threads / 2).max(1)) }
    }

    /// Performs the handshake. Its future and stream are boxed, since otherwise every connection's task would reserve
    /// space for them, even without TLS.
    pub(crate) async fn accept_tls_with_timeout(
        &self,
        stream: TcpStream,
        within: Duration,
    ) -> io::Result<Box<TlsStream<TcpStream>>> {
        Box::pin(self.handshake(stream, within)).await.map(Box::new)
    }

    /// Runs the TLS handshake. The client sends its handshake messages in two rounds (flights), and the timeout
    /// `within` applies to each round.
    async fn handshake(&self, stream: TcpStream, within: Duration) -> io::Result<TlsStream<TcpStream>> {
        let hello = timeout(within, LazyConfigAcceptor::new(Acceptor::default(), stream)).await??;
        let answer = self.signing.run(|| self.respond_to_client_hello(hello)).await?;
        timeout(within, answer).await?
    }

    /// Does the CPU-intensive part of the TLS handshake (key exchange and signing). For the few clients that must
    /// resend their ClientHello with other key shares, that work happens later. A client that disconnected while
    /// waiting for its turn is skipped, because it has already reconnected and is in the queue again.
    fn respond_to_client_hello(&self, hello: StartHandshake<TcpStream>) -> io::Result<Accept<TcpStream>> {
        let said_more = hello.io.peek(&mut [0]).now_or_never();
        match said_more.transpose()? {
            Some(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(hello.into_stream(self.config.clone())),
        }
    }
}
