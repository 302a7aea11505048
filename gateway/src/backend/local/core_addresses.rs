//! The addresses at which core nodes accept standalone gateways. They are cluster metadata, so any core can tell a
//! gateway where the others are.

use std::net::SocketAddr;

use logstore::id::NodeId;
use sequencer::Sequencer;

/// The name of the metadata item that holds a node's address for gateways.
pub(crate) fn metadata_key(node: NodeId) -> String {
    format!("core/{node}")
}

/// The current members of the cluster that accept gateways, with their addresses.
pub(crate) fn published(sequencer: &Sequencer) -> Vec<(NodeId, String)> {
    let facts = sequencer.facts();
    let members = sequencer.nodes().into_iter().map(|member| member.node);
    members.filter_map(|node| Some((node, facts.get(&metadata_key(node))?.to_owned()))).collect()
}

/// The address to publish for a listener. One that listens on all interfaces is published with the host of
/// `peer_address`, at which the other nodes reach this node.
pub(crate) fn advertised(listen: SocketAddr, peer_address: &str) -> String {
    match peer_address.rsplit_once(':') {
        Some((host, _)) if listen.ip().is_unspecified() => format!("{host}:{}", listen.port()),
        _ => listen.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_listener_is_advertised_with_the_host_that_peers_use() {
        let address = |listen: &str, peers| advertised(listen.parse().unwrap(), peers);
        assert_eq!(address("0.0.0.0:7403", "node-1.internal:7402"), "node-1.internal:7403");
        assert_eq!(address("[::]:7403", "[fd00::1]:7402"), "[fd00::1]:7403");
        assert_eq!(address("10.0.1.7:7403", "10.0.0.7:7402"), "10.0.1.7:7403");
    }
}
