//! Client addresses that stay the same while the nodes behind them are replaced, as with a load balancer or a DNS name.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use super::runtime::ForwardingRuntime;
use crate::torture::history::Replica;
use crate::torture::probe::PROBES;

/// Forwards each of its loopback ports to one node. The ports close when it is dropped.
pub struct LoadBalancer {
    /// Each port's address, and the address to which its new connections go.
    ports: Vec<(SocketAddr, Arc<Mutex<SocketAddr>>)>,
    /// The index of the process that got each probe client's latest connection.
    probe_targets: Arc<Mutex<[usize; PROBES]>>,
    forwarding: ForwardingRuntime,
}

/// An address at which one client reaches the cluster.
#[derive(Clone)]
pub struct Endpoint {
    /// The address to connect to.
    pub address: SocketAddr,
    /// The index of the process that got the latest connection.
    target: Arc<AtomicUsize>,
}

impl Endpoint {
    /// An address that leads to the process at the index `target`.
    pub fn new(address: SocketAddr, target: usize) -> Endpoint {
        Endpoint { address, target: Arc::new(target.into()) }
    }

    /// The process that answers on the client's latest connection.
    pub fn replica(&self) -> Replica {
        Replica(self.target.load(Ordering::SeqCst) as u16 + 1)
    }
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
        let probe_targets = Arc::new(Mutex::new(std::array::from_fn(|probe| probe)));
        Ok(LoadBalancer { ports, probe_targets, forwarding })
    }

    /// Opens a further port for the client with the index `client`. Its connections go to each target in turn, starting
    /// at that index. A probe client skips the other one's target, if there is a third.
    pub fn open_round_robin_port(&self, client: usize) -> std::io::Result<Endpoint> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let endpoint = Endpoint::new(listener.local_addr()?, client % self.ports.len());
        let (latest, targets) = (endpoint.target.clone(), Vec::from_iter(self.ports.iter().map(|(_, to)| *to.lock())));
        let probes = (client < PROBES && targets.len() > PROBES).then(|| self.probe_targets.clone());
        let may_use = move |(index, _): &(usize, SocketAddr)| {
            probes.as_ref().is_none_or(|probes| claim_target(&mut probes.lock(), client, *index))
        };
        let turns = targets.into_iter().enumerate().cycle().skip(client).filter(may_use).map(move |(index, target)| {
            latest.store(index, Ordering::SeqCst);
            target
        });
        self.forwarding.spawn(accept_and_relay_connections(listener, turns));
        Ok(endpoint)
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

/// Moves a probe client to the process at `index`, unless the other one is there.
fn claim_target(targets: &mut [usize; PROBES], probe: usize, index: usize) -> bool {
    if !targets.contains(&index) {
        targets[probe] = index;
    }
    targets[probe] == index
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_robin_port_names_the_process_that_got_the_connection() {
        let processes = [(); 3].map(|()| std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
        let balancer = LoadBalancer::new(processes.iter().map(|one| one.local_addr().unwrap())).unwrap();
        let endpoint = balancer.open_round_robin_port(4).unwrap();
        for number in [2, 3, 1] {
            let _client = std::net::TcpStream::connect(endpoint.address).unwrap();
            processes[usize::from(number) - 1].accept().unwrap();
            assert_eq!(endpoint.replica(), Replica(number));
        }
    }

    #[test]
    fn the_probe_clients_never_share_a_process() {
        let process = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let balancer = LoadBalancer::new([process.local_addr().unwrap(); 3].into_iter()).unwrap();
        let probes = [0, 1].map(|probe| balancer.open_round_robin_port(probe).unwrap());
        for (probe, number) in [(0, 1), (1, 2), (0, 3), (1, 1), (0, 2), (0, 3)] {
            let _client = std::net::TcpStream::connect(probes[probe].address).unwrap();
            process.accept().unwrap();
            assert_eq!(probes[probe].replica(), Replica(number));
        }
    }
}
