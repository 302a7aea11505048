//! The network namespace and client address of each process under test.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use super::namespace::Namespace;
use crate::harness::child::{free_port, get};
use crate::harness::nodes::{ClusterChild, GatewayChild, place_gateways, prepare_alone};
use crate::harness::ports::PortAllocation;

/// The network namespace and client address of one process under test.
#[derive(Clone)]
pub struct Location {
    /// The process's network namespace, or `None` if it shares the test harness's network.
    pub(super) namespace: Option<Arc<Namespace>>,
    /// The address at which the harness's clients reach the process.
    pub listen: SocketAddr,
}

/// The processes to start, each with its network location.
pub struct Placement {
    /// The nodes to start, in order, each with its network location.
    pub nodes: Vec<(ClusterChild, Location)>,
    /// Standalone gateways, numbered after the nodes.
    pub gateways: Vec<(GatewayChild, Location)>,
}

impl Location {
    /// Returns a location in the test harness's own network namespace.
    pub fn here(listen: SocketAddr) -> Location {
        Location { namespace: None, listen }
    }

    /// Whether the process with this HTTP address answers that it is ready.
    pub fn is_ready(&self, http: SocketAddr) -> bool {
        self.inside(|| get(http, "/readyz")).is_ok_and(|answer| answer.status == 200)
    }

    /// Returns a new peer address at this network location, one that no process has listened on. `used` is the previous
    /// peer address.
    pub fn unused_address_after(&self, used: SocketAddr) -> std::io::Result<SocketAddr> {
        match self.namespace {
            // Add 2 to the peer port in use. The port directly after it is taken by gateway connections.
            Some(_) => Ok(SocketAddr::new(used.ip(), used.port() + 2)),
            None => free_port(None),
        }
    }

    /// Runs `act` in this location's network namespace. Processes that `act` starts stay in that namespace.
    pub fn inside<T: Send>(&self, act: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
        match &self.namespace {
            Some(namespace) => namespace.inside(act),
            None => act(),
        }
    }
}

impl Placement {
    /// Prepares a single node and its gateways, all in the test harness's own network namespace.
    pub fn single_node(dir: &Path, shards: u16, gateways: u16) -> anyhow::Result<Placement> {
        let mut nodes = vec![prepare_alone(dir, shards)?];
        let gateways = place_gateways(dir, &mut nodes, gateways, PortAllocation::Any)?;
        Placement::each(nodes, gateways, &|_, listen| Ok(Location::here(listen)))
    }

    /// Assigns each process the location that `location` returns for its number and listen address.
    pub(super) fn each(
        nodes: Vec<ClusterChild>,
        gateways: Vec<GatewayChild>,
        location: &dyn Fn(u16, SocketAddr) -> anyhow::Result<Location>,
    ) -> anyhow::Result<Placement> {
        let first_gateway = nodes.len() as u16 + 1;
        let nodes = nodes.into_iter().zip(1..).map(|(node, number)| {
            let location = location(number, node.listen)?;
            Ok((node, location))
        });
        let gateways = gateways.into_iter().zip(first_gateway..).map(|(gateway, number)| {
            let location = location(number, gateway.listen)?;
            Ok((gateway, location))
        });
        Ok(Placement {
            nodes: nodes.collect::<anyhow::Result<_>>()?,
            gateways: gateways.collect::<anyhow::Result<_>>()?,
        })
    }
}
