//! Reserves loopback ports for servers that start later, restart, or run in another process.
//!
//! A reserved port stays bound, without listening. The system therefore gives it to no other reservation, to no
//! listener on port 0 and to no outgoing connection, in any process. A server can still bind it by number with
//! `SO_REUSEADDR`, as the listeners of std and tokio do. While no server listens, connections to it are refused.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;

use socket2::{Domain, Socket, Type};

/// Consecutive ports come from below the ephemeral range, where outgoing connections leave no gaps.
const RANGE_PORTS: Range<u16> = 20_000..32_000;

/// Reserves a port until this process exits, and returns its address.
pub fn reserve_port() -> SocketAddr {
    ReservedPort::any().keep()
}

/// Reserves `count` consecutive ports until this process exits, and returns the first.
pub fn reserve_port_range(count: u16) -> u16 {
    let reserve_from = |first| (first..first + count).map(ReservedPort::bind).collect::<io::Result<Vec<_>>>().ok();
    let ports = RANGE_PORTS.step_by(count.into()).find_map(reserve_from).expect("no range of ports is free");
    let addresses: Vec<SocketAddr> = ports.into_iter().map(ReservedPort::keep).collect();
    addresses[0].port()
}

/// A port that is reserved until this value is dropped. A harness that hundreds of tests use holds its ports this way,
/// because each one takes a file descriptor.
pub struct ReservedPort(Socket);

impl ReservedPort {
    /// Reserves any free port.
    pub fn any() -> ReservedPort {
        ReservedPort::bind(0).expect("cannot reserve a port")
    }

    /// The loopback address with this port.
    pub fn address(&self) -> SocketAddr {
        self.0.local_addr().unwrap().as_socket().unwrap()
    }

    fn bind(port: u16) -> io::Result<ReservedPort> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())?;
        // Set only after binding, so that a second reservation of the same port fails.
        socket.set_reuse_address(true)?;
        Ok(ReservedPort(socket))
    }

    fn keep(self) -> SocketAddr {
        std::mem::ManuallyDrop::new(self).address()
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_port_stays_reserved_while_its_server_restarts() {
        let address = reserve_port();
        for _ in 0..2 {
            assert!(ReservedPort::bind(address.port()).is_err());
            assert_eq!(TcpStream::connect(address).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
            let _server = TcpListener::bind(address).unwrap();
            TcpStream::connect(address).unwrap();
        }
    }

    #[test]
    fn ranges_do_not_overlap_and_servers_can_bind_them() {
        let (first, second) = (reserve_port_range(5), reserve_port_range(5));
        assert!(first.abs_diff(second) >= 5);
        for port in first..first + 5 {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        }
    }
}
