//! The media files' part in a node's erasures and scrubs. The files themselves belong to the layers above.

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use logstore::id::MediaId;

use crate::node::Sequencer;
use crate::state::Erasure;

/// A node's media files.
pub trait MediaFiles: Send + Sync {
    /// Whether the node has a media store. Without one, it can only find out that a user has no files.
    fn has_store(&self) -> bool;

    /// Deletes an erased user's files from every node, and returns whether none is left. It is called at the leader of
    /// the user's shard, once that shard's replicas are clean, until it succeeds.
    fn erase(&self, erasure: Erasure) -> BoxFuture<'static, bool>;

    /// Deletes those of the files `attached` to erased messages that other users have uploaded and nothing refers to any
    /// more. Returns whether none of them is left. It is called until it succeeds.
    fn release(&self, erasure: Erasure, attached: Vec<MediaId>) -> BoxFuture<'static, bool>;

    /// Verifies this node's files, one for each item, and repairs the corrupt ones. Lost files count as corrupt.
    fn scrub(&self) -> BoxStream<'static, ScrubbedFile>;
}

/// A media file that a scrub has verified.
#[derive(Clone, Copy, Debug)]
pub struct ScrubbedFile {
    /// The file's size.
    pub bytes: u64,
    /// Whether the file was corrupt, even if it is repaired now.
    pub was_corrupt: bool,
}

impl Sequencer {
    /// Includes the media files in erasures and scrubs. Only the first call has an effect.
    pub fn attach_media(&self, files: Box<dyn MediaFiles>) {
        if let Some(maintenance) = self.maintenance() {
            let _ = maintenance.media.set(files);
        }
    }
}
