//! A port that is bound early in startup, but starts listening only at the end. A port conflict is therefore reported
//! before a long journal replay, and no client waits in an accept queue that nobody serves.
//!
//! Invariant: a port that is asked to queue connections shortly before the end does so for [`QUEUE_TIME_MAX`] at most.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpSocket};

use super::error::StartError;

/// The listen backlog. It is large because many clients reconnect within a second of a restart. Linux lowers it
/// to `net.core.somaxconn`.
const BACKLOG: u32 = 65_535;
/// How long connections may wait for the end of startup. An election that takes longer is waiting for another node.
const QUEUE_TIME_MAX: Duration = Duration::from_secs(2);

/// A bound port.
pub(super) struct BoundPort {
    /// The bound address. If port 0 was requested, it has the port that the system chose.
    pub addr: SocketAddr,
    key: &'static str,
    socket: TcpSocket,
    /// Holds the early connections. It is a second socket, because only closing one stops it from listening.
    queue: Arc<Mutex<Option<TcpListener>>>,
}

impl BoundPort {
    /// Binds `addr`, which comes from the configuration key `key`.
    pub fn bind(addr: SocketAddr, key: &'static str) -> Result<BoundPort, StartError> {
        let refused = |error| port_bind_error(&error, addr, key);
        let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.map_err(refused)?;
        // Lets a restarted node bind its port while the previous process's connections linger.
        socket.set_reuseaddr(true).map_err(refused)?;
        socket.bind(addr).map_err(refused)?;
        let addr = socket.local_addr().map_err(refused)?;
        Ok(BoundPort { addr, key, socket, queue: Arc::default() })
    }

    /// Returns a function that makes the port queue new connections for [`BoundPort::listen`], instead of refusing them.
    /// It does nothing if the port listens by then, or on a system that lets no two sockets bind one address.
    pub fn queue_opener(&self) -> impl FnOnce() + Send + use<> {
        let (addr, key, weak) = (self.addr, self.key, Arc::downgrade(&self.queue));
        move || {
            let Some(queue) = weak.upgrade() else { return };
            let mut queue = queue.lock();
            *queue = BoundPort::bind(addr, key).and_then(BoundPort::listen).ok();
            tokio::spawn(async move {
                tokio::time::sleep(QUEUE_TIME_MAX).await;
                drop(weak.upgrade().and_then(|queue| queue.lock().take()));
            });
        }
    }

    /// Starts listening.
    pub fn listen(self) -> Result<TcpListener, StartError> {
        let BoundPort { addr, key, socket, queue } = self;
        // The lock keeps the two sockets from competing for the address.
        let mut queue = queue.lock();
        queue.take().map_or_else(|| socket.listen(BACKLOG), Ok).map_err(|error| port_bind_error(&error, addr, key))
    }
}

fn port_bind_error(error: &std::io::Error, addr: SocketAddr, key: &str) -> StartError {
    // Only the configuration keys `listen` and `http` have their own command-line flags. Other keys need `--set`.
    let flag = if matches!(key, "listen" | "http") { format!("--{key}") } else { format!("--set {key}=ADDR") };
    match error.kind() {
        ErrorKind::AddrInUse => StartError::new(
            format!("address {addr} is in use by another process"),
            format!("stop that process, or choose another address with {flag} (port 0 picks a free port)"),
        ),
        ErrorKind::PermissionDenied => StartError::new(
            format!("this user is not permitted to listen on {addr}"),
            format!("choose another port with {flag}"),
        ),
        ErrorKind::AddrNotAvailable => StartError::new(
            format!("address {addr} does not belong to this machine"),
            format!("choose another address with {flag}"),
        ),
        _ => {
            StartError::new(format!("cannot listen on {addr}: {error}"), format!("choose another address with {flag}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_in_use_is_reported_in_one_line_with_the_flag_to_change() {
        let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = taken.local_addr().unwrap();
        let refused = BoundPort::bind(addr, "listen").and_then(BoundPort::listen).unwrap_err().to_string();
        assert!(refused.contains(&addr.to_string()) && refused.contains("--listen"), "{refused}");
        assert!(!refused.contains('\n'));
    }

    #[tokio::test]
    async fn an_address_of_another_machine_is_reported() {
        let refused = BoundPort::bind("192.0.2.1:7400".parse().unwrap(), "http").err().unwrap().to_string();
        assert!(refused.contains("192.0.2.1:7400") && refused.contains("--http"), "{refused}");
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_queued_connection_is_accepted_once_the_port_listens() {
        let port = BoundPort::bind("127.0.0.1:0".parse().unwrap(), "listen").unwrap();
        assert!(std::net::TcpStream::connect(port.addr).is_err());
        port.queue_opener()();
        let client = std::net::TcpStream::connect(port.addr).unwrap();
        assert_eq!(port.listen().unwrap().accept().await.unwrap().1, client.local_addr().unwrap());
    }

    #[cfg(target_os = "linux")]
    #[tokio::test(start_paused = true)]
    async fn a_startup_that_stalls_ends_the_queued_connections_and_keeps_its_port() {
        let port = BoundPort::bind("127.0.0.1:0".parse().unwrap(), "listen").unwrap();
        port.queue_opener()();
        let (addr, client) = (port.addr, std::net::TcpStream::connect(port.addr).unwrap());
        tokio::time::sleep(QUEUE_TIME_MAX * 2).await;
        assert_eq!(client.peek(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert!(std::net::TcpStream::connect(addr).is_err());
        assert_eq!(port.listen().unwrap().local_addr().unwrap(), addr);
    }

    #[tokio::test]
    async fn binding_port_0_picks_a_free_port() {
        assert_ne!(BoundPort::bind("127.0.0.1:0".parse().unwrap(), "listen").ok().unwrap().addr.port(), 0);
    }
}
