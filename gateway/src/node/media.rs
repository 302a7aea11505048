//! Media setup for a node: connects the configured store, the media service, the other nodes and the HTTP port.

use std::sync::{Arc, Weak};
use std::time::Duration;

use fanout::service::Services;
use logstore::id::NodeId;
use sequencer::Sequencer;

use super::data_dir::is_trial;
use super::error::StartError;
use super::http_server::HttpServer;
use crate::backend::link::FilePeers;
use crate::backend::local::about::NodeInfo;
use crate::config::Config;
use crate::media::{self, Files, Nodes, StoreKind, Upkeep, UrlKey};

/// Interval at which a node checks whether its files have moved to S3, or have got their first copies.
const FILES_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Opens the media store and starts serving it. Returns `None` if media is disabled.
pub(super) fn start_media_store(
    config: &Config,
    key: UrlKey,
    node: NodeId,
    sequencer: &Arc<Sequencer>,
    services: &Services,
    http: &HttpServer,
) -> Result<Option<Arc<Files>>, StartError> {
    let nodes = Nodes::new(node, sequencer, Box::new(FilePeers::new(sequencer)));
    let history = sequencer.history();
    let opened =
        media::open(config, nodes, key, http.addr, sequencer.clock(), history, is_trial(history)).map_err(|error| {
            StartError::new(
                format!("cannot open the media store: {error}"),
                "correct [media] in the configuration, or set media.store = \"off\"",
            )
        })?;
    let attach = |files| sequencer.attach_media(Box::new(Upkeep { service: Arc::downgrade(&services.media), files }));
    let Some(store) = opened else {
        attach(Weak::new());
        return Ok(None);
    };
    services.media.keep_by(media::policy(config, store.clone()));
    let files = Files::new(store, services.media.clone());
    attach(Arc::downgrade(&files));
    http.spawn_until_closed(Files::remove_strays_every(Arc::downgrade(&files), config.media.sweep_every.0));
    http.spawn_until_closed(Files::watch_bucket(Arc::downgrade(&files)));
    if !sequencer.nodes().is_empty() {
        http.spawn_until_closed(Files::keep_up(Arc::downgrade(&files), config.media.sweep_every.0));
    }
    Ok(Some(files))
}

/// Publishes the node's metadata with its kind of store. Does so again once its files have their first copies, and once
/// the last of them has moved to S3.
pub(super) async fn publish_metadata(about: NodeInfo, sequencer: Weak<Sequencer>, files: Weak<Files>) {
    loop {
        let store = match files.upgrade() {
            None => None,
            Some(files) if !files.has_bucket() => Some(StoreKind::Directory),
            Some(files) if files.has_local_files().await == Ok(false) => Some(StoreKind::S3),
            Some(_) => Some(StoreKind::Mixed),
        };
        let may_have_only_copies = match files.upgrade() {
            None => false,
            Some(files) => files.may_have_only_copies().await,
        };
        let has_only_copies = about.clone().publish(store, may_have_only_copies, sequencer.clone()).await;
        if store != Some(StoreKind::Mixed) && !has_only_copies {
            return;
        }
        tokio::time::sleep(FILES_POLL_INTERVAL).await;
        if files.strong_count() == 0 {
            return;
        }
    }
}
