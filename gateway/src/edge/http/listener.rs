//! The HTTP listener. Limits the number of connections, and closes each one after a timeout. Every request restarts
//! that timeout, and a media transfer extends it as it progresses.
//!
//! Invariant: clients that open idle connections or send slowly cannot lock others out. At the connection limit, or when
//! file descriptors are short, the listener closes the longest-idle connection of the IP address with the most
//! connections.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use skein_protocol::limits::HTTP_CONNECTIONS_MAX;

use crate::edge::abuse::network_of;
use crate::edge::descriptors::DescriptorPressure;

/// How long an HTTP connection stays open after its last request began. A request takes milliseconds, so this cuts off
/// only clients that send slowly or are idle.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(60);
/// How long to let an evicted connection close before the next is accepted, when file descriptors are short.
const EVICTION_PAUSE: Duration = Duration::from_millis(1);
/// A listener with so few connections is not why file descriptors are short, and they may all be health checks.
const SPARED_CONNECTIONS: usize = 8;

/// A listener that keeps at most [`HTTP_CONNECTIONS_MAX`] connections open.
pub(super) struct BoundedListener {
    inner: TcpListener,
    open: OpenConnections,
    connections_max: usize,
}

/// The open connections, each represented by the deadline at which it must close.
type OpenConnections = Arc<Mutex<Vec<Deadline>>>;

impl BoundedListener {
    pub fn new(inner: TcpListener) -> BoundedListener {
        BoundedListener { inner, open: OpenConnections::default(), connections_max: HTTP_CONNECTIONS_MAX }
    }

    /// Accepts the next connection. The caller must close it when its slot's deadline expires.
    pub async fn accept(&mut self) -> (TcpStream, ConnectionSlot) {
        loop {
            let (stream, peer) = Listener::accept(&mut self.inner).await;
            let pressure = DescriptorPressure::of(&stream);
            if pressure >= DescriptorPressure::Evicting && self.open.lock().len() > SPARED_CONNECTIONS {
                evict_one(&mut self.open.lock());
                tokio::time::sleep(EVICTION_PAUSE).await;
            }
            if pressure < DescriptorPressure::Exhausted {
                // Nagle's algorithm would only delay responses and WebSocket messages. Failing to disable it is harmless.
                let _ = stream.set_nodelay(true);
                let deadline = self.admit_connection(peer.ip());
                return (stream, ConnectionSlot { deadline, pressure, open: self.open.clone() });
            }
        }
    }

    /// Registers a new connection, evicting another if necessary.
    fn admit_connection(&self, peer: IpAddr) -> Deadline {
        let (deadline, mut open) = (Deadline::begin(peer), self.open.lock());
        if open.len() >= self.connections_max {
            evict_one(&mut open);
        }
        open.push(deadline.clone());
        deadline
    }
}

fn evict_one(open: &mut Vec<Deadline>) {
    if let Some(index) = connection_to_evict(open) {
        open.swap_remove(index).0.closed.cancel();
    }
}

/// Chooses the connection to close, and returns its index. Only the addresses with the most connections are considered.
/// Of their connections, it chooses the one that has been silent longest.
fn connection_to_evict(open: &[Deadline]) -> Option<usize> {
    let mut counts = HashMap::<IpAddr, usize>::new();
    for connection in open {
        *counts.entry(network_of(connection.peer())).or_default() += 1;
    }
    (0..open.len()).min_by_key(|place| (Reverse(counts[&network_of(open[*place].peer())]), open[*place].expires_at()))
}

/// A connection's slot, which counts toward its listener's limit on open connections. Dropping it frees the slot.
pub(super) struct ConnectionSlot {
    deadline: Deadline,
    pub pressure: DescriptorPressure,
    open: OpenConnections,
}

impl ConnectionSlot {
    pub fn deadline(&self) -> &Deadline {
        &self.deadline
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.open.lock().retain(|other| !Arc::ptr_eq(&other.0, &self.deadline.0));
    }
}

/// A shared handle to an HTTP connection's deadline and its peer's IP address.
#[derive(Clone)]
pub(super) struct Deadline(Arc<DeadlineState>);

struct DeadlineState {
    peer: IpAddr,
    until: Mutex<Instant>,
    /// Cancelled when the connection is evicted.
    closed: CancellationToken,
}

impl Deadline {
    fn begin(peer: IpAddr) -> Deadline {
        let until = Mutex::new(Instant::now() + CONNECTION_TIME_MAX);
        Deadline(Arc::new(DeadlineState { peer, until, closed: CancellationToken::new() }))
    }

    pub fn peer(&self) -> IpAddr {
        self.0.peer
    }

    /// Restarts the connection's timeout. Called when a request begins or a transfer makes progress.
    pub fn extend(&self) {
        *self.0.until.lock() = Instant::now() + CONNECTION_TIME_MAX;
    }

    /// Waits until the deadline has passed or the connection is evicted.
    pub async fn expired(&self) {
        while !self.0.closed.is_cancelled() && Instant::now() < self.expires_at() {
            self.0.closed.run_until_cancelled(tokio::time::sleep_until(self.expires_at())).await;
        }
    }

    fn expires_at(&self) -> Instant {
        *self.0.until.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    async fn connect(listener: &mut BoundedListener, addr: SocketAddr) -> (TcpStream, ConnectionSlot) {
        let client = TcpStream::connect(addr).await.unwrap();
        (client, listener.accept().await.1)
    }

    #[test]
    fn the_evicted_connection_belongs_to_the_address_with_the_most_connections() {
        let open = ["192.0.2.1", "2001:db8::1", "2001:db8::2"].map(|ip| Deadline::begin(ip.parse().unwrap()));
        assert_eq!(connection_to_evict(&open), Some(1));
    }

    #[tokio::test]
    async fn a_connection_over_the_limit_evicts_the_one_idle_for_longest() {
        let inner = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = inner.local_addr().unwrap();
        let mut listener = BoundedListener { connections_max: 2, ..BoundedListener::new(inner) };
        let (_ann, first) = connect(&mut listener, addr).await;
        let (_ben, second) = connect(&mut listener, addr).await;
        first.deadline.extend();
        let (_cam, third) = connect(&mut listener, addr).await;
        second.deadline.expired().await;
        assert!(second.deadline.0.closed.is_cancelled());
        assert!(!first.deadline.0.closed.is_cancelled() && !third.deadline.0.closed.is_cancelled());
        let open = listener.open.clone();
        let left = [second, first, third].map(|slot| {
            drop(slot);
            open.lock().len()
        });
        assert_eq!(left, [2, 1, 0]);
    }
}
