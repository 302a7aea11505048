//! Where a process lives, and where it is found.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use super::namespace::Namespace;
use crate::bench::child::get;
use crate::bench::nodes::{ClusterChild, GatewayChild, place_gateways, prepare_alone};
use crate::bench::ports::Ports;

/// Of one process.
#[derive(Clone)]
pub struct Home {
    /// `None`: it has this process's network.
    pub(super) namespace: Option<Arc<Namespace>>,
    /// Where clients of this process reach it.
    pub listen: SocketAddr,
}

/// What is to be started, each where it lives.
pub struct Settled {
    /// In order of their numbers.
    pub nodes: Vec<(ClusterChild, Home)>,
    /// Gateways of their own, numbered on from the nodes.
    pub gateways: Vec<(GatewayChild, Home)>,
}

impl Home {
    /// With this process.
    pub fn here(listen: SocketAddr) -> Home {
        Home { namespace: None, listen }
    }

    /// Whether the process with this HTTP address answers that it is ready.
    pub fn is_ready(&self, http: SocketAddr) -> bool {
        self.inside(|| get(http, "/readyz")).is_ok_and(|answer| answer.status == 200)
    }

    /// Does something where the process's network is. Processes that it starts live there.
    pub fn inside<T: Send>(&self, act: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
        match &self.namespace {
            Some(namespace) => namespace.inside(act),
            None => act(),
        }
    }
}

impl Settled {
    /// A node without others, and gateways before it, all with this process.
    pub fn alone(dir: &Path, shards: u16, gateways: u16) -> anyhow::Result<Settled> {
        let mut nodes = vec![prepare_alone(dir, shards)?];
        let gateways = place_gateways(dir, &mut nodes, gateways, Ports::Any)?;
        Settled::each(nodes, gateways, &|_, listen| Ok(Home::here(listen)))
    }

    /// Each has the home of its number, and of where it listens there.
    pub(super) fn each(
        nodes: Vec<ClusterChild>,
        gateways: Vec<GatewayChild>,
        home: &dyn Fn(u16, SocketAddr) -> anyhow::Result<Home>,
    ) -> anyhow::Result<Settled> {
        let first_gateway = nodes.len() as u16 + 1;
        let nodes = nodes.into_iter().zip(1..).map(|(node, number)| {
            let home = home(number, node.listen)?;
            Ok((node, home))
        });
        let gateways = gateways.into_iter().zip(first_gateway..).map(|(gateway, number)| {
            let home = home(number, gateway.listen)?;
            Ok((gateway, home))
        });
        Ok(Settled { nodes: nodes.collect::<anyhow::Result<_>>()?, gateways: gateways.collect::<anyhow::Result<_>>()? })
    }
}
