//! Compares the address on which a node listens for its peers with the address that the peers use to connect to it.
//!
//! Invariant: if the two addresses differ, the node keeps running. At storage format level 5 or higher, it tells its
//! peers the new address. At lower levels it only reports the difference, because a proxy may forward from one address
//! to the other.

use std::net::SocketAddr;
use std::time::Duration;

use sequencer::Level;
use tokio::net::TcpStream;

use super::bootstrap::own_address;
use super::cluster_file::ClusterFile;
use super::data_dir::known_identity;
use super::membership::CachedPeers;
use crate::config::Config;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// If the configured peer address contradicts the node list in the data directory, describes the mismatch. Returns
/// `None` if there is none, or if the node can resolve it by announcing a new address.
pub fn peer_address_mismatch(config: &Config) -> Option<String> {
    let recorded = recorded_address(config).filter(|recorded| recorded.has_peers)?;
    describe_mismatch(config, &recorded.address).filter(|_| new_address(config).is_none())
}

/// The new address that this node must announce to its peers, if its configured address differs from the one that the
/// cluster has recorded.
pub(super) fn new_address(config: &Config) -> Option<String> {
    let recorded = recorded_address(config).filter(|recorded| recorded.level >= Level::FIFTH)?;
    describe_mismatch(config, &recorded.address)?;
    own_address(config).ok()
}

/// Logs a problem if the address that other nodes use for this node does not match this node's configuration. The peer
/// port must already be listening.
pub(super) fn report(config: &Config) {
    if let Some(address) = new_address(config) {
        return tracing::info!(address, "this node has a new address, and announces it to its peers");
    }
    let Some(recorded) = recorded_address(config).filter(|recorded| recorded.has_peers) else { return };
    let (listen, recorded) = (config.cluster.listen, recorded.address);
    if let Some(mismatch) = describe_mismatch(config, &recorded) {
        tracing::error!("{mismatch}");
    } else if !listener_accepts_address(listen, &recorded) {
        // This node does not listen on the address recorded for it. Since `cluster.address` is set, that address is
        // presumably forwarded to this node, but only a test connection can confirm it.
        tokio::spawn(async move {
            if let Ok(Err(error)) = tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(&recorded)).await {
                tracing::warn!(%error, "{}", unreachable_message(listen, &recorded));
            }
        });
    }
}

/// The address of a cluster node, as recorded in its data directory.
struct RecordedAddress {
    address: String,
    has_peers: bool,
    level: Level,
}

/// Reads this node's address from `peers.toml` if it has ever changed, and otherwise from `cluster.toml`.
fn recorded_address(config: &Config) -> Option<RecordedAddress> {
    let file = ClusterFile::read(&config.data_dir).ok().flatten()?;
    let identity = known_identity(&config.data_dir).ok().flatten()?;
    let cached = CachedPeers::read(&config.data_dir, file.cluster).ok().flatten().map(|cached| cached.list);
    let has_peers = cached.as_ref().map_or(file.nodes.len(), |list| list.nodes.len()) > 1;
    let nodes = cached.filter(|list| list.moved.contains(&identity.node)).map_or(file.nodes, |list| list.nodes);
    let address = nodes.into_iter().find(|one| one.node == identity.node)?.address;
    Some(RecordedAddress { address, has_peers, level: identity.level })
}

fn describe_mismatch(config: &Config, recorded: &str) -> Option<String> {
    let (listen, advertised) = (config.cluster.listen, &config.cluster.address);
    if advertised == recorded {
        None
    } else if !listener_accepts_address(listen, recorded) {
        Some(unreachable_message(listen, recorded))
    } else {
        (!advertised.is_empty()).then(|| {
            format!(
                "cluster.address is {advertised}, but the other nodes connect to this node at {recorded} \
                     (cluster.toml); a node's address can change only from format level 5 on"
            )
        })
    }
}

fn unreachable_message(listen: SocketAddr, recorded: &str) -> String {
    format!(
        "cluster.listen is {listen}, but the other nodes connect to this node at {recorded} (cluster.toml), \
             so they cannot reach it; listen on that address again, or forward it to this node and set \
             cluster.address to it"
    )
}

/// Whether a listener at `listen` accepts connections to `address`. If `address` has a host name, only the port is
/// compared.
fn listener_accepts_address(listen: SocketAddr, address: &str) -> bool {
    match address.parse::<SocketAddr>() {
        Ok(address) => address.port() == listen.port() && (listen.ip().is_unspecified() || listen.ip() == address.ip()),
        Err(_) => address.ends_with(&format!(":{}", listen.port())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_peer_address_is_reported_but_an_equivalent_address_is_not() {
        for (listen, advertised, recorded, named) in [
            ("10.0.0.1:7402", "", "10.0.0.1:7402", None),
            ("0.0.0.0:7402", "", "10.0.0.1:7402", None),
            ("0.0.0.0:7402", "", "node-1:7402", None),
            ("0.0.0.0:7402", "nat:9000", "nat:9000", None),
            ("10.0.0.1:7412", "", "10.0.0.1:7402", Some("cluster.listen is 10.0.0.1:7412")),
            ("10.0.0.2:7402", "", "10.0.0.1:7402", Some("cluster.listen is 10.0.0.2:7402")),
            ("0.0.0.0:7412", "", "node-1:7402", Some("cluster.listen is 0.0.0.0:7412")),
            ("0.0.0.0:7402", "node-9:7402", "node-1:7402", Some("cluster.address is node-9:7402")),
        ] {
            let mut config = Config::default();
            (config.cluster.listen, config.cluster.address) = (listen.parse().unwrap(), advertised.into());
            let found = describe_mismatch(&config, recorded);
            assert_eq!(found.as_deref().and_then(|words| words.split(',').next()), named, "{listen}, {recorded}");
            assert!(found.is_none_or(|words| words.contains(recorded)));
        }
    }
}
