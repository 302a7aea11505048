//! Uploads to URLs of an object store that an administrator has signed.
//!
//! Invariants: a URL must pass the same check as a webhook's. Of a response, only the status and the entity tag are
//! returned. No error repeats a URL's signature.

use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use reqwest::Client;
use reqwest::header::{CONTENT_LENGTH, ETAG};

use super::client::{Http, client_builder, describe_error};
use crate::outbound::settings::parse_hook_url;
use crate::{Code, RequestError};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// It ends before the call from another node that waits for it.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(24);

/// An HTTP client for such uploads.
pub struct PresignedUploads {
    plain_hosts: Vec<String>,
    /// Created on first use, because it loads the system's root certificates.
    client: OnceLock<Result<Client, String>>,
}

impl PresignedUploads {
    /// `plain_hosts` may be called without TLS.
    pub fn new(plain_hosts: Vec<String>) -> PresignedUploads {
        PresignedUploads { plain_hosts, client: OnceLock::new() }
    }

    /// Stores `bytes` at `url`, and returns their entity tag.
    pub async fn put(&self, url: &str, bytes: Bytes) -> Result<String, RequestError> {
        let (object, signature) = url.split_once('?').unwrap_or((url, ""));
        let mut url =
            parse_hook_url(object, &self.plain_hosts).map_err(|why| RequestError::new(Code::BadField, why))?;
        url.set_query(Some(signature));
        let failed = |why: String| RequestError::new(Code::Unavailable, format!("cannot write {object}: {why}"));
        let open = || client_builder(Path::new(""), Http::Any, CONNECT_TIMEOUT)?.build().map_err(describe_error);
        let client = self.client.get_or_init(open).clone().map_err(failed)?;
        let request = client.put(url).header(CONTENT_LENGTH, bytes.len()).body(bytes).timeout(UPLOAD_TIMEOUT);
        let response = request.send().await.map_err(|error| failed(describe_error(error.without_url())))?;
        match response.headers().get(ETAG).and_then(|tag| tag.to_str().ok()) {
            _ if !response.status().is_success() => Err(failed(format!("the store answered {}", response.status()))),
            Some(tag) if !tag.is_empty() => Ok(tag.to_owned()),
            _ => Err(failed("the answer has no ETag".into())),
        }
    }
}
