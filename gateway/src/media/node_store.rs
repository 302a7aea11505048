//! A node's directory and its S3 bucket, if it has one, as the store of the media service.
//!
//! Invariants:
//!
//! - A URL that one node signs is valid on every node, because they share the key.
//! - A file that has moved to the bucket keeps its place in the log. So once any node has a bucket, only such a node may
//!   record that a file is gone.

use std::io;
use std::sync::Arc;

use fanout::media_store::{Busy, MediaStore, SignedRequest};
use fanout::{Code, RequestError};
use futures::future::join_all;
use logstore::id::{MediaId, NodeId, TimeMs};
use sequencer::MediaAbout;
use sequencer::state::MediaRow;

use super::call::{Action, FileCall};
use super::directory::MediaDirectory;
use super::nodes::{BUCKET, Nodes};
use super::s3::S3Store;
use super::sharing::{Claims, DirectoryLock};
use super::signed_url::UrlKey;

pub(crate) struct NodeStore {
    /// With a bucket, it holds only relayed uploads in progress, and files that have not been moved yet.
    pub(super) directory: Arc<MediaDirectory>,
    pub(super) _directory_lock: Option<DirectoryLock>,
    pub(super) bucket: Option<S3Store>,
    pub(super) claims: Claims,
    /// Whether clients reach the bucket through the nodes.
    pub(super) relays_bucket: bool,
    pub(super) key: UrlKey,
    /// The base URL that this node gives to clients.
    pub(super) url: Option<String>,
    pub(super) nodes: Nodes,
}

impl NodeStore {
    /// Runs `work` on the blocking thread pool.
    pub(super) async fn in_directory<T: Send + 'static, E: From<io::Error> + Send + 'static>(
        &self,
        work: impl FnOnce(&MediaDirectory) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        let directory = self.directory.clone();
        run_blocking(move || work(&directory)).await
    }

    /// The bucket, if clients transfer files to and from it themselves.
    pub(super) fn direct_bucket(&self) -> Option<&S3Store> {
        self.bucket.as_ref().filter(|_| !self.relays_bucket)
    }

    /// Removes a file that the log has marked for deletion. If that is deferred, a sweep does it.
    pub(super) async fn remove_abandoned(&self, media: MediaId) -> Result<(), RequestError> {
        match self.remove(media).await {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(()),
            removed => removed.map_err(bucket_error),
        }
    }

    fn own_url(&self) -> Result<String, RequestError> {
        self.url.clone().ok_or_else(|| missing_url_error(self.nodes.here))
    }

    /// The base URL for a download, which any node can serve.
    fn download_url(&self) -> Result<String, RequestError> {
        let of_peer = |node| self.nodes.peers.describe(node)?.url;
        self.own_url().or_else(|fault| self.nodes.running_others().into_iter().find_map(of_peer).ok_or(fault))
    }

    async fn find_place(&self, media: MediaId, row: &MediaRow) -> io::Result<Option<NodeId>> {
        if row.is_uploaded {
            return self.current_place(media, row).await.map(Some);
        }
        let is_complete = match &self.bucket {
            Some(_) => self.has(media, &row.about).await?,
            None if row.place == BUCKET => return Ok(self.is_at_a_peer(media, row).await.then_some(BUCKET)),
            // In a cluster, one copy does not complete an upload.
            None => self.nodes.others().is_empty() && self.has(media, &row.about).await?,
        };
        Ok(is_complete.then(|| self.place()))
    }

    /// The place of an uploaded file, or the bucket if the file has moved there.
    pub(super) async fn current_place(&self, media: MediaId, row: &MediaRow) -> io::Result<NodeId> {
        if self.bucket.is_none() || row.place == BUCKET {
            return Ok(row.place);
        }
        match self.has(media, &row.about).await {
            Ok(true) => Ok(BUCKET),
            Err(error) if self.url.is_none() => Err(error),
            _ => Ok(row.place),
        }
    }

    /// While a cluster changes to S3 node by node, only some nodes can look into the bucket.
    async fn is_at_a_peer(&self, media: MediaId, row: &MediaRow) -> bool {
        for node in self.nodes.running_others() {
            if let Ok(found) = self.nodes.peers.call(node, FileCall::new(Action::Size, media), None).await {
                return found.size == Some(row.about.size);
            }
        }
        false
    }
}

impl MediaStore for NodeStore {
    fn place(&self) -> NodeId {
        if self.bucket.is_some() { BUCKET } else { self.nodes.here }
    }

    fn holds(&self, place: NodeId) -> bool {
        self.bucket.is_some() || place != BUCKET && !self.nodes.others().iter().any(|node| self.nodes.has_bucket(*node))
    }

    fn upload_place(&self, media: MediaId, begun: Option<NodeId>) -> NodeId {
        if self.direct_bucket().is_some() {
            BUCKET
        } else {
            self.nodes.upload_node(media, begun, self.bucket.is_some())
        }
    }

    fn locate<'a>(&'a self, media: MediaId, row: &'a MediaRow) -> Busy<'a, Option<NodeId>> {
        Box::pin(self.find_place(media, row))
    }

    fn upload(&self, media: MediaId, about: &MediaAbout, expires: TimeMs) -> Result<SignedRequest, RequestError> {
        if let Some(bucket) = self.direct_bucket() {
            return bucket.sign_upload(media, about, expires).map_err(bucket_error);
        }
        let headers =
            vec![("content-type".into(), about.mime.clone()), ("content-length".into(), about.size.to_string())];
        let url = format!("{}{}", self.own_url()?, self.key.upload(media, about, expires));
        Ok(SignedRequest { method: "PUT", url, headers, expires })
    }

    fn download(
        &self,
        place: NodeId,
        media: MediaId,
        about: &MediaAbout,
        expires: TimeMs,
    ) -> Result<SignedRequest, RequestError> {
        if let Some(bucket) = self.direct_bucket().filter(|_| place == BUCKET) {
            return bucket.sign_download(media, about, expires).map_err(bucket_error);
        }
        let url = format!("{}{}", self.download_url()?, self.key.download(media, about, expires));
        Ok(SignedRequest { method: "GET", url, headers: Vec::new(), expires })
    }

    fn has<'a>(&'a self, media: MediaId, about: &'a MediaAbout) -> Busy<'a, bool> {
        Box::pin(async move {
            match &self.bucket {
                Some(bucket) => Ok(bucket.size(media).await? == Some(about.size)),
                None => Ok(self.in_directory(move |directory| directory.find(media)).await?.is_some()),
            }
        })
    }

    fn remove(&self, media: MediaId) -> Busy<'_, ()> {
        Box::pin(async move {
            // The lock keeps a move from putting the file into the bucket afterwards.
            let _guard = self.directory.locks.acquire(media).await;
            self.in_directory(move |directory| directory.remove(media)).await?;
            let Some(bucket) = &self.bucket else { return Ok(()) };
            let sequencer = self.nodes.sequencer.upgrade().ok_or_else(|| io::Error::other("the node is stopping"))?;
            if self.claims.permit_deletion(bucket, &sequencer).await? { bucket.remove(media).await } else { Ok(()) }
        })
    }

    fn remove_everywhere(&self, media: MediaId) -> Busy<'_, ()> {
        Box::pin(async move {
            let delete = |node| self.nodes.peers.call(node, FileCall::new(Action::Delete, media), None);
            let (here, others) =
                tokio::join!(self.remove(media), join_all(self.nodes.others().into_iter().map(delete)));
            here?;
            others
                .into_iter()
                .try_for_each(|deleted| deleted.map(drop).map_err(|fault| io::Error::other(fault.message)))
        })
    }
}

fn missing_url_error(node: NodeId) -> RequestError {
    RequestError::new(Code::NotAllowed, format!("node {node} cannot transfer files: its media.url is not set"))
}

/// Logs a failure of the bucket. The client is not told the details, which name internal addresses.
pub(super) fn bucket_error(error: io::Error) -> RequestError {
    tracing::error!(%error, "the media store failed");
    super::call::unavailable("the S3 store has failed; the node's log says why")
}

/// Runs blocking work on the blocking thread pool.
pub(super) async fn run_blocking<T: Send + 'static, E: From<io::Error> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
