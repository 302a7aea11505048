//! A network with one namespace per node, and another for the bridge between them.
//!
//! ```text
//! node 1   10.213.0.1 ---+
//! node 2   10.213.0.2 ---+--- bridge
//! node 3   10.213.0.3 ---+
//! ```
//!
//! Invariants: packets are dropped silently at the receiver, because a sender would notice its own firewall dropping
//! them. The addresses exist only in these namespaces, so concurrent runs can use the same ones.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::Context;

use super::namespace::Namespace;
use super::port_forward::PortForwards;
use super::{Link, Location};

/// The port on which a node accepts other nodes. Each node has its own IP address.
const PEER_PORT: u16 = 7402;
/// The port on which a node accepts gateways.
const GATEWAYS_PORT: u16 = 7403;
/// The number that identifies the network namespace of the bridge between the nodes.
const BRIDGE_NAMESPACE_NUMBER: u16 = 0;

/// The nftables rules of a node, which drop all packets from the addresses in the set named `cut`.
const FIREWALL_RULES: &str = "
    table inet torture {
        set cut { type ipv4_addr; }
        chain arriving {
            type filter hook input priority 0;
            ip saddr @cut drop;
        }
    }";

/// The network namespaces of a run. The kernel removes each when its last process exits.
pub struct Namespaces {
    nodes: Vec<Arc<Namespace>>,
    forwards: PortForwards,
    _bridge: Namespace,
}

/// Returns the peer address of the node at index `at`, counted from 0.
pub fn address(at: u16) -> SocketAddr {
    (node_ip(at + 1), PEER_PORT).into()
}

/// Returns the address at which the node at index `at` accepts connections from standalone gateways.
pub fn gateway_link_address(at: u16) -> SocketAddr {
    (node_ip(at + 1), GATEWAYS_PORT).into()
}

/// Returns the IP address of the node with this number.
fn node_ip(node: u16) -> Ipv4Addr {
    let [high, low] = node.to_be_bytes();
    Ipv4Addr::new(10, 213, high, low)
}

impl Namespaces {
    /// Creates network namespaces that can all reach each other. `nodes` is their total number: the first are for
    /// nodes, and the rest for gateways.
    pub fn create(nodes: u16) -> anyhow::Result<Namespaces> {
        let bridge = Namespace::create(BRIDGE_NAMESPACE_NUMBER)?;
        bridge.ip("link add bridge type bridge\nlink set bridge up\n")?;
        let nodes = (1..=nodes)
            .map(|node| create_bridged_namespace(node, &bridge).map(Arc::new))
            .collect::<anyhow::Result<_>>()?;
        Ok(Namespaces { nodes, forwards: PortForwards::new()?, _bridge: bridge })
    }

    /// Returns the location of a node that listens for clients at `listen` inside its namespace.
    pub fn location(&self, node: u16, listen: SocketAddr) -> anyhow::Result<Location> {
        let namespace = self.nodes.get(usize::from(node) - 1).context("the network has no namespace for this node")?;
        let forward = self.forwards.open(namespace.clone(), listen)?;
        Ok(Location { namespace: Some(namespace.clone()), listen: forward })
    }

    /// Blocks traffic on exactly these links, and unblocks all others.
    pub fn cut(&self, links: &BTreeSet<Link>) -> anyhow::Result<()> {
        self.nodes.iter().zip(1..).try_for_each(|(namespace, node)| {
            let unheard = links.iter().filter(|(_, to)| *to == node);
            let add = unheard.map(|(from, _)| format!("add element inet torture cut {{ {} }}\n", node_ip(*from)));
            namespace.nft(&format!("flush set inet torture cut\n{}", add.collect::<String>()))
        })
    }
}

/// Creates a node's namespace, with a veth link to the bridge.
fn create_bridged_namespace(node: u16, bridge: &Namespace) -> anyhow::Result<Namespace> {
    let namespace = Namespace::create(node)?;
    let (path, address) = (namespace.path(), node_ip(node));
    bridge.ip(&format!(
        "link add node-{node} type veth peer name eth0 netns {}\nlink set node-{node} master bridge up\n",
        path.display()
    ))?;
    namespace.ip(&format!("link set lo up\naddress add {address}/16 dev eth0\nlink set eth0 up\n"))?;
    namespace.nft(FIREWALL_RULES)?;
    Ok(namespace)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use skein_test_support::TIMEOUT;

    use super::*;

    /// Whether a byte written to `from` arrives at `to` within `timeout`.
    fn byte_arrives(from: &mut TcpStream, to: &mut TcpStream, timeout: Duration) -> bool {
        to.set_read_timeout(Some(timeout)).unwrap();
        from.write_all(b"x").unwrap();
        to.read_exact(&mut [0]).is_ok()
    }

    #[test]
    fn a_cut_link_delivers_after_healing_and_a_forwarded_port_reaches_loopback() {
        let Ok(namespaces) = Namespaces::create(2) else {
            return eprintln!("skipped: there can be no network namespaces here");
        };
        let nodes = &namespaces.nodes;
        let listener = nodes[1].inside(|| Ok(TcpListener::bind(address(1))?)).unwrap();
        let mut one = nodes[0].inside(|| Ok(TcpStream::connect(address(1))?)).unwrap();
        let (mut two, _) = listener.accept().unwrap();
        assert!(byte_arrives(&mut one, &mut two, TIMEOUT) && byte_arrives(&mut two, &mut one, TIMEOUT));
        namespaces.cut(&[(1, 2)].into()).unwrap();
        assert!(
            !byte_arrives(&mut one, &mut two, Duration::from_millis(300)) && byte_arrives(&mut two, &mut one, TIMEOUT)
        );
        namespaces.cut(&BTreeSet::new()).unwrap();
        two.set_read_timeout(Some(TIMEOUT)).unwrap();
        two.read_exact(&mut [0]).unwrap();

        let inner = nodes[0].inside(|| Ok(TcpListener::bind("127.0.0.1:0")?)).unwrap();
        let location = namespaces.location(1, inner.local_addr().unwrap()).unwrap();
        let mut client = TcpStream::connect(location.listen).unwrap();
        let (mut server, _) = inner.accept().unwrap();
        assert!(byte_arrives(&mut client, &mut server, TIMEOUT) && byte_arrives(&mut server, &mut client, TIMEOUT));
    }
}
