//! Media setup for a node: connects the configured store, the media service and, for a local directory, the HTTP port.

use std::net::SocketAddr;
use std::sync::Arc;

use fanout::service::Services;
use logstore::id::NodeId;
use sequencer::{Clock, Sequencer};

use super::error::StartError;
use crate::backend::local::about::NodeMetadata;
use crate::config::Config;
use crate::edge::http::{LocalMedia, MediaTransferState};
use crate::media::{self, HttpReachability, LocalStore, NodeAddressLookup, UrlKey};

/// Opens the media store and starts serving it. Returns the store if it is a local directory.
pub(super) fn start_media_store(
    config: &Config,
    key: UrlKey,
    node: NodeId,
    http: SocketAddr,
    sequencer: &Arc<Sequencer>,
    services: &Services,
    transfers: &MediaTransferState,
) -> Result<Option<Arc<LocalStore>>, StartError> {
    let (clock, among): (Arc<dyn Clock>, _) = (sequencer.clock(), Arc::downgrade(sequencer));
    let addresses = move |place| {
        among.upgrade().map_or(HttpReachability::Away, |sequencer| media_holder_address(place, node, &sequencer))
    };
    let addresses = (!sequencer.nodes().is_empty()).then(|| Arc::new(addresses) as NodeAddressLookup);
    let opened = media::open(config, node, key, http, clock.clone(), addresses);
    let opened = opened.map_err(|error| {
        StartError::new(
            format!("cannot open the media store: {error}"),
            "correct [media] in the configuration, or set media.store = \"off\"",
        )
    })?;
    let Some(storage) = opened else { return Ok(None) };
    services.media.keep_by(media::policy(config, &storage));
    if let Some(local_store) = storage.local_store.clone() {
        transfers.serve(LocalMedia { local_store, media: services.media.clone(), clock });
    }
    Ok(storage.local_store)
}

/// Returns the address from which clients download the files that were uploaded to the node `place`. `here` is this
/// node's id.
fn media_holder_address(place: NodeId, here: NodeId, sequencer: &Sequencer) -> HttpReachability {
    match sequencer.cluster_map().map_or(Some(place), |map| map.media_holder(place)) {
        None => HttpReachability::GivenUp,
        Some(holder) if holder == here => HttpReachability::Inherited,
        Some(holder) => node_http_address(holder, sequencer),
    }
}

/// Returns the base URL at which clients reach another node's HTTP port, according to the metadata that the node
/// published.
fn node_http_address(node: NodeId, sequencer: &Sequencer) -> HttpReachability {
    match NodeMetadata::of(node, sequencer) {
        // The node's software version is empty if it has just started and has not published its metadata yet.
        known if known.version.is_empty() || !sequencer.hears(node) => HttpReachability::Away,
        known if known.media.is_empty() => HttpReachability::Unadvertised,
        known => HttpReachability::At(known.media),
    }
}
