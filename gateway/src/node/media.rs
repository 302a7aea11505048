//! Media setup for a node: connects the configured store, the media service and, for a local directory, the HTTP port.

use std::net::SocketAddr;
use std::sync::Arc;

use fanout::service::Services;
use logstore::id::NodeId;
use sequencer::{Clock, Sequencer};

use super::error::StartError;
use crate::backend::local::about::NodeMetadata;
use crate::config::Config;
use crate::edge::http::{LocalMedia, Transfers};
use crate::media::{self, Address, LocalStore, NodeAddressLookup, UrlKey};

/// Opens the media store and starts serving it. Returns the store if it is a local directory.
pub(super) fn start_media_store(
    config: &Config,
    key: UrlKey,
    node: NodeId,
    http: SocketAddr,
    sequencer: &Arc<Sequencer>,
    services: &Services,
    transfers: &Transfers,
) -> Result<Option<Arc<LocalStore>>, StartError> {
    let (clock, among): (Arc<dyn Clock>, _) = (sequencer.clock(), Arc::downgrade(sequencer));
    let addresses = move |place| among.upgrade().map_or(Address::Away, |sequencer| locate(place, node, &sequencer));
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
fn locate(place: NodeId, here: NodeId, sequencer: &Sequencer) -> Address {
    match sequencer.cluster_map().map_or(Some(place), |map| map.media_holder(place)) {
        None => Address::GivenUp,
        Some(holder) if holder == here => Address::Inherited,
        Some(holder) => address_of(holder, sequencer),
    }
}

/// Returns the base URL at which clients reach another node's HTTP port, according to the metadata that the node
/// published.
fn address_of(node: NodeId, sequencer: &Sequencer) -> Address {
    match NodeMetadata::of(node, sequencer) {
        // The node's software version is empty if it has just started and has not published its metadata yet.
        known if known.version.is_empty() || !sequencer.hears(node) => Address::Away,
        known if known.media.is_empty() => Address::Unadvertised,
        known => Address::At(known.media),
    }
}
