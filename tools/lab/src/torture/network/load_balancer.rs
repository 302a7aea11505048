//! Client addresses that stay the same while the nodes behind them are replaced, as with a load balancer or a DNS name.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use super::runtime::ForwardingRuntime;

/// Forwards each of its loopback ports to one node. The ports close when it is dropped.
pub struct LoadBalancer {
    /// Each port's address, and the address to which its new connections go.
    ports: Vec<(SocketAddr, Arc<Mutex<SocketAddr>>)>,
    _forwarding: ForwardingRuntime,
}

impl LoadBalancer {
    /// Opens one port for each target.
    pub fn new(targets: impl Iterator<Item = SocketAddr>) -> std::io::Result<LoadBalancer> {
        let (forwarding, mut ports) = (ForwardingRuntime::new()?, Vec::new());
        for target in targets.map(Mutex::new).map(Arc::new) {
            let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            listener.set_nonblocking(true)?;
            ports.push((listener.local_addr()?, target.clone()));
            forwarding.spawn(accept_and_relay_connections(listener, target));
        }
        Ok(LoadBalancer { ports, _forwarding: forwarding })
    }

    /// Returns the load balancer's listen addresses, in the order of the targets that they forward to.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.ports.iter().map(|(address, _)| *address).collect()
    }

    /// Changes the address to which the port at `index` forwards. Open connections keep their old target.
    pub fn redirect(&self, index: usize, target: SocketAddr) {
        *self.ports[index].1.lock() = target;
    }
}

async fn accept_and_relay_connections(listener: std::net::TcpListener, target: Arc<Mutex<SocketAddr>>) {
    let Ok(listener) = TcpListener::from_std(listener) else { return };
    while let Ok((mut from, _)) = listener.accept().await {
        let to = *target.lock();
        tokio::spawn(async move {
            let Ok(mut there) = TcpStream::connect(to).await else { return };
            let _ = (from.set_nodelay(true), there.set_nodelay(true));
            // If either end fails, both are closed.
            let _ = copy_bidirectional(&mut from, &mut there).await;
        });
    }
}
