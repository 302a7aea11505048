//! Uploaded files, and the signed HTTP requests that transfer them.

use std::sync::Arc;
use std::time::Duration;

use skein_ids::{ConversationId, MediaId, TimeMs};

/// An upload's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct MediaAbout {
    /// The conversation that the file was uploaded for, or 0 for none, as for an avatar.
    pub conversation: ConversationId,
    /// Size in bytes.
    pub size: u64,
    /// SHA-256 of the content.
    pub hash: [u8; 32],
    /// MIME type, in lower case except for its parameters.
    pub mime: String,
    /// The file name given by its owner.
    pub name: String,
}

/// The response to an accepted upload request: the file's id and the signed HTTP request that uploads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    /// The id by which messages refer to the file.
    pub media: MediaId,
    /// The request that the client must make.
    pub request: SignedRequest,
}

/// The response to an accepted download request: the file's metadata and the signed HTTP request that downloads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Download {
    /// The file's metadata.
    pub about: Arc<MediaAbout>,
    /// The request that the client must make.
    pub request: SignedRequest,
}

/// A presigned HTTP request. Until it expires, anyone who has it may send it without an access token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedRequest {
    /// GET or PUT.
    pub method: &'static str,
    /// The URL.
    pub url: String,
    /// Headers that must be sent exactly as given.
    pub headers: Vec<(String, String)>,
    /// Expiry time.
    pub expires: TimeMs,
}

/// The maximum duration of an upload. The upload must begin before its signed upload request expires.
pub const UPLOAD_TAKES: Duration = Duration::from_secs(3600);

/// The header in which a node's local store reports how many bytes of an upload it already has.
pub const UPLOAD_OFFSET: &str = "upload-offset";
