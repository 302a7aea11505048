//! Chooses among the addresses of a host name.
//!
//! Invariant: a session returns to an address only after the others, in whatever order the resolver lists them. So a
//! device that a node sends away reaches another node.

use std::net::SocketAddr;

use futures::{FutureExt, TryFutureExt};
use tokio::net::{TcpStream, lookup_host};

use super::ipconf::race::race_attempts_until_success;
use super::ipconf::unreachable;
use crate::Error;

const REMEMBERED_ADDRESSES_MAX: usize = 64;

/// Opens the sockets of one session.
#[derive(Default)]
pub(crate) struct Dialer {
    /// The addresses that have accepted a connection, least recently used first.
    used: Vec<SocketAddr>,
}

impl Dialer {
    /// Resolves `server` anew, and connects to one of its addresses.
    pub(super) async fn dial(&mut self, server: &str) -> Result<TcpStream, Error> {
        let addresses = lookup_host(server).await.map_err(|error| unreachable(server, error.to_string()))?;
        self.dial_any(server, addresses.collect()).await
    }

    async fn dial_any(&mut self, server: &str, mut addresses: Vec<SocketAddr>) -> Result<TcpStream, Error> {
        addresses.sort_by_key(|address| self.used.iter().position(|used| used == address));
        let attempt = |address: SocketAddr| {
            let server = server.to_owned();
            TcpStream::connect(address)
                .map_ok(move |stream| (address, stream))
                .map_err(move |error| unreachable(&server, error.to_string()))
                .boxed()
        };
        let connected = race_attempts_until_success(addresses.into_iter().map(attempt).collect()).await;
        let (address, stream) =
            connected.map_err(|error| error.unwrap_or_else(|| unreachable(server, "the name has no address")))?;
        self.used.retain(|used| *used != address);
        if self.used.len() == REMEMBERED_ADDRESSES_MAX {
            self.used.remove(0);
        }
        self.used.push(address);
        Ok(stream)
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use skein_test_support::reserve_port;

    use super::*;

    #[tokio::test]
    async fn each_connection_goes_to_the_live_address_that_was_used_longest_ago() {
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let ([a, b, c], dead) = (listeners.each_ref().map(|one| one.local_addr().unwrap()), reserve_port());
        let mut dialer = Dialer::default();
        for (resolved, expected) in
            [(vec![a, b, c], a), (vec![a, dead, b, c], b), (vec![b, a, c], c), (vec![c, b, a], a), (vec![dead, a], a)]
        {
            assert_eq!(dialer.dial_any("chat:7400", resolved).await.unwrap().peer_addr().unwrap(), expected);
        }
        assert!(matches!(dialer.dial_any("chat:7400", vec![dead]).await, Err(Error::Unreachable { .. })));
    }
}
