//! The HTTP listener, which limits the number of connections.
//!
//! Invariants:
//!
//! - At the limit, or when file descriptors are short, new connections wait in the kernel's backlog.
//! - While one waits, open connections are displaced: first those older than a minute, and then the oldest of the IP
//!   address with the most. The `deadline` module says when a displaced connection closes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::deadline::{Deadline, GRACE};
use crate::config::HttpLimits;
use crate::edge::abuse::network_of;
use crate::edge::descriptors::DescriptorPressure;

/// How long to wait for a connection to close before another is displaced.
const DISPLACEMENT_PAUSE: Duration = Duration::from_millis(1);
/// Most connections of this age are idle ones that browsers have kept.
const OLD_AGE: Duration = Duration::from_secs(60);
/// When file descriptors are short, few connections fit, so they must take turns faster.
const SHORT_GRACE: Duration = Duration::from_millis(500);
/// A listener with so few connections is not why file descriptors are short, and they may all be health checks.
const SPARED_CONNECTIONS: usize = 8;

/// A listener that serves at most `http_limits.connections` connections.
pub(super) struct BoundedListener {
    inner: TcpListener,
    limits: HttpLimits,
    shared: Arc<Shared>,
    accepted: u64,
}

#[derive(Default)]
struct Shared {
    open: Mutex<OpenConnections>,
    closed: Notify,
}

impl BoundedListener {
    pub fn new(inner: TcpListener, limits: HttpLimits) -> BoundedListener {
        BoundedListener { inner, limits, shared: Arc::default(), accepted: 0 }
    }

    /// Accepts the next connection. The caller must close it when its slot's deadline expires.
    pub async fn accept(&mut self) -> (TcpStream, ConnectionSlot) {
        let (stream, peer) = Listener::accept(&mut self.inner).await;
        // Nagle's algorithm would only delay responses and WebSocket messages. Failing to disable it is harmless.
        let _ = stream.set_nodelay(true);
        let (pressure, count) = (DescriptorPressure::of(&stream), self.shared.open.lock().count);
        if pressure >= DescriptorPressure::Evicting && count > SPARED_CONNECTIONS {
            self.make_room(count, SHORT_GRACE).await;
        }
        self.make_room(self.limits.connections as usize, GRACE).await;
        self.accepted += 1;
        let (deadline, mut open) = (Deadline::new(peer.ip(), &self.limits), self.shared.open.lock());
        open.count += 1;
        open.insert(self.accepted, deadline.clone());
        (stream, ConnectionSlot { id: self.accepted, deadline, pressure, shared: self.shared.clone() })
    }

    /// Displaces connections until fewer than `limit` are open.
    async fn make_room(&self, limit: usize, grace: Duration) {
        loop {
            let closed = self.shared.closed.notified();
            if self.shared.open.lock().count < limit {
                return;
            }
            let Some(displaced) = self.shared.open.lock().take_next_to_displace(Instant::now()) else {
                closed.await;
                continue;
            };
            displaced.displace(grace);
            let _ = timeout(DISPLACEMENT_PAUSE, closed).await;
        }
    }
}

/// A connection's slot, which counts toward its listener's limit on open connections. Dropping it frees the slot.
pub(super) struct ConnectionSlot {
    id: u64,
    pub deadline: Deadline,
    pub pressure: DescriptorPressure,
    shared: Arc<Shared>,
}

impl ConnectionSlot {
    /// Counts the connection as one of the client that a load balancer has named.
    pub fn set_peer(&self, peer: IpAddr) {
        let mut open = self.shared.open.lock();
        let staying = open.remove(self.id);
        self.deadline.set_peer(peer);
        if let Some(deadline) = staying {
            open.insert(self.id, deadline);
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut open = self.shared.open.lock();
        open.count -= 1;
        open.remove(self.id);
        self.shared.closed.notify_waiters();
    }
}

/// The number of open connections, and indexes of those that have not been displaced. Ids grow with time.
#[derive(Default)]
struct OpenConnections {
    count: usize,
    by_id: BTreeMap<u64, (Instant, Deadline)>,
    by_address: HashMap<IpAddr, BTreeSet<u64>>,
    /// For each address, its number of connections and the id of its oldest.
    ranking: BTreeSet<(Reverse<usize>, u64)>,
}

impl OpenConnections {
    fn insert(&mut self, id: u64, deadline: Deadline) {
        self.update_address(deadline.peer(), |ids| ids.insert(id));
        self.by_id.insert(id, (Instant::now(), deadline));
    }

    fn remove(&mut self, id: u64) -> Option<Deadline> {
        let (_, deadline) = self.by_id.remove(&id)?;
        self.update_address(deadline.peer(), |ids| ids.remove(&id));
        Some(deadline)
    }

    fn take_next_to_displace(&mut self, now: Instant) -> Option<Deadline> {
        let (oldest, (opened, _)) = self.by_id.first_key_value()?;
        let id = if now >= *opened + OLD_AGE { *oldest } else { self.ranking.first()?.1 };
        self.remove(id)
    }

    fn update_address(&mut self, peer: IpAddr, change: impl FnOnce(&mut BTreeSet<u64>) -> bool) {
        let rank_of = |ids: &BTreeSet<u64>| ids.first().map(|oldest| (Reverse(ids.len()), *oldest));
        let mut ids = self.by_address.remove(&network_of(peer)).unwrap_or_default();
        if let Some(rank) = rank_of(&ids) {
            self.ranking.remove(&rank);
        }
        change(&mut ids);
        if let Some(rank) = rank_of(&ids) {
            self.ranking.insert(rank);
            self.by_address.insert(network_of(peer), ids);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_connections_are_displaced_first_and_then_those_of_the_address_with_the_most() {
        let peers = ["192.0.2.1", "2001:db8::1", "2001:db8::2"].map(|ip| ip.parse::<IpAddr>().unwrap());
        for (age, order) in [(Duration::ZERO, [1, 0, 2]), (100 * OLD_AGE, [0, 1, 2])] {
            let (mut open, now) = (OpenConnections::default(), Instant::now() + age);
            (0..).zip(peers).for_each(|(id, peer)| open.insert(id, Deadline::new(peer, &HttpLimits::default())));
            let displaced = std::iter::from_fn(|| open.take_next_to_displace(now)).map(|deadline| deadline.peer());
            assert_eq!(displaced.collect::<Vec<_>>(), order.map(|index| peers[index]));
            assert!(open.by_address.is_empty() && open.ranking.is_empty());
        }
    }
}
