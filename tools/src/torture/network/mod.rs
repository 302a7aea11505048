//! What lies between nodes that are tortured, and can be cut: network namespaces of the command's own, in which packets are lost; where there can
//! be none, a proxy in this process.
//!
//! What always holds: nothing is spoken to but loopback and these namespaces, and the machine's own network stays as it is.

mod carrier;
mod doors;
mod home;
mod namespace;
mod namespaces;
mod wires;

use std::collections::BTreeSet;
use std::path::Path;

use sequencer::Level;

use crate::bench::nodes::{Wanted, place_gateways, place_gateways_with, prepare, prepare_with, secure};
use crate::bench::ports::Ports;
pub use home::{Home, Settled};
use namespaces::Namespaces;
use wires::Wires;

/// From one node to another, by their numbers.
pub type Way = (u16, u16);

/// What nodes are connected by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// A network namespace each: needs root, `ip` and `nft`.
    Namespaces,
    /// A proxy of this process.
    Proxy,
}

/// All ways between the nodes, and to them from gateways of their own. They end when it is dropped.
pub enum Network {
    /// Of packets.
    Namespaces(Namespaces),
    /// Of bytes.
    Proxy(Wires),
}

impl Network {
    /// For so many processes: of the kind that is asked for, or else namespaces, if they can be made. Says which it is.
    pub fn create(asked: Option<Kind>, processes: u16) -> anyhow::Result<Network> {
        let namespaces = match asked {
            Some(Kind::Proxy) => Err(anyhow::anyhow!("as asked")),
            _ => Namespaces::create(processes),
        };
        match namespaces {
            Err(why) if asked == Some(Kind::Namespaces) => Err(why.context("there can be no network namespaces")),
            Err(why) => {
                eprintln!("torture: nodes reach each other through a proxy ({why:#})");
                Ok(Network::Proxy(Wires::new()?))
            }
            Ok(namespaces) => {
                eprintln!("torture: nodes have a network namespace each");
                Ok(Network::Namespaces(namespaces))
            }
        }
    }

    /// Lays out so many nodes and gateways in a directory, so that they find each other here.
    pub fn settle(&self, dir: &Path, nodes: u16, gateways: u16, level: Level) -> anyhow::Result<Settled> {
        let wanted = Wanted { level, ..Wanted::dev(nodes) };
        match self {
            Network::Namespaces(namespaces) => {
                let mut nodes = prepare(dir, Wanted { peers: Some(namespaces::address), ..wanted })?;
                let takes = |at| Ok(namespaces::gateways_address(at));
                let mut gateways = place_gateways_with(dir, &mut nodes, gateways, Ports::Any, &takes)?;
                secure(dir, &mut nodes, &mut gateways)?;
                Settled::each(nodes, gateways, &|number, listen| namespaces.home(number, listen))
            }
            Network::Proxy(wires) => {
                let lay = |from, to, listens| Ok(wires.lay((u16::try_from(from)?, u16::try_from(to)?), listens)?);
                let mut nodes = prepare_with(dir, wanted, &lay)?;
                let gateways = place_gateways(dir, &mut nodes, gateways, Ports::Any)?;
                Settled::each(nodes, gateways, &|_, listen| Ok(Home::here(listen)))
            }
        }
    }

    /// Cuts these ways, and no others.
    pub fn cut(&self, ways: BTreeSet<Way>) -> anyhow::Result<()> {
        match self {
            Network::Namespaces(namespaces) => namespaces.cut(&ways),
            Network::Proxy(wires) => {
                wires.cut(ways);
                Ok(())
            }
        }
    }
}
