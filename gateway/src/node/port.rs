//! A port that is bound early in startup, but starts listening only at the end. A port conflict is therefore reported
//! before a long journal replay, and no client waits in an accept queue that nobody serves.

use std::io::ErrorKind;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpSocket};

use super::error::StartError;

/// The listen backlog. It is large because many clients reconnect within a second of a restart. Linux lowers it
/// to `net.core.somaxconn`.
const BACKLOG: u32 = 65_535;

/// A bound port.
pub(super) struct BoundPort {
    /// The bound address. If port 0 was requested, it has the port that the system chose.
    pub addr: SocketAddr,
    key: &'static str,
    socket: TcpSocket,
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
        Ok(BoundPort { addr, key, socket })
    }

    /// Starts listening.
    pub fn listen(self) -> Result<TcpListener, StartError> {
        let BoundPort { addr, key, socket } = self;
        socket.listen(BACKLOG).map_err(|error| port_bind_error(&error, addr, key))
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

    #[tokio::test]
    async fn binding_port_0_picks_a_free_port() {
        assert_ne!(BoundPort::bind("127.0.0.1:0".parse().unwrap(), "listen").ok().unwrap().addr.port(), 0);
    }
}
