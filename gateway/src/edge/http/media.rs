//! Media transfers, `PUT` and `GET /media/ID?…`, authorized by signed URLs. This module speaks HTTP, and
//! [`SignedFiles`] finds the file.
//!
//! An interrupted upload can resume: `HEAD` on its URL returns the number of bytes stored, and a `PUT` with a
//! `Content-Range` sends the rest.
//!
//! Invariants:
//!
//! - The body of a request with an invalid URL is never read.
//! - An upload is acknowledged, and treated as uploaded, only once it is completely stored.
//! - The number of concurrent transfers is bounded, and each lasts only while data is moving.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::header::{
    ACCEPT_RANGES, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_RANGE,
    CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use fanout::media_store::UPLOAD_OFFSET;
use fanout::{Code, RequestError};
use futures::{StreamExt, stream};
use logstore::id::MediaId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::HttpState;
use super::api::error_response;
use super::conditional::{ConditionalResponse, evaluate_request};
use super::deadline::Deadline;
use super::origin::allowed_headers;
use super::refusal::over_limit;
use crate::media::{
    Action, CHUNK_BYTES, Chunks, FileCall, ReadAhead, ReadAheadBudget, SignedFiles, SignedUrlParams, UploadError,
    content_disposition, no_such_media, unavailable,
};

/// The response headers that cross-origin scripts may read, in addition to the CORS-safelisted headers.
const EXPOSED_HEADERS: &str = "accept-ranges, content-disposition, content-range, etag, retry-after, upload-offset";

/// The handler state for media uploads and downloads. They are served once a media store is set.
pub(crate) struct MediaTransferState {
    /// Unset while the process starts, and `None` if media is disabled.
    of: OnceLock<Option<Arc<dyn SignedFiles>>>,
    places: Arc<Semaphore>,
    read_ahead: ReadAheadBudget,
}

/// A transfer in progress.
struct Transfer {
    files: Arc<dyn SignedFiles>,
    /// The path and query of the signed URL.
    url: String,
    patience: Deadline,
    read_ahead: ReadAheadBudget,
    _place: OwnedSemaphorePermit,
}

impl MediaTransferState {
    pub(crate) fn new(transfers_max: u32) -> MediaTransferState {
        let places = Arc::new(Semaphore::new(transfers_max as usize));
        MediaTransferState { of: OnceLock::new(), places, read_ahead: ReadAheadBudget::default() }
    }

    /// Starts serving uploads and downloads from this media store.
    pub(crate) fn serve(&self, serving: Option<Arc<dyn SignedFiles>>) {
        let _ = self.of.set(serving);
    }
}

/// Handles one media upload, download or CORS preflight request.
pub(super) async fn transfer(
    State(pages): State<HttpState>,
    ConnectInfo(patience): ConnectInfo<Deadline>,
    request: Request,
) -> Response {
    let mut response = if request.method() == Method::OPTIONS {
        preflight_response(request.headers())
    } else {
        route_transfer(&pages.transfers, patience, request).await.unwrap_or_else(|fault| json_error_response(&fault))
    };
    // The signed URL is the only credential, so its holder may use it from any origin.
    response.headers_mut().insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    response.headers_mut().insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED_HEADERS));
    response
}

pub(super) fn json_error_response(fault: &RequestError) -> Response {
    ([(CONTENT_TYPE, "application/json")], error_response(fault)).into_response()
}

/// The response to a browser's CORS preflight request.
fn preflight_response(request: &HeaderMap) -> Response {
    let allowed = allowed_headers("content-range, content-type, if-match, if-none-match, if-range, range", request);
    let headers = [(ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD, PUT"), (ACCESS_CONTROL_ALLOW_HEADERS, allowed.as_str())];
    (StatusCode::NO_CONTENT, headers).into_response()
}

async fn route_transfer(
    transfers: &MediaTransferState,
    patience: Deadline,
    request: Request,
) -> Result<Response, RequestError> {
    let files = transfers.of.get().ok_or_else(|| unavailable("this server is starting"))?;
    let files = files.clone().ok_or_else(no_such_media)?;
    let url = request.uri().path_and_query().map_or("", |path| path.as_str()).to_owned();
    let (media, signed) = SignedUrlParams::parse(&url)?;
    let full = |_| over_limit("transfers");
    let place = transfers.places.clone().try_acquire_owned().map_err(full)?;
    let transfer = Transfer { files, url, patience, read_ahead: transfers.read_ahead.clone(), _place: place };
    let (head, body) = request.into_parts();
    if head.method == Method::PUT {
        transfer.ask(Action::CheckUpload).await?;
        transfer.upload(check_upload_headers(&head.headers, &signed)?, body).await?;
        return Ok(StatusCode::CREATED.into_response());
    }
    if head.method == Method::HEAD && signed.is_upload() {
        let offset = transfer.ask(Action::UploadOffset).await?.map(|there| [(UPLOAD_OFFSET, there.to_string())]);
        return Ok((StatusCode::OK, offset, [(CACHE_CONTROL, "no-store")]).into_response());
    }
    let len = transfer.ask(Action::Size).await?.ok_or_else(no_such_media)?;
    Ok(download(media, len, &signed, &head, transfer))
}

impl Transfer {
    /// Verifies the URL, and returns the size that `action` asks for.
    async fn ask(&self, action: Action) -> Result<Option<u64>, RequestError> {
        Ok(self.files.call_signed(FileCall::signed(action, &self.url), None).await?.size)
    }

    async fn upload(&self, offset: u64, body: Body) -> Result<(), RequestError> {
        let call = FileCall { offset, ..FileCall::signed(Action::Upload, &self.url) };
        self.files.call_signed(call, Some(upload_content(body, self.patience.clone()))).await.map(drop)
    }

    /// A response body that reads the file as it is consumed. It breaks off before its end unless it has the `digest`.
    fn into_body(self, part: Range<u64>, digest: Option<String>) -> Body {
        let chunks = ReadAhead::new(self.files.clone(), self.url.clone(), part, self.read_ahead.clone());
        let chunks = chunks.verifying(digest);
        Body::from_stream(stream::try_unfold((self, chunks), |(transfer, mut chunks)| async move {
            transfer.patience.extend();
            Ok::<_, RequestError>(chunks.next().await?.map(|chunk| (chunk, (transfer, chunks))))
        }))
    }
}

/// Reads an upload's body. Only a whole chunk extends the connection's deadline, so a trickle does not keep it open.
fn upload_content(body: Body, patience: Deadline) -> Chunks {
    let mut received = 0;
    let pieces = body.into_data_stream().map(move |piece| {
        let piece = piece.map_err(|error| error.to_string())?;
        received += piece.len();
        if received >= CHUNK_BYTES {
            received = 0;
            patience.extend();
        }
        Ok(piece)
    });
    pieces.boxed()
}

/// Checks an upload's headers against the type and size in its signed URL. Returns the file offset at which the body
/// starts.
fn check_upload_headers(headers: &HeaderMap, signed: &SignedUrlParams) -> Result<u64, RequestError> {
    let header = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    // Ignore the media type's parameters: HTTP libraries add and rewrite them, and downloads use the type declared for
    // the upload anyway.
    if !header(CONTENT_TYPE)
        .is_some_and(|mime| strip_mime_parameters(mime).eq_ignore_ascii_case(strip_mime_parameters(&signed.mime)))
    {
        return Err(RequestError::new(
            Code::BadField,
            format!("content-type: must be {}, as declared for this upload", signed.mime),
        ));
    }
    let size = signed.size;
    let from = header(CONTENT_RANGE).map_or(Some(0), |range| resume_offset(range, size));
    let from =
        from.ok_or_else(|| RequestError::new(Code::BadField, "content-range: must extend to the end of the file"))?;
    match header(CONTENT_LENGTH).and_then(|length| length.parse::<u64>().ok()) {
        Some(length) if length != size - from => {
            Err(UploadError::Size { came: from.saturating_add(length), announced: size }.into())
        }
        _ => Ok(from),
    }
}

/// A media type without its parameters.
fn strip_mime_parameters(mime: &str) -> &str {
    mime.split(';').next().unwrap_or_default().trim()
}

/// Parses a `Content-Range` header and returns the offset of its first byte. The range must extend to the end of a file
/// of `size` bytes.
fn resume_offset(range: &str, size: u64) -> Option<u64> {
    let (_, range) = range.trim().split_once(' ').filter(|(unit, _)| unit.eq_ignore_ascii_case("bytes"))?;
    let (part, all) = range.split_once('/')?;
    let (first, last) = part.split_once('-')?;
    let number = |text: &str| text.trim().parse::<u64>().ok();
    let (first, last, all) = (number(first)?, number(last)?, number(all)?);
    (all == size && first < size && last == size - 1).then_some(first)
}

/// Responds with the whole file or the requested range, unless a conditional header such as `If-None-Match` calls for
/// another status.
fn download(media: MediaId, len: u64, signed: &SignedUrlParams, request: &Parts, transfer: Transfer) -> Response {
    // The media id serves as the ETag, because an id is never reused and its content never changes.
    let etag = format!("\"{:016x}\"", media.0);
    let selection = evaluate_request(&request.method, &request.headers, &etag, len);
    let caching = [(ETAG, etag), (CACHE_CONTROL, "private, immutable".into())];
    let (status, range, part) = match selection {
        ConditionalResponse::All => (StatusCode::OK, None, 0..len),
        ConditionalResponse::Part(part) => {
            let range = format!("bytes {}-{}/{len}", part.start, part.end - 1);
            (StatusCode::PARTIAL_CONTENT, Some([(CONTENT_RANGE, range)]), part)
        }
        ConditionalResponse::Unsatisfiable => {
            return (StatusCode::RANGE_NOT_SATISFIABLE, [(CONTENT_RANGE, format!("bytes */{len}"))]).into_response();
        }
        ConditionalResponse::NotModified => return (StatusCode::NOT_MODIFIED, caching).into_response(),
        ConditionalResponse::PreconditionFailed => return StatusCode::PRECONDITION_FAILED.into_response(),
    };
    let content = [
        (CONTENT_TYPE, signed.mime.clone()),
        (CONTENT_LENGTH, (part.end - part.start).to_string()),
        (CONTENT_DISPOSITION, content_disposition(&signed.name)),
        (ACCEPT_RANGES, "bytes".into()),
        // This is user content, so browsers must not treat it as a page of this server.
        (X_CONTENT_TYPE_OPTIONS, "nosniff".into()),
        (CONTENT_SECURITY_POLICY, "sandbox".into()),
    ];
    let digest = (part == (0..len) && !signed.digest.is_empty()).then(|| signed.digest.clone());
    (status, caching, content, range, transfer.into_body(part, digest)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_upload_must_extend_to_the_end_of_the_file() {
        for (header, from) in [("bytes 0-9/10", 0), ("Bytes 3-9/10", 3), ("bytes 3-9/10", 3), ("bytes 9-9/10", 9)] {
            assert_eq!(resume_offset(header, 10), Some(from), "{header}");
        }
        for header in
            ["bytes 3-8/10", "bytes 3-9/11", "bytes 3-9/*", "bytes */10", "bytes=3-9/10", "bytes 10-9/10", "3"]
        {
            assert_eq!(resume_offset(header, 10), None, "{header}");
        }
    }
}
