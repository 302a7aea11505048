//! The local media store: a node's directory of uploads, served by its own HTTP port.
//!
//! Invariants:
//!
//! - A file is stored on the node where its upload was requested. Once that node is removed, the node chosen as its
//!   successor has the file.
//! - Any node can sign URLs for any other, because they share the key.
//! - No URL is signed for a node that is known to be unreachable.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use fanout::media_store::{Busy, MediaStore, SignedRequest};
use fanout::{Code, RequestError};
use logstore::id::{MediaId, NodeId, TimeMs};
use sequencer::MediaAbout;

use super::directory::MediaDirectory;
use super::signed_url::UrlKey;

/// A function that, given another node's id, returns the address from which clients download the files uploaded to that
/// node.
pub(crate) type NodeAddressLookup = Arc<dyn Fn(NodeId) -> HttpReachability + Send + Sync>;

/// Whether clients can reach a node's HTTP port to transfer media files, and if so at which URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HttpReachability {
    /// The node that stores the media is reachable at this base URL.
    At(String),
    /// No base URL is configured for reaching the node.
    Unadvertised,
    /// The node that stores the media is not responding to the other nodes of the cluster.
    Away,
    /// The node that stored the file was removed from the cluster, and the local node has taken over its media files.
    Inherited,
    /// The node was removed from the cluster, and no other node took over its media files.
    GivenUp,
}

/// How long a client is asked to wait before retrying when the node that stores a file is down.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The media directory and the addresses at which it is served.
pub(crate) struct LocalStore {
    pub(crate) directory: Arc<MediaDirectory>,
    pub(crate) key: UrlKey,
    node: NodeId,
    /// The base URL at which clients reach this node's HTTP port, if the node has such a URL.
    here: HttpReachability,
    /// Looks up other nodes' addresses. `None` if the node is not part of a cluster.
    others: Option<NodeAddressLookup>,
}

impl LocalStore {
    /// Creates a node's local store.
    pub(crate) fn new(
        directory: MediaDirectory,
        node: NodeId,
        key: UrlKey,
        here: HttpReachability,
        others: Option<NodeAddressLookup>,
    ) -> LocalStore {
        LocalStore { directory: Arc::new(directory), key, node, here, others }
    }

    fn base_url_of(&self, node: NodeId) -> Result<String, RequestError> {
        let address = match &self.others {
            Some(others) if node != self.node => others(node),
            _ if self.holds(node) => self.here.clone(),
            _ => HttpReachability::Away,
        };
        match address {
            HttpReachability::Inherited => self.base_url_of(self.node),
            HttpReachability::GivenUp => {
                let why = format!("this file was stored on node {node}, which was removed together with its files");
                Err(RequestError::new(Code::NoSuchMedia, why))
            }
            HttpReachability::At(base) => Ok(base),
            HttpReachability::Unadvertised => {
                let why = format!("node {node} cannot transfer files: its media.url is not set");
                Err(RequestError::new(Code::NotAllowed, why))
            }
            HttpReachability::Away => Err(RequestError::later(
                Code::Busy,
                format!("node {node}, which stores this file, is unavailable"),
                RETRY_AFTER,
            )),
        }
    }
}

impl MediaStore for LocalStore {
    fn place(&self) -> NodeId {
        self.node
    }

    fn holds(&self, place: NodeId) -> bool {
        match &self.others {
            _ if place == self.node => true,
            // Any node may garbage-collect a file whose loss the operator has accepted, since only the file's state row
            // is left to delete.
            Some(others) => matches!(others(place), HttpReachability::Inherited | HttpReachability::GivenUp),
            // A file recorded with node id 0 is in an S3 bucket, so it is never in this store.
            None => place != NodeId(0),
        }
    }

    fn upload(&self, media: MediaId, about: &MediaAbout, expires: TimeMs) -> Result<SignedRequest, RequestError> {
        let headers =
            vec![("content-type".into(), about.mime.clone()), ("content-length".into(), about.size.to_string())];
        let url = format!("{}{}", self.base_url_of(self.node)?, self.key.upload(media, about, expires));
        Ok(SignedRequest { method: "PUT", url, headers, expires })
    }

    fn download(
        &self,
        place: NodeId,
        media: MediaId,
        about: &MediaAbout,
        expires: TimeMs,
    ) -> Result<SignedRequest, RequestError> {
        let url = format!("{}{}", self.base_url_of(place)?, self.key.download(media, about, expires));
        Ok(SignedRequest { method: "GET", url, headers: Vec::new(), expires })
    }

    fn has<'a>(&'a self, media: MediaId, _about: &'a MediaAbout) -> Busy<'a, bool> {
        let directory = self.directory.clone();
        Box::pin(run_blocking(move || Ok(directory.find(media)?.is_some())))
    }

    fn remove(&self, media: MediaId) -> Busy<'_, ()> {
        let directory = self.directory.clone();
        Box::pin(run_blocking(move || directory.remove(media)))
    }
}

/// Runs blocking work on the blocking thread pool.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
