//! The one call by which processes reach each other's media files.
//!
//! Invariants:
//!
//! - A call with a signed URL is routed to wherever the file is. A call without one acts only on the node that receives
//!   it, so no call is relayed in a circle. Only nodes may make calls without a URL.
//! - A download is one call for each chunk, so a slow reader holds nothing on other nodes.
//! - Adjacent releases exchange these messages: numbers are never reused.

use std::time::Duration;

use bytes::Bytes;
use fanout::{Code, RequestError};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use logstore::id::MediaId;

use crate::wire::proto;

/// The most bytes of a file that are read or written at a time.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;
/// How long a client is asked to wait before it retries a transfer.
pub(crate) const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The content of an upload. An error means that it was interrupted.
pub(crate) type Chunks = BoxStream<'static, Result<Bytes, String>>;
pub(crate) type FileResult = Result<FileReply, RequestError>;

/// Answers calls that carry a signed URL. `content` is present for [`Action::Upload`].
pub(crate) trait SignedFiles: Send + Sync {
    fn call_signed(&self, call: FileCall, content: Option<Chunks>) -> BoxFuture<'_, FileResult>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum Action {
    /// An action of a newer release.
    Unknown = 0,
    /// Returns the size of a complete file.
    Size = 1,
    /// Returns `length` bytes at `offset`, which must lie within the file.
    Read = 2,
    /// Only verifies an upload URL.
    CheckUpload = 3,
    /// Returns as `size` the offset at which an upload resumes, and ends any request that is still uploading.
    UploadOffset = 4,
    /// Stores the content from `offset` to the end, and records the file as uploaded.
    Upload = 5,
    /// Stores the content as a copy of another node's file.
    Copy = 6,
    /// Starts moving the node's files to its S3 bucket, and returns the progress.
    StartMove = 7,
    /// Returns the progress of that move.
    MoveProgress = 8,
    /// Sends `length` bytes at `offset` to `backup_url`. Returns their entity tag, or no bytes to be asked again.
    BackUp = 9,
    /// Lists the complete files from the position `offset` on, as `listed`. Returns as `size` the next page's position.
    List = 10,
    /// Succeeds if the node votes in the file's shard, and has just verified its copy.
    Confirm = 11,
    /// Tells the node that it may lack files.
    CatchUp = 12,
    /// Deletes a file that the log has marked for deletion.
    Delete = 13,
    /// Verifies the node's copy, and replaces a corrupt one. With a download URL, every running node does so.
    Repair = 14,
}

#[derive(Clone, prost::Message)]
pub(crate) struct FileCall {
    #[prost(enumeration = "Action", tag = "1")]
    pub(crate) action: i32,
    /// The path and query of a signed URL, which then names the file.
    #[prost(string, tag = "2")]
    pub(crate) url: String,
    #[prost(fixed64, tag = "3")]
    pub(crate) media: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) offset: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) length: u64,
    #[prost(string, tag = "6")]
    pub(crate) backup_url: String,
}

#[derive(prost::Message)]
pub(crate) struct FileReply {
    /// Set only while the reply is on the wire.
    #[prost(message, optional, tag = "1")]
    pub(crate) error: Option<proto::Error>,
    #[prost(uint64, optional, tag = "2")]
    pub(crate) size: Option<u64>,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) bytes: Bytes,
    #[prost(message, optional, tag = "4")]
    pub(crate) progress: Option<proto::MediaMove>,
    #[prost(fixed64, repeated, tag = "5")]
    pub(crate) listed: Vec<u64>,
}

impl FileCall {
    pub(crate) fn new(action: Action, media: MediaId) -> FileCall {
        FileCall { action: action.into(), media: media.0, ..FileCall::default() }
    }

    pub(crate) fn signed(action: Action, url: &str) -> FileCall {
        FileCall { action: action.into(), url: url.to_owned(), ..FileCall::default() }
    }
}

impl FileReply {
    pub(super) fn of_size(size: Option<u64>) -> FileReply {
        FileReply { size, ..FileReply::default() }
    }

    pub(super) fn of_bytes(bytes: Bytes) -> FileReply {
        FileReply { bytes, ..FileReply::default() }
    }
}

pub(crate) fn no_such_media() -> RequestError {
    RequestError::new(Code::NoSuchMedia, "no such media")
}

/// The error after which a client resumes its transfer.
pub(crate) fn unavailable(why: impl Into<String>) -> RequestError {
    RequestError::later(Code::Unavailable, why, RETRY_AFTER)
}
