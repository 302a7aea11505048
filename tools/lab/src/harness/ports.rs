//! Assigns loopback ports to the processes of a local cluster.
//!
//! ```text
//! base + 10 * n + 0..=3          node n + 1: clients, HTTP, other nodes, gateways
//! base + 100 + 10 * n + 0..=1    gateway n + 1: clients, HTTP
//! ```

use std::net::SocketAddr;

use anyhow::ensure;

use super::child::free_port;

const BASE_PORT_DEFAULT: u16 = 7400;
const PORTS_PER_PROCESS: u16 = 10;
const GATEWAY_PORT_OFFSET: u16 = 100;
/// The highest allowed base port, from which a cluster's ports are numbered. It leaves room for the ports of nine nodes
/// and nine gateways.
pub const BASE_PORT_MAX: u16 = u16::MAX - 2 * GATEWAY_PORT_OFFSET;

/// How the ports of a cluster are chosen.
#[derive(Clone, Copy, Debug)]
pub enum PortAllocation {
    /// Any free ports.
    Any,
    /// Ports are numbered from 7400. A port that is in use is replaced by a free one.
    Default,
    /// Ports are numbered from the given base port. A port that is in use is an error.
    From(u16),
}

/// A listening socket of a process. The variants are in the order of their port numbers.
#[derive(Clone, Copy, Debug)]
pub enum Listener {
    /// For clients.
    Clients,
    /// The HTTP port, for health checks, metrics and the JSON API.
    Http,
    /// The port that other nodes connect to.
    Peers,
    /// The port that standalone gateways connect to.
    Gateways,
}

impl PortAllocation {
    /// Reserves a port for the node at `index`, counted from 0.
    pub fn reserve_node_port(self, index: u16, listener: Listener) -> anyhow::Result<SocketAddr> {
        self.reserve(PORTS_PER_PROCESS * index + listener as u16)
    }

    /// Reserves a port for the gateway at `index`, counted from 0.
    pub fn reserve_gateway_port(self, index: u16, listener: Listener) -> anyhow::Result<SocketAddr> {
        self.reserve(GATEWAY_PORT_OFFSET + PORTS_PER_PROCESS * index + listener as u16)
    }

    fn reserve(self, offset: u16) -> anyhow::Result<SocketAddr> {
        match self {
            PortAllocation::Any => Ok(free_port(None)?),
            PortAllocation::Default => Ok(free_port(Some(BASE_PORT_DEFAULT + offset))?),
            PortAllocation::From(base) => {
                let port = base + offset;
                let address = free_port(Some(port))?;
                ensure!(address.port() == port, "port {port} is in use or not permitted; choose another --base-port");
                Ok(address)
            }
        }
    }
}
