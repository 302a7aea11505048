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
    forwarding: ForwardingRuntime,
}

impl LoadBalancer {
    /// Opens one port for each target.
    pub fn new(targets: impl Iterator<Item = SocketAddr>) -> std::io::Result<LoadBalancer> {
        let (forwarding, mut ports) = (ForwardingRuntime::new()?, Vec::new());
        for target in targets.map(Mutex::new).map(Arc::new) {
            let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            listener.set_nonblocking(true)?;
            ports.push((listener.local_addr()?, target.clone()));
            forwarding.spawn(accept_and_relay_connections(listener, std::iter::repeat_with(move || *target.lock())));
        }
        Ok(LoadBalancer { ports, forwarding })
    }

    /// Opens a further port for one client. Its connections go to each target in turn, starting at the index `first`.
    pub fn open_round_robin_port(&self, first: usize) -> std::io::Result<SocketAddr> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let (address, targets) = (listener.local_addr()?, Vec::from_iter(self.ports.iter().map(|(_, to)| *to.lock())));
        self.forwarding.spawn(accept_and_relay_connections(listener, targets.into_iter().cycle().skip(first)));
        Ok(address)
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

async fn accept_and_relay_connections(listener: std::net::TcpListener, mut targets: impl Iterator<Item = SocketAddr>) {
    let Ok(listener) = TcpListener::from_std(listener) else { return };
    while let Ok((mut from, _)) = listener.accept().await {
        let Some(to) = targets.next() else { return };
        tokio::spawn(async move {
            let Ok(mut there) = TcpStream::connect(to).await else { return };
            let _ = (from.set_nodelay(true), there.set_nodelay(true));
            // If either end fails, both are closed.
            let _ = copy_bidirectional(&mut from, &mut there).await;
        });
    }
}
