//! The address of a core node, as a gateway knows it: from its configuration, or from another core node.
//!
//! Invariant: without certificates, a gateway connects only to loopback addresses, wherever an address came from.

use std::fmt;
use std::net::SocketAddr;

use logstore::id::NodeId;
use sequencer::{PeerTls, Sequencer};
use tonic::Status;

use super::proto;
use crate::backend::local::core_addresses;

/// Where a gateway can reach a core node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CoreAddress {
    /// An address from the gateway's configuration.
    Seed(SocketAddr),
    /// A `host:port` from the gateway's configuration.
    NamedSeed(String),
    /// The `host:port` that a node has published in the cluster.
    Published(NodeId, String),
}

impl CoreAddress {
    /// The id of the node at this address, if it is known without connecting.
    pub(crate) fn node(&self) -> Option<NodeId> {
        match self {
            CoreAddress::Seed(_) | CoreAddress::NamedSeed(_) => None,
            CoreAddress::Published(node, _) => Some(*node),
        }
    }

    /// Returns the socket addresses to try. A host name is looked up on every call.
    pub(super) async fn resolve(&self, has_tls: bool) -> Result<Vec<SocketAddr>, Status> {
        let address = match self {
            CoreAddress::Seed(address) => return Ok(vec![*address]),
            CoreAddress::NamedSeed(address) | CoreAddress::Published(_, address) => address,
        };
        let found = tokio::net::lookup_host(address.as_str()).await;
        let found = found.map_err(|error| Status::unavailable(format!("cannot resolve {address}: {error}")))?;
        Ok(found.filter(|found| has_tls || found.ip().is_loopback()).collect())
    }

    /// The name for which the core node's certificate must be valid.
    pub(super) fn certificate_name(&self) -> String {
        match self {
            CoreAddress::Seed(address) => address.ip().to_string(),
            CoreAddress::NamedSeed(address) => {
                address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host).trim_matches(['[', ']']).to_owned()
            }
            CoreAddress::Published(node, _) => PeerTls::name_of(*node),
        }
    }
}

impl fmt::Display for CoreAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CoreAddress::Seed(address) => write!(f, "{address}"),
            CoreAddress::NamedSeed(address) | CoreAddress::Published(_, address) => f.write_str(address),
        }
    }
}

/// Encodes the addresses at which the cluster's nodes accept gateways.
pub(super) fn encode_cores(sequencer: &Sequencer) -> Vec<proto::CoreAddress> {
    let published = core_addresses::published(sequencer).into_iter();
    published.map(|(node, address)| proto::CoreAddress { node: node.0, address }).collect()
}

pub(super) fn decode_cores(cores: Vec<proto::CoreAddress>) -> Vec<CoreAddress> {
    cores.into_iter().map(|core| CoreAddress::Published(NodeId(core.node), core.address)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_published_address_outside_loopback_is_used_only_with_certificates() {
        let core = CoreAddress::Published(NodeId(2), "192.0.2.7:7403".into());
        assert!(core.resolve(false).await.unwrap().is_empty());
        assert_eq!(core.resolve(true).await.unwrap().len(), 1);
    }
}
