//! Exchanges gateway listings between a standalone gateway and the core node from which it receives live deliveries.

use std::sync::{Arc, Weak};

use super::RemoteCore;
use crate::backend::GatewayHandle;
use crate::backend::ipconf::{EXCHANGE_TIMEOUT, GatewayDirectory, REFRESH_INTERVAL};

impl<G: GatewayHandle> RemoteCore<G> {
    /// Exchanges gateway listings with the core nodes at regular intervals, for as long as `cores` exists.
    pub(crate) async fn run_gateway_listing_exchange_loop(cores: Weak<Self>, directory: Arc<GatewayDirectory>) {
        while let Some(cores) = cores.upgrade() {
            let next = tokio::time::Instant::now() + REFRESH_INTERVAL;
            // Wait for the link to a core node, so that the gateway sends its listing (its entry in the list of
            // gateways offered to clients) as soon as it has connected.
            if cores.wait_for_link(next).await.is_some() {
                cores.exchange_listings(&directory).await;
            }
            drop(cores);
            tokio::time::sleep_until(next).await;
        }
    }

    /// Exchanges gateway listings with the core node once, with a timeout. After a failure, the known listings remain
    /// until they expire.
    pub(crate) async fn exchange_listings(&self, directory: &GatewayDirectory) {
        let Some(link) = self.current_link() else { return };
        if let Ok(Err(status)) = tokio::time::timeout(EXCHANGE_TIMEOUT, link.exchange_listings(directory)).await {
            tracing::debug!(error = status.message(), "cannot fetch the gateways that the core node knows");
        }
    }
}
