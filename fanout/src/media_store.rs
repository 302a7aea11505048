//! Where the bytes of media are, as the rules of media see it.
//!
//! Clients bring and fetch bytes themselves, by requests that are signed for them: no byte of them passes through a service.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use logstore::id::{MediaId, NodeId, TimeMs};
use sequencer::MediaAbout;

use crate::Fault;

/// An upload that began before its request expired has ended by then.
pub const UPLOAD_TAKES: Duration = Duration::from_secs(3600);

/// The header by which a node's own store says how much of an upload need not be sent again.
pub const UPLOAD_OFFSET: &str = "upload-offset";

/// A request that whoever has it may make, without a token, until it expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedRequest {
    /// GET or PUT.
    pub method: &'static str,
    /// Where to.
    pub url: String,
    /// What has to go with it, exactly so.
    pub headers: Vec<(String, String)>,
    /// Until when.
    pub expires: TimeMs,
}

/// What a store is still busy with.
pub type Busy<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// Keeps the bytes of media.
///
/// What is uploaded is there as a whole or not at all, and only if it is what was announced: its size, its type, its hash. Who asks for
/// a request to be signed has checked that it may be made. A request that nobody could make is not signed: the fault says why.
pub trait MediaStore: Send + Sync + 'static {
    /// The node that will have what is announced here; 0: all nodes reach it.
    fn place(&self) -> NodeId;

    /// Whether this store is responsible for media that the log places at `place`. A single node that was restored from a cluster's
    /// backup also is for the media of the cluster's other nodes.
    fn holds(&self, place: NodeId) -> bool {
        place == self.place()
    }

    /// The request by which the bytes come, to [`MediaStore::place`].
    fn upload(&self, media: MediaId, about: &MediaAbout, expires: TimeMs) -> Result<SignedRequest, Fault>;

    /// The request by which they are fetched from where they are.
    fn download(
        &self,
        place: NodeId,
        media: MediaId,
        about: &MediaAbout,
        expires: TimeMs,
    ) -> Result<SignedRequest, Fault>;

    /// Whether they are at [`MediaStore::place`]. Not asked of media of which that was said.
    fn has<'a>(&'a self, media: MediaId, about: &'a MediaAbout) -> Busy<'a, bool>;

    /// Removes them from [`MediaStore::place`]; that there are none is no error.
    fn remove(&self, media: MediaId) -> Busy<'_, ()>;
}
