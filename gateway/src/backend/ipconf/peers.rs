//! The exchange of listings (reports of gateway addresses and load) between the nodes of a cluster. Each node asks
//! every other node for its first-hand listings: those that it got directly from a gateway.

use std::sync::{Arc, Weak};
use std::time::Instant;

use bytes::Bytes;
use logstore::id::NodeId;
use prost::Message;
use tokio::task::JoinSet;

use super::{EXCHANGE_TIMEOUT, ListingSource, REFRESH_INTERVAL};
use crate::backend::link::proto;
use crate::backend::local::LocalCore;

/// The request for a node's listings. It is an operation number without a body, and no client operation may use it.
pub(crate) const LISTINGS_REQUEST: [u8; 2] = 970u16.to_le_bytes();

/// Answers a [`LISTINGS_REQUEST`].
pub(crate) fn listings_for_peer(core: &LocalCore) -> Bytes {
    core.directory.own_and_received_listings(&[ListingSource::FirstHand], Instant::now()).encode_to_vec().into()
}

/// Keeps this node's gateway directory up to date with the other nodes' listings (reports of gateway addresses and
/// load), for as long as the `LocalCore` exists. A slow node does not delay the requests to the others.
pub(crate) async fn fetch_listings_from_peers(core: Weak<LocalCore>) {
    let mut requests = JoinSet::new();
    while let Some(core) = core.upgrade() {
        while requests.try_join_next().is_some() {}
        for node in core.sequencer().nodes().into_iter().map(|peer| peer.node) {
            if node != core.about().node() && core.sequencer().hears(node) {
                requests.spawn(tokio::time::timeout(EXCHANGE_TIMEOUT, fetch_listings(core.clone(), node)));
            }
        }
        drop(core);
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

async fn fetch_listings(core: Arc<LocalCore>, node: NodeId) {
    // Count the listings' ages from the start of the request, so that a delayed reply does not extend their lifetime.
    let began = Instant::now();
    let reply = core.sequencer().ask_node(node, Bytes::from_static(&LISTINGS_REQUEST)).await;
    match reply.and_then(|reply| proto::Listings::decode(reply).map_err(|error| error.to_string())) {
        Ok(reply) => core.directory.record(reply.listings, ListingSource::Relayed, began),
        Err(error) => tracing::debug!(node = node.0, error, "cannot fetch the gateways that a node knows"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::operation::Operation;

    #[test]
    fn no_client_operation_has_the_number_of_the_listings_request() {
        assert_eq!(Operation::from_number(u16::from_le_bytes(LISTINGS_REQUEST)), None);
    }
}
