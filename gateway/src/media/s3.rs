//! Media in an S3-compatible store. Clients access it with presigned requests, or through the nodes.
//!
//! Invariants: the length, type and SHA-256 are signed, so the store accepts no other content. Object names are built
//! only from numbers.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use fanout::media_store::SignedRequest;
use fanout::push::read_secret;
use logstore::id::{MediaId, TimeMs};
use object_store::ObjectStoreExt;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{BackoffConfig, ClientOptions, RetryConfig};
use sequencer::{Clock, MediaAbout};
use skein_client::Transfers;

use super::bucket_url::BucketUrl;
use super::signed_url::content_disposition;
use super::sigv4::{Request, Signer};
use crate::config::S3Config;

/// Connect and response timeouts. They are short because the node makes only small requests, and a message's sender may
/// be waiting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum total time spent retrying one S3 request. After that the request fails, and the caller must try again later.
const RETRY_TIME_LIMIT: Duration = Duration::from_secs(5);
/// A node's upload to the store may take this long, plus a second for every [`PUT_BYTES_PER_SECOND_MIN`] bytes.
const PUT_TIMEOUT: Duration = Duration::from_secs(20);
const PUT_BYTES_PER_SECOND_MIN: u64 = 256 << 10;
/// The lifetime of the URL for such an upload: the clock skew that S3 tolerates in other requests.
const PUT_URL_LIFETIME_MS: u64 = 15 * 60 * 1000;

/// A client for an S3-compatible media store.
pub(super) struct S3Store {
    store: AmazonS3,
    signer: Signer,
    transfers: Transfers,
    clock: Arc<dyn Clock>,
}

impl S3Store {
    /// Creates a client for the configured store, without contacting it.
    pub(super) fn open(config: &S3Config, clock: Arc<dyn Clock>) -> io::Result<S3Store> {
        let file = &config.secret_key_file;
        let secret = read_secret(file).map_err(|why| io::Error::other(format!("{}: {why}", file.display())))?;
        let BucketUrl { origin, path } = BucketUrl::new(&config.endpoint, &config.bucket).map_err(io::Error::other)?;
        let signer = Signer {
            key_id: config.key_id.clone(),
            secret: secret.reveal().to_owned(),
            region: config.region.clone(),
            endpoint: origin,
            path,
        };
        // The HTTP client below uses the process's default crypto provider, and fails if none has been installed.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let options = ClientOptions::new().with_connect_timeout(CONNECT_TIMEOUT).with_timeout(RESPONSE_TIMEOUT);
        let retry = RetryConfig { backoff: BackoffConfig::default(), max_retries: 2, retry_timeout: RETRY_TIME_LIMIT };
        let store = AmazonS3Builder::new()
            .with_client_options(options)
            .with_retry(retry)
            .with_endpoint(&signer.endpoint)
            .with_virtual_hosted_style_request(signer.path.is_empty())
            // Every S3-compatible store supports `DELETE`, but some lack the bulk `POST ?delete`.
            .with_disable_bulk_delete(true)
            .with_allow_http(signer.endpoint.starts_with("http://"))
            .with_region(&signer.region)
            .with_bucket_name(&config.bucket)
            .with_access_key_id(&signer.key_id)
            .with_secret_access_key(&signer.secret)
            .build()
            .map_err(io::Error::other)?;
        Ok(S3Store { store, signer, transfers: Transfers::new(None).map_err(io::Error::other)?, clock })
    }

    fn presign(&self, request: &Request<'_>, expires: TimeMs) -> String {
        let now = self.clock.now();
        self.signer.presign(request, now, Duration::from_millis(expires.0.saturating_sub(now.0)))
    }

    pub(super) fn sign_upload(&self, media: MediaId, about: &MediaAbout, expires: TimeMs) -> SignedRequest {
        let headers = vec![
            ("content-length".to_string(), about.size.to_string()),
            ("content-type".to_string(), about.mime.clone()),
            ("x-amz-checksum-sha256".to_string(), BASE64_STANDARD.encode(about.hash)),
        ];
        let request = Request { method: "PUT", key: &object_key(media), headers: &headers, query: &[] };
        SignedRequest { method: "PUT", url: self.presign(&request, expires), headers, expires }
    }

    pub(super) fn sign_download(&self, media: MediaId, about: &MediaAbout, expires: TimeMs) -> SignedRequest {
        let disposition = content_disposition(&about.name);
        let query = [("response-content-disposition", disposition), ("response-content-type", about.mime.clone())];
        let request = Request { method: "GET", key: &object_key(media), headers: &[], query: &query };
        SignedRequest { method: "GET", url: self.presign(&request, expires), headers: Vec::new(), expires }
    }

    /// Uploads a file as a client would, so that the store verifies it.
    pub(super) async fn put(&self, media: MediaId, about: &MediaAbout, file: tokio::fs::File) -> io::Result<()> {
        let request = self.sign_upload(media, about, TimeMs(self.clock.now().0 + PUT_URL_LIFETIME_MS));
        let limit = PUT_TIMEOUT + Duration::from_secs(about.size / PUT_BYTES_PER_SECOND_MIN);
        let sent = tokio::time::timeout(limit, self.transfers.upload(&request, file)).await?;
        sent.map_err(|error| io::Error::other(error.to_string().replace(&request.url, &self.signer.endpoint)))?;
        match self.size(media).await? {
            Some(size) if size == about.size => Ok(()),
            _ => Err(io::Error::other("the store has accepted an upload, but does not have it")),
        }
    }

    pub(super) async fn size(&self, media: MediaId) -> io::Result<Option<u64>> {
        Ok(if_found(self.store.head(&Path::from(object_key(media))).await)?.map(|found| found.size))
    }

    pub(super) async fn read(&self, media: MediaId, range: Range<u64>) -> io::Result<Option<Bytes>> {
        if_found(self.store.get_range(&Path::from(object_key(media)), range).await)
    }

    pub(super) async fn remove(&self, media: MediaId) -> io::Result<()> {
        match self.store.delete(&Path::from(object_key(media))).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

fn if_found<T>(read: object_store::Result<T>) -> io::Result<Option<T>> {
    match read {
        Ok(found) => Ok(Some(found)),
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(error @ object_store::Error::PermissionDenied { .. }) => Err(io::Error::other(format!(
            "{error}; check that the key is valid and has s3:GetObject and s3:ListBucket, without which a missing \
             object is reported as forbidden"
        ))),
        Err(error) => Err(io::Error::other(error)),
    }
}

fn object_key(media: MediaId) -> String {
    format!("{:016x}", media.0)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use axum::http::{Method, StatusCode, Uri};
    use sequencer::SystemClock;

    use super::*;

    /// A mock S3 handler. It responds like a store without bulk delete, accessed with credentials that lack
    /// `s3:ListBucket`.
    async fn answer(method: Method, uri: Uri) -> StatusCode {
        match (method.as_str(), uri.path()) {
            ("DELETE", "/media/00000000000000a5") => StatusCode::NO_CONTENT,
            ("HEAD", _) => StatusCode::FORBIDDEN,
            _ => StatusCode::NOT_IMPLEMENTED,
        }
    }

    async fn store_with_restricted_mock() -> S3Store {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, axum::Router::<()>::new().fallback(answer)).into_future());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "hush").unwrap();
        let (bucket, region, key_id) = ("media".into(), "here".into(), "key".into());
        let config = S3Config { endpoint, bucket, region, key_id, secret_key_file: file.path().into() };
        S3Store::open(&config, Arc::new(SystemClock)).unwrap()
    }

    #[tokio::test]
    async fn a_file_is_removed_with_a_plain_delete() {
        let store = store_with_restricted_mock().await;
        store.remove(MediaId(0xa5)).await.unwrap();
        assert!(store.remove(MediaId(0xb6)).await.is_err(), "a failure is reported, so that the sweep retries");
    }

    #[tokio::test]
    async fn a_forbidden_error_names_the_missing_s3_permission() {
        let error = store_with_restricted_mock().await.size(MediaId(0xa5)).await.unwrap_err();
        assert!(error.to_string().contains("s3:ListBucket"), "{error}");
    }

    #[test]
    fn a_secret_that_others_can_read_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "hush").unwrap();
        std::fs::set_permissions(file.path(), PermissionsExt::from_mode(0o640)).unwrap();
        let config = S3Config { secret_key_file: file.path().into(), ..S3Config::default() };
        let refused = S3Store::open(&config, Arc::new(SystemClock)).err().unwrap().to_string();
        assert!(refused.contains("mode 640") && !refused.contains("hush"), "{refused}");
    }
}
