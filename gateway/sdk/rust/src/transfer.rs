//! Media uploads and downloads over HTTP, using the signed requests that the server issues.

use std::io::SeekFrom;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use ring::digest::{Context, SHA256};
use rustls_pki_types::CertificateDer;
use serde_json::Value;
use skein_model::{Code, SignedRequest, UPLOAD_OFFSET, UPLOAD_TAKES};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncSeek, AsyncSeekExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::{Error, Refusal, Tls, tls};

const CONTENT_LENGTH: &str = "content-length";

/// Number of bytes read from a file at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// Timeout for connecting to the media store.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A transfer fails after this long without data.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Number of attempts to query the upload offset after an interruption. The delay doubles each time, for a total of
/// half a minute: enough for a phone to find another network.
const OFFSET_QUERIES_MAX: u32 = 6;

const FIRST_RETRY_DELAY: Duration = Duration::from_millis(500);

/// An upload is abandoned after this many consecutive interruptions without progress.
const STALLED_ATTEMPTS_MAX: u32 = 3;

/// Maximum number of characters kept from a media store's error response.
const ERROR_TEXT_CHARS_MAX: usize = 1000;

/// An HTTP client for signed upload and download requests.
#[derive(Clone, Debug)]
pub struct Transfers {
    http: reqwest::Client,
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

    /// Uploads a whole file. An interrupted upload resumes if the media store reports how many bytes it has received,
    /// as Skein's local media store does.
    pub async fn upload(
        &self,
        request: &SignedRequest,
        from: impl AsyncRead + AsyncSeek + Send + Unpin + 'static,
    ) -> Result<(), Error> {
        let (from, mut offset, mut stalled) = (Arc::new(Mutex::new(from)), 0, 0);
        let Some(size) = upload_size(request) else { return self.upload_from(request, from, offset).await };
        loop {
            let rest = if offset == 0 { request.clone() } else { resume_upload_request(request, offset, size) };
            let interruption = match self.upload_from(&rest, from.clone(), offset).await {
                Err(interruption @ Error::Unreachable { .. }) => interruption,
                // The server has lost the node to which it relayed the upload.
                Err(interruption) if interruption.code() == Some(Code::Unavailable) => interruption,
                result => return result,
            };
            // If the request read no byte of the file, the media store is unreachable and there is no partial upload to
            // resume.
            let has_begun = from.lock().await.stream_position().await.is_ok_and(|at| at > offset);
            let is_reachable = has_begun || interruption.code().is_some();
            let uploaded = if is_reachable { self.uploaded_bytes(request).await } else { None };
            stalled = if uploaded > Some(offset) { 0 } else { stalled + 1 };
            match uploaded {
                Some(uploaded) if uploaded == size => return Ok(()),
                Some(uploaded) if uploaded < size && stalled < STALLED_ATTEMPTS_MAX => offset = uploaded,
                _ => return Err(interruption),
            }
        }
    }

    /// Sends an upload request whose body starts at offset `at`.
    async fn upload_from(
        &self,
        request: &SignedRequest,
        from: Arc<Mutex<impl AsyncRead + AsyncSeek + Send + Unpin + 'static>>,
        at: u64,
    ) -> Result<(), Error> {
        // An interrupted earlier request may still be reading the same file, so every read seeks to its own offset.
        let chunks = stream::try_unfold((from, at), |(from, at)| async move {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let mut reading = from.lock().await;
            reading.seek(SeekFrom::Start(at)).await?;
            let read = (&mut *reading).take(CHUNK_BYTES as u64).read_to_end(&mut chunk).await?;
            drop(reading);
            Ok::<_, std::io::Error>((read > 0).then(|| (Bytes::from(chunk), (from, at + read as u64))))
        });
        let result = timeout(UPLOAD_TAKES, self.execute(request, Some(reqwest::Body::wrap_stream(chunks)))).await;
        result.map_err(|_| Error::Timeout { after: UPLOAD_TAKES })?.map(drop)
    }

    /// Asks the media store how many bytes of an upload it has received. Returns `None` if the store does not report
    /// that.
    async fn uploaded_bytes(&self, request: &SignedRequest) -> Option<u64> {
        for attempt in 0..OFFSET_QUERIES_MAX {
            tokio::time::sleep(FIRST_RETRY_DELAY * 2u32.pow(attempt)).await;
            if let Ok(Ok(answer)) = timeout(IDLE_TIMEOUT, self.http.head(&request.url).send()).await
                && !answer.status().is_server_error()
            {
                return answer.headers().get(UPLOAD_OFFSET)?.to_str().ok()?.parse().ok();
            }
        }
        None
    }

    /// Downloads a whole file and returns the number of bytes received.
    pub async fn download(&self, request: &SignedRequest, into: &mut (impl AsyncWrite + Unpin)) -> Result<u64, Error> {
        let silent = |_| Error::Timeout { after: IDLE_TIMEOUT };
        let mut response = timeout(IDLE_TIMEOUT, self.execute(request, None)).await.map_err(silent)??;
        let mut received = 0;
        while let Some(chunk) = timeout(IDLE_TIMEOUT, response.chunk())
            .await
            .map_err(silent)?
            .map_err(|error| transport_error(request, &error))?
        {
            into.write_all(&chunk).await.map_err(|error| Error::Closed { reason: error.to_string() })?;
            received += chunk.len() as u64;
        }
        Ok(received)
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

/// The upload's size, from its request's headers.
fn upload_size(request: &SignedRequest) -> Option<u64> {
    let (_, length) = request.headers.iter().find(|(name, _)| name == CONTENT_LENGTH)?;
    length.parse().ok().filter(|size| *size > 0)
}

/// Builds the request for the remainder of an upload.
fn resume_upload_request(request: &SignedRequest, offset: u64, size: u64) -> SignedRequest {
    let mut rest = request.clone();
    rest.headers.retain(|(name, _)| name != CONTENT_LENGTH);
    rest.headers.push((CONTENT_LENGTH.into(), (size - offset).to_string()));
    rest.headers.push(("content-range".into(), format!("bytes {offset}-{}/{size}", size - 1)));
    rest
}

fn transport_error(request: &SignedRequest, error: &reqwest::Error) -> Error {
    let server = request.url.split('/').nth(2).unwrap_or_default().to_owned();
    let mut reason = error.to_string();
    let causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
    causes.for_each(|cause| reason = format!("{reason}: {cause}"));
    Error::Unreachable { server, reason }
}

/// Converts an HTTP error response to an error. It is a typed refusal if the response came from a Skein server, and the
/// response's raw text if it came from another media store.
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
        None => Error::Protocol(format!("{status}: {}", text.chars().take(ERROR_TEXT_CHARS_MAX).collect::<String>())),
    }
}
