//! Media storage: the nodes' directories or an S3-compatible store, reached through any node.
//!
//! | File | Contents |
//! |---|---|
//! | `directory` | atomic storage of uploads as files |
//! | `upload_lock` | the per-upload lock |
//! | `s3`, `s3_client`, `bucket_url`, `sigv4` | the S3 store, its connections, the address of its bucket, and its signatures |
//! | `sharing` | what keeps a restored cluster from deleting the files of its original |
//! | `signed_url` | signing and verification of the URLs given to clients |
//! | `call`, `nodes` | the call between processes, and the choice of the node to call |
//! | `layout` | the nodes that should have each file |
//! | `node_store` | the directory and the bucket as a store for the media service |
//! | `read_ahead` | the chunks of a download, several at a time from a slow store |
//! | `files` | downloads, uploads, replication and moves |

mod bucket_url;
mod call;
mod directory;
mod files;
mod layout;
mod node_store;
mod nodes;
mod read_ahead;
mod s3;
mod s3_client;
mod sharing;
mod signed_url;
mod sigv4;
mod upload_lock;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use fanout::service::MediaPolicy;
use logstore::id::HistoryId;
use reqwest::Url;
use sequencer::Clock;

use self::bucket_url::BucketUrl;
use self::directory::MediaDirectory;
use self::node_store::NodeStore;
use crate::config::{Config, MediaConfig, MediaStoreName, RoleName};

pub(crate) use call::{
    Action, CHUNK_BYTES, Chunks, FileCall, FileReply, FileResult, SignedFiles, no_such_media, unavailable,
};
pub(crate) use directory::UploadError;
pub use directory::stored_path;
pub(crate) use files::{Files, Upkeep};
pub(crate) use nodes::{Nodes, Peer, Peers, StoreKind};
pub(crate) use read_ahead::{ReadAhead, ReadAheadBudget};
pub(crate) use signed_url::{SignedUrlParams, UrlKey, content_disposition};

/// Opens the configured store. Returns `None` if media is disabled.
pub(crate) fn open(
    config: &Config,
    nodes: Nodes,
    key: UrlKey,
    http: SocketAddr,
    clock: Arc<dyn Clock>,
    history: HistoryId,
    is_trial: bool,
) -> std::io::Result<Option<Arc<NodeStore>>> {
    let bucket = match config.media.store {
        MediaStoreName::Off => return Ok(None),
        MediaStoreName::S3 => Some(s3::S3Store::open(&config.media, clock)?),
        MediaStoreName::Directory => None,
    };
    let configured = Some(config.media.directory.as_path()).filter(|dir| !dir.as_os_str().is_empty());
    if is_trial && configured.is_some_and(|dir| !dir.starts_with(&config.data_dir)) {
        return Err(std::io::Error::other(
            "media.directory may be the original's, so a trial needs it empty or within data_dir",
        ));
    }
    let _directory_lock = configured.map(|dir| sharing::lock_directory(dir, history)).transpose()?;
    let directory = Arc::new(MediaDirectory::open(&upload_directory_path(config), config.media.keep_free.0)?);
    let (url, relays_bucket) = (base_url(config, http), config.media.relay_s3);
    let claims = sharing::Claims::new(config.media.sweep_every.0, is_trial);
    let store = NodeStore { directory, _directory_lock, bucket, claims, relays_bucket, key, url, nodes };
    if store.url.is_none() && store.direct_bucket().is_none() {
        tracing::warn!(
            "uploads are disabled: set media.url to the URL at which clients reach {http}, or change media.store"
        );
    }
    Ok(Some(Arc::new(store)))
}

/// The URL at which clients reach this node's HTTP port. `None` if none is configured and the listen address is
/// unusable for remote clients.
pub(crate) fn base_url(config: &Config, http: SocketAddr) -> Option<String> {
    let takes_clients = config.has_role(RoleName::Gateway) && config.core.listen.is_none();
    let are_here = config.dev || takes_clients && config.listen.ip().is_loopback();
    match config.media.url.trim_end_matches('/') {
        "" if http.ip().is_unspecified() || http.ip().is_loopback() && !are_here => None,
        "" => Some(format!("{}://{http}", config.http_scheme())),
        said => Some(said.to_owned()),
    }
}

/// The origins of the media URLs that clients are given, separated by spaces, if the configuration names any. The S3
/// endpoint counts whatever the store is: a standalone gateway has none, and other nodes may have changed theirs.
pub(crate) fn configured_origin(media: &MediaConfig) -> Option<String> {
    let own = Url::parse(&media.url).ok().map(|url| url.origin().ascii_serialization());
    let bucket = BucketUrl::new(&media.s3.endpoint, &media.s3.bucket).ok().filter(|_| !media.relay_s3);
    let origins: Vec<String> = own.into_iter().chain(bucket.map(|url| url.origin)).collect();
    (media.store != MediaStoreName::Off && !origins.is_empty()).then(|| origins.join(" "))
}

/// Builds the media service's policy from the configuration.
pub(crate) fn policy(config: &Config, store: Arc<NodeStore>) -> MediaPolicy {
    let media = &config.media;
    MediaPolicy {
        store,
        types: media.types.clone(),
        url_lifetime: media.url_lifetime.0,
        unused_lifetime: media.unused_lifetime.0,
        sweep_every: media.sweep_every.0,
    }
}

/// The path of the node's media directory.
pub(crate) fn upload_directory_path(config: &Config) -> PathBuf {
    match &config.media.directory {
        said if said.as_os_str().is_empty() => config.data_dir.join("media"),
        said => said.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origin_of_an_s3_store_includes_a_virtual_hosted_bucket() {
        let mut media = MediaConfig::default();
        (media.s3.endpoint, media.s3.bucket) = ("https://{bucket}.s3.example:443/".into(), "files".into());
        assert_eq!(configured_origin(&media).as_deref(), Some("https://files.s3.example"));
        media.relay_s3 = true;
        assert_eq!(configured_origin(&media), None);
    }

    #[test]
    fn an_address_that_clients_cannot_reach_is_not_advertised() {
        let base = |listen: &str, http: &str, url: &str| {
            let mut config = Config { listen: listen.parse().unwrap(), ..Config::default() };
            config.media.url = url.into();
            base_url(&config, http.parse().unwrap())
        };
        let (here, elsewhere, any) = ("127.0.0.1:7400", "10.0.0.7:7400", "0.0.0.0:7400");
        assert_eq!(base(here, "127.0.0.1:7401", "").as_deref(), Some("http://127.0.0.1:7401"));
        assert_eq!(base(any, "10.0.0.7:7401", "").as_deref(), Some("http://10.0.0.7:7401"));
        for (listen, http) in [(elsewhere, "127.0.0.1:7401"), (any, "[::1]:7401"), (elsewhere, "0.0.0.0:7401")] {
            assert_eq!(base(listen, http, ""), None, "{listen} {http}");
            assert_eq!(base(listen, http, "https://im.example.org/").as_deref(), Some("https://im.example.org"));
        }
    }

    #[test]
    fn a_core_behind_standalone_gateways_cannot_derive_a_media_url() {
        let mut config = Config::default();
        config.core.listen = Some("127.0.0.1:7403".parse().unwrap());
        let http = "127.0.0.1:7401".parse().unwrap();
        assert_eq!(base_url(&config, http), None);
        config.dev = true;
        assert!(base_url(&config, http).is_some());
    }
}
