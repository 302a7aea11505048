//! The interface between the media service and the storage that holds the content of media files.
//!
//! Clients upload and download directly, with signed requests. File content never passes through the services of this
//! crate.

use std::future::Future;
use std::io;
use std::pin::Pin;

use logstore::id::{MediaId, NodeId, TimeMs};
use sequencer::MediaAbout;
use sequencer::state::MediaRow;
pub use skein_model::{SignedRequest, UPLOAD_OFFSET, UPLOAD_TAKES};

use crate::RequestError;

/// The future of an asynchronous media store operation.
pub type Busy<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// Storage for the content of media files.
///
/// An upload is stored atomically, and only if its size, type and hash match what was declared. Callers must check
/// permissions before asking for a signed request. If a client would be unable to use the signed request, signing fails
/// with an error that gives the reason.
pub trait MediaStore: Send + Sync + 'static {
    /// The id of the node that stores files uploaded through this store. 0 if the store is shared by all nodes.
    fn place(&self) -> NodeId;

    /// Whether this store can delete the files whose rows name `place`.
    fn holds(&self, place: NodeId) -> bool {
        place == self.place()
    }

    /// The node that receives an upload, given the one at which an earlier attempt has begun.
    #[doc(hidden)]
    fn upload_place(&self, _media: MediaId, _begun: Option<NodeId>) -> NodeId {
        self.place()
    }

    /// Where a file is now, or `None` if it has not been uploaded.
    #[doc(hidden)]
    fn locate<'a>(&'a self, media: MediaId, row: &'a MediaRow) -> Busy<'a, Option<NodeId>> {
        Box::pin(async move {
            if row.is_uploaded {
                return Ok(Some(row.place));
            }
            Ok((self.holds(row.place) && self.has(media, &row.about).await?).then(|| self.place()))
        })
    }

    /// Signs a request that uploads the file to the node on which this store keeps files. [`MediaStore::place`] returns
    /// that node's id.
    fn upload(&self, media: MediaId, about: &MediaAbout, expires: TimeMs) -> Result<SignedRequest, RequestError>;

    /// Signs a request that downloads the file from the node whose id is `place`.
    fn download(
        &self,
        place: NodeId,
        media: MediaId,
        about: &MediaAbout,
        expires: TimeMs,
    ) -> Result<SignedRequest, RequestError>;

    /// Whether the file is stored on this store's node ([`MediaStore::place`]). Not called for media already recorded
    /// as uploaded.
    fn has<'a>(&'a self, media: MediaId, about: &'a MediaAbout) -> Busy<'a, bool>;

    /// Removes the file from this store's node ([`MediaStore::place`]). Succeeds if the file does not exist. Fails with
    /// `ResourceBusy` if the store defers the removal to a later sweep.
    fn remove(&self, media: MediaId) -> Busy<'_, ()>;

    /// Removes a file that the log has marked for deletion from every node, this one included. Fails if a node may
    /// still have it.
    fn remove_everywhere(&self, media: MediaId) -> Busy<'_, ()> {
        self.remove(media)
    }
}
