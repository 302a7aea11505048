//! Media uploads and downloads over HTTP, using the signed requests that the server issues.
//!
//! Invariants: a transfer holds only a small part of its file in memory, and never times out while its bytes move.

use std::path::Path;
use std::time::Duration;

use ring::digest::{Context, SHA256};
use rustls_pki_types::CertificateDer;
use serde_json::Value;
use skein_model::SignedRequest;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::{Error, Refusal, Tls, tls};

mod download;
pub(crate) mod source;
mod upload;
mod video;

pub use download::DownloadError;
pub use source::open_for_upload;

/// Number of bytes that are hashed at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// Timeout for connecting to the media store.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A request without a body fails after this long without data.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Number of attempts to reach the media store again after an interruption. The delay doubles each time, for a total of
/// half a minute: enough for a phone to find another network.
const RESUME_ATTEMPTS_MAX: u32 = 6;

const FIRST_RETRY_DELAY: Duration = Duration::from_millis(500);

/// A transfer is abandoned after this many consecutive interruptions without progress.
const STALLED_ATTEMPTS_MAX: u32 = 3;

/// Maximum number of characters kept from a media store's error response.
const ERROR_TEXT_CHARS_MAX: usize = 1000;

/// An HTTP client for signed upload and download requests.
#[derive(Clone, Debug)]
pub struct Transfers {
    http: reqwest::Client,
}

/// The progress of an upload or a download.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransferProgress {
    /// The number of bytes that have been received, or passed to the network. It goes back if bytes must be repeated.
    pub transferred: u64,
    /// The size of the whole transfer, in bytes.
    pub total: u64,
}

impl Transfers {
    /// Creates an HTTP client that trusts the system's root certificates and those in the PEM file `more`. Media may be
    /// served by a different host than messages.
    pub fn new(more: Option<&Path>) -> Result<Transfers, String> {
        Transfers::with_extra_roots(&more.map(tls::load_root_certificates).transpose()?.unwrap_or_default())
    }

    /// Like `new`, but also trusts the root certificates in the PEM text `more`.
    pub fn with_pem_roots(more: &[u8]) -> Result<Transfers, String> {
        Transfers::with_extra_roots(&tls::parse_root_certificates(more, &"the PEM text")?)
    }

    /// Like `new`, but also trusts the root certificates that a connection with the settings `tls` trusts.
    pub fn with_tls(tls: Option<&Tls>) -> Result<Transfers, String> {
        Transfers::with_extra_roots(tls.map(Tls::roots).unwrap_or_default())
    }

    fn with_extra_roots(more: &[CertificateDer<'static>]) -> Result<Transfers, String> {
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls::transfer_config(more)?)
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy();
        Ok(Transfers { http: http.build().map_err(|error| error.to_string())? })
    }

    async fn execute(&self, request: &SignedRequest, body: Option<reqwest::Body>) -> Result<reqwest::Response, Error> {
        let builder = if request.method == "PUT" { self.http.put(&request.url) } else { self.http.get(&request.url) };
        let builder = request.headers.iter().fold(builder, |builder, (name, value)| builder.header(name, value));
        let builder = if let Some(body) = body { builder.body(body) } else { builder };
        let response = builder.send().await.map_err(|error| transport_error(request, &error))?;
        if response.status().is_success() { Ok(response) } else { Err(response_error(response).await) }
    }
}

/// Reads `from` to the end and returns its size and SHA-256, which are needed to request an upload.
pub async fn sha256_of(mut from: impl AsyncRead + Unpin) -> std::io::Result<(u64, [u8; 32])> {
    let (mut digest, mut size, mut chunk) = (Context::new(&SHA256), 0, vec![0; CHUNK_BYTES]);
    loop {
        match from.read(&mut chunk).await? {
            0 => break,
            read => {
                digest.update(&chunk[..read]);
                size += read as u64;
            }
        }
    }
    let mut hash = [0; 32];
    hash.copy_from_slice(digest.finish().as_ref());
    Ok((size, hash))
}

fn transport_error(request: &SignedRequest, error: &reqwest::Error) -> Error {
    let server = request.url.split('/').nth(2).unwrap_or_default().to_owned();
    let mut reason = error.to_string();
    let causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
    causes.for_each(|cause| reason = format!("{reason}: {cause}"));
    Error::Unreachable { server, reason }
}

/// Converts an HTTP error response to an error. It is a typed refusal if the response came from a Skein server, and the
/// response's raw text if it came from another media store or a proxy. Their server errors count as a lost connection,
/// because a retry may succeed.
async fn response_error(response: reqwest::Response) -> Error {
    let status = response.status();
    let text = response.text().await.unwrap_or_default();
    let body = serde_json::from_str::<Value>(&text).unwrap_or_default();
    let error = &body["error"];
    match error["code"].as_u64().and_then(|code| u32::try_from(code).ok()) {
        Some(number) => Error::Refused(Refusal {
            number,
            message: error["message"].as_str().unwrap_or_default().to_owned(),
            retry_after: Duration::from_millis(error["retry_after_ms"].as_u64().unwrap_or_default()),
        }),
        None => {
            let reason = format!("{status}: {}", text.chars().take(ERROR_TEXT_CHARS_MAX).collect::<String>());
            if status.is_server_error() { Error::Closed { reason } } else { Error::Protocol(reason) }
        }
    }
}
