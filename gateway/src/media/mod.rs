//! Media storage: either a local directory that the node serves itself, or an S3-compatible store.
//!
//! | File | Contents |
//! |---|---|
//! | `directory` | atomic storage of uploads as files |
//! | `upload_lock` | the per-upload lock |
//! | `signed_url` | signing and verification of the URLs given to clients |
//! | `local_store` | the local directory as a store for the media service |
//! | `s3`, `bucket_url`, `sigv4` | the S3 store, the address of its bucket, and its signatures |

mod bucket_url;
mod directory;
mod local_store;
mod s3;
mod signed_url;
mod sigv4;
mod upload_lock;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use fanout::media_store::MediaStore;
use fanout::service::MediaPolicy;
use logstore::id::NodeId;
use reqwest::Url;
use sequencer::Clock;

use self::bucket_url::BucketUrl;
use self::directory::MediaDirectory;
use crate::config::{Config, MediaConfig, MediaStoreName, RoleName};

pub(crate) use directory::{PartialUpload, StoredFile, UploadError};
pub(crate) use local_store::{HttpReachability, LocalStore, NodeAddressLookup, run_blocking};
pub(crate) use signed_url::{BadUrl, SignedUrlParams, UrlKey, content_disposition};

/// A process's media store.
#[derive(Clone)]
pub(crate) struct MediaStorage {
    pub(crate) store: Arc<dyn MediaStore>,
    /// The local media store that this process serves on its own HTTP port, if any.
    pub(crate) local_store: Option<Arc<LocalStore>>,
}

/// Opens the configured store. Returns `None` if media is disabled.
pub(crate) fn open(
    config: &Config,
    node: NodeId,
    key: UrlKey,
    http: SocketAddr,
    clock: Arc<dyn Clock>,
    addresses: Option<NodeAddressLookup>,
) -> std::io::Result<Option<MediaStorage>> {
    match config.media.store {
        MediaStoreName::Off => Ok(None),
        MediaStoreName::S3 => {
            Ok(Some(MediaStorage { store: Arc::new(s3::S3Store::open(&config.media.s3, clock)?), local_store: None }))
        }
        MediaStoreName::Directory => {
            let directory = MediaDirectory::open(&upload_directory_path(config), config.media.keep_free.0)?;
            let here = base_url(config, http).map_or(HttpReachability::Unadvertised, HttpReachability::At);
            if here == HttpReachability::Unadvertised {
                tracing::warn!(
                    "uploads are disabled: set media.url to the URL at which clients reach {http}, or change \
                     media.store"
                );
            }
            let local_store = Arc::new(LocalStore::new(directory, node, key, here, addresses));
            Ok(Some(MediaStorage { store: local_store.clone(), local_store: Some(local_store) }))
        }
    }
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

/// The origin of the media URLs that clients are given, if the configuration names one.
pub(crate) fn configured_origin(media: &MediaConfig) -> Option<String> {
    match media.store {
        MediaStoreName::Off => None,
        MediaStoreName::S3 => BucketUrl::new(&media.s3.endpoint, &media.s3.bucket).ok().map(|url| url.origin),
        MediaStoreName::Directory => Url::parse(&media.url).ok().map(|url| url.origin().ascii_serialization()),
    }
}

/// Builds the media service's policy from the configuration.
pub(crate) fn policy(config: &Config, storage: &MediaStorage) -> MediaPolicy {
    let media = &config.media;
    MediaPolicy {
        store: storage.store.clone(),
        types: media.types.clone(),
        url_lifetime: media.url_lifetime.0,
        unused_lifetime: media.unused_lifetime.0,
        sweep_every: media.sweep_every.0,
    }
}

/// The path of the upload directory, used when `media.store` is a local directory.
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
        assert_eq!(configured_origin(&media), None);
        media.store = MediaStoreName::S3;
        assert_eq!(configured_origin(&media).as_deref(), Some("https://files.s3.example"));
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
