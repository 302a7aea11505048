//! Port forwarding from this process's loopback to the loopback of a network namespace.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpSocket};

use super::namespace::Namespace;
use super::runtime::ForwardingRuntime;

/// A set of forwarded ports, which close when it is dropped.
pub struct PortForwards(ForwardingRuntime);

impl PortForwards {
    /// Creates a port forwarder with no ports open.
    pub fn new() -> std::io::Result<PortForwards> {
        ForwardingRuntime::new().map(PortForwards)
    }

    /// Forwards a new local port to `to` inside `namespace`. Returns the local address.
    pub fn open(&self, namespace: Arc<Namespace>, to: SocketAddr) -> std::io::Result<SocketAddr> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        listener.set_nonblocking(true)?;
        self.0.spawn(accept_and_relay_connections(listener, namespace, to));
        Ok(address)
    }
}

async fn accept_and_relay_connections(listener: std::net::TcpListener, namespace: Arc<Namespace>, to: SocketAddr) {
    let Ok(listener) = TcpListener::from_std(listener) else { return };
    while let Ok((mut from, _)) = listener.accept().await {
        // A socket stays in the namespace where it was created, whichever thread uses it.
        let Ok(socket) = namespace.inside(|| Ok(TcpSocket::new_v4()?)) else { return };
        tokio::spawn(async move {
            let Ok(mut there) = socket.connect(to).await else { return };
            let _ = (from.set_nodelay(true), there.set_nodelay(true));
            // If either of the two forwarded connections fails, both are closed.
            let _ = copy_bidirectional(&mut from, &mut there).await;
        });
    }
}
