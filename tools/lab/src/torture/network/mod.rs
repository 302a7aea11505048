//! The partitionable network between nodes under test: private network namespaces that drop packets or, where those are
//! unavailable, an in-process proxy.
//!
//! Invariants: only loopback and these namespaces are ever contacted, and the machine's own network is not changed.

mod load_balancer;
mod location;
mod namespace;
mod namespaces;
mod port_forward;
mod proxy;
mod runtime;

use std::collections::BTreeSet;
use std::path::Path;

use crate::harness::child::free_port;
use crate::harness::nodes::{
    ClusterChild, ClusterSpec, enable_cluster_tls, place_gateways, place_gateways_with, prepare, prepare_with,
};
use crate::harness::ports::PortAllocation;
pub use load_balancer::{Endpoint, LoadBalancer};
pub use location::{Location, Placement};
use namespaces::Namespaces;
use proxy::LinkProxy;

/// A directed link, as (from, to) node numbers.
pub type Link = (u16, u16);

/// Kinds of network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// One network namespace per node; needs root, `ip` and `nft`
    Namespaces,
    /// A proxy inside this process
    Proxy,
}

/// All links between nodes, and from standalone gateways to nodes. Dropping the network closes the links.
pub enum Network {
    /// A network of Linux network namespaces, which creates partitions by dropping packets.
    Namespaces(Namespaces),
    /// Simulates a partition with a proxy that stops forwarding bytes.
    Proxy(LinkProxy),
}

impl Network {
    /// Creates a network of the requested kind, or by default namespaces if possible. Reports the choice on stderr.
    pub fn create(asked: Option<Kind>, processes: u16) -> anyhow::Result<Network> {
        let namespaces = match asked {
            Some(Kind::Proxy) => Err(anyhow::anyhow!("the proxy was requested with --network")),
            _ => Namespaces::create(processes),
        };
        match namespaces {
            Err(why) if asked == Some(Kind::Namespaces) => Err(why.context("cannot create network namespaces")),
            Err(why) => {
                eprintln!("torture: nodes reach each other through a proxy ({why:#})");
                Ok(Network::Proxy(LinkProxy::new()?))
            }
            Ok(namespaces) => {
                eprintln!("torture: each node has its own network namespace");
                Ok(Network::Namespaces(namespaces))
            }
        }
    }

    /// Prepares nodes and gateways in `dir`, configured to reach each other over this network. Those of the `machines`
    /// that follow the wanted nodes are not part of the cluster yet.
    pub fn prepare_processes(
        &self,
        dir: &Path,
        wanted: ClusterSpec,
        machines: u16,
        gateways: u16,
    ) -> anyhow::Result<Placement> {
        match self {
            Network::Namespaces(namespaces) => {
                let mut nodes = prepare(dir, ClusterSpec { peers: Some(namespaces::address), ..wanted })?;
                for at in wanted.nodes..machines {
                    nodes.push(ClusterChild::prepare_joining_node(dir, at + 1, namespaces::address(at))?);
                }
                let takes = |at| Ok(namespaces::gateway_link_address(at));
                let mut gateways = place_gateways_with(dir, &mut nodes, gateways, PortAllocation::Any, &takes)?;
                enable_cluster_tls(dir, &mut nodes, &mut gateways)?;
                Placement::each(nodes, gateways, &|number, listen| namespaces.location(number, listen))
            }
            Network::Proxy(proxy) => {
                let add_link =
                    |from, to, listens| Ok(proxy.add_link((u16::try_from(from)?, u16::try_from(to)?), listens)?);
                let mut nodes = prepare_with(dir, wanted, &add_link)?;
                for at in wanted.nodes..machines {
                    nodes.push(ClusterChild::prepare_joining_node(dir, at + 1, free_port(None)?)?);
                }
                let gateways = place_gateways(dir, &mut nodes, gateways, PortAllocation::Any)?;
                Placement::each(nodes, gateways, &|_, listen| Ok(Location::here(listen)))
            }
        }
    }

    /// Blocks traffic on exactly these links, and unblocks all others.
    pub fn cut(&self, links: BTreeSet<Link>) -> anyhow::Result<()> {
        match self {
            Network::Namespaces(namespaces) => namespaces.cut(&links),
            Network::Proxy(proxy) => {
                proxy.cut(links);
                Ok(())
            }
        }
    }
}
