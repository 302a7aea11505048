//! Media transfers, `PUT` and `GET /media/ID?…`, authorized by signed URLs.
//!
//! An interrupted upload can resume: `HEAD` on its URL returns the number of bytes stored, and a `PUT` with a
//! `Content-Range` sends the rest.
//!
//! Invariants:
//!
//! - The body of a request with an invalid URL is never read.
//! - An upload is acknowledged, and treated as uploaded, only once it is completely stored.
//! - The number of concurrent transfers is bounded, and each lasts only while data is moving.

use std::io;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::extract::{ConnectInfo, Path, Query, Request, State};
use axum::http::header::{
    ACCEPT_RANGES, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_RANGE,
    CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use fanout::media_store::{UPLOAD_OFFSET, UPLOAD_TAKES};
use fanout::service::Media;
use fanout::{Code, RequestError};
use futures::{StreamExt, stream};
use logstore::id::MediaId;
use sequencer::Clock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::HttpState;
use super::api::error_response;
use super::conditional::{ConditionalResponse, evaluate_request};
use super::deadline::Deadline;
use crate::media::{LocalStore, PartialUpload, SignedUrlParams, StoredFile, UploadError, content_disposition};

/// Size of each chunk read or written.
const CHUNK_BYTES: usize = 256 << 10;
/// How long a client is told to wait before retrying a rejected media request.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The response headers that cross-origin scripts may read, in addition to the CORS-safelisted headers.
const EXPOSED_HEADERS: &str = "accept-ranges, content-disposition, content-range, etag, retry-after, upload-offset";

/// The handler state for media uploads and downloads. They are served once a media store is set.
pub(crate) struct MediaTransferState {
    of: OnceLock<LocalMedia>,
    places: Arc<Semaphore>,
}

/// The local media store, and the service that is notified of completed uploads.
pub(crate) struct LocalMedia {
    pub(crate) local_store: Arc<LocalStore>,
    pub(crate) media: Arc<Media>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl MediaTransferState {
    pub(crate) fn new(transfers_max: u32) -> MediaTransferState {
        MediaTransferState { of: OnceLock::new(), places: Arc::new(Semaphore::new(transfers_max as usize)) }
    }

    /// Starts serving uploads and downloads from this media store.
    pub(crate) fn serve(&self, serving: LocalMedia) {
        let _ = self.of.set(serving);
    }
}

/// Handles one media upload, download or CORS preflight request.
pub(super) async fn transfer(
    State(pages): State<HttpState>,
    ConnectInfo(patience): ConnectInfo<Deadline>,
    Path(id): Path<String>,
    request: Request,
) -> Response {
    let mut response = if request.method() == Method::OPTIONS {
        preflight_response()
    } else {
        route_transfer(&pages.transfers, patience, &id, request)
            .await
            .unwrap_or_else(|fault| json_error_response(&fault))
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
fn preflight_response() -> Response {
    let headers = [
        (ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD, PUT"),
        (ACCESS_CONTROL_ALLOW_HEADERS, "content-range, content-type, if-match, if-none-match, if-range, range"),
    ];
    (StatusCode::NO_CONTENT, headers).into_response()
}

async fn route_transfer(
    transfers: &MediaTransferState,
    patience: Deadline,
    id: &str,
    request: Request,
) -> Result<Response, RequestError> {
    let nothing = || RequestError::new(Code::NoSuchMedia, "no such media on this node");
    let serving = transfers.of.get().ok_or_else(nothing)?;
    let is_id = id.len() == 16 && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    let media = u64::from_str_radix(id, 16).ok().filter(|_| is_id).map(MediaId).ok_or_else(nothing)?;
    let signed = check(serving, &request)?;
    let full = |_| RequestError::later(Code::Busy, "too many concurrent transfers", RETRY_AFTER);
    let place = transfers.places.clone().try_acquire_owned().map_err(full)?;
    let (head, body) = request.into_parts();
    if head.method == Method::PUT {
        let from = check_upload_headers(&head.headers, &signed)?;
        handle_upload(serving, media, &signed, from, patience, body.into_data_stream()).await?;
        return Ok(StatusCode::CREATED.into_response());
    }
    if signed.is_upload() {
        return report_upload_offset(serving, media, &signed).await;
    }
    let local_store = serving.local_store.clone();
    let found = run_blocking(move || Ok(local_store.directory.find(media)?)).await?.ok_or_else(nothing)?;
    Ok(download(media, found, &signed, &head, patience, place))
}

/// Verifies the URL's signature and returns its parameters.
fn check(serving: &LocalMedia, request: &Request) -> Result<SignedUrlParams, RequestError> {
    let forged = || RequestError::new(Code::Forbidden, "the URL's signature is invalid");
    let uri = request.uri();
    let Query(signed) = Query::<SignedUrlParams>::try_from_uri(uri).map_err(|_| forged())?;
    // A HEAD request with an upload URL queries the upload's progress, so check it against the signature for PUT.
    let is_upload = request.method() == Method::PUT || request.method() == Method::HEAD && signed.is_upload();
    let method = if is_upload { "PUT" } else { "GET" };
    let path = uri.path_and_query().map_or("", |path| path.as_str());
    match serving.local_store.key.check(method, path, signed.until, serving.clock.now()) {
        Ok(()) => Ok(signed),
        Err(crate::media::BadUrl::Forged) => Err(forged()),
        Err(crate::media::BadUrl::Over) => Err(RequestError::new(Code::Forbidden, "the URL has expired")),
    }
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
            Err(upload_error(UploadError::Size { came: from.saturating_add(length), announced: size }))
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

/// Reports how much of an upload is stored. Cancels any request still uploading it, on the assumption that the client
/// has lost that request and wants to resume.
async fn report_upload_offset(
    serving: &LocalMedia,
    media: MediaId,
    signed: &SignedUrlParams,
) -> Result<Response, RequestError> {
    let (local_store, guard) = (serving.local_store.clone(), serving.local_store.directory.locks.acquire(media).await);
    let found = run_blocking(move || {
        let found = (local_store.directory.find(media)?.is_some(), local_store.directory.received_bytes(media)?);
        drop(guard);
        Ok(found)
    });
    let there = match found.await? {
        (true, _) => {
            mark_uploaded(serving, media).await?;
            Some(signed.size)
        }
        // The file is verified when its last byte arrives. So for an unfinished upload, report an offset that makes the
        // client send at least that byte. For an empty file, report no offset, because 0 would mean that the upload is
        // complete.
        (false, report_upload_offset) => signed.size.checked_sub(1).map(|last| report_upload_offset.min(last)),
    };
    let offset = there.map(|there| [(UPLOAD_OFFSET, there.to_string())]);
    Ok((StatusCode::OK, offset, [(CACHE_CONTROL, "no-store")]).into_response())
}

async fn handle_upload(
    serving: &LocalMedia,
    media: MediaId,
    signed: &SignedUrlParams,
    from: u64,
    patience: Deadline,
    body: BodyDataStream,
) -> Result<(), RequestError> {
    let (local_store, size, hash) = (serving.local_store.clone(), signed.size, expected_hash(signed)?);
    let guard = local_store.directory.locks.acquire(media).await;
    let wanted = guard.takeover_token();
    let incoming = run_blocking(move || local_store.directory.begin_upload(guard, size, hash, from)).await?;
    let incoming = receive_upload_body(incoming, body, &patience, &wanted).await?;
    run_blocking(move || incoming.finish()).await?;
    mark_uploaded(serving, media).await
}

/// Records that the upload is complete.
async fn mark_uploaded(serving: &LocalMedia, media: MediaId) -> Result<(), RequestError> {
    let told = serving.media.uploaded(media).await;
    if told.as_ref().is_err_and(|fault| fault.code == Code::NoSuchMedia) {
        let local_store = serving.local_store.clone();
        run_blocking(move || Ok(local_store.directory.remove(media)?)).await?;
    }
    told
}

/// Writes an upload's body to its file in chunks. Data already received is also written if the request is interrupted
/// or another request takes over the upload.
async fn receive_upload_body(
    mut incoming: PartialUpload,
    mut body: BodyDataStream,
    patience: &Deadline,
    wanted: &CancellationToken,
) -> Result<PartialUpload, RequestError> {
    let (end, mut piece) = (Instant::now() + UPLOAD_TAKES, BytesMut::new());
    loop {
        let next = tokio::select! {
            next = body.next() => next.transpose().map_err(|error| error.to_string()),
            () = wanted.cancelled() => Err("another request has taken over this upload".into()),
        };
        let is_over = !matches!(next, Ok(Some(_)));
        piece.extend_from_slice(next.as_ref().ok().and_then(Option::as_deref).unwrap_or_default());
        if is_over || piece.len() >= CHUNK_BYTES {
            let bytes = piece.split();
            let taking = move || incoming.append(&bytes).map(|()| incoming);
            incoming = run_blocking(taking).await?;
            patience.extend();
        }
        match next {
            Err(why) => return Err(RequestError::new(Code::BadBody, why)),
            Ok(None) => return Ok(incoming),
            Ok(Some(_)) if Instant::now() >= end => {
                return Err(RequestError::new(Code::BadBody, "the upload timed out"));
            }
            Ok(Some(_)) => {}
        }
    }
}

fn expected_hash(signed: &SignedUrlParams) -> Result<[u8; 32], RequestError> {
    let mut hash = [0; 32];
    let digits = signed.hash.as_bytes().chunks_exact(2);
    let bytes = digits.map(|digits| std::str::from_utf8(digits).ok().and_then(|d| u8::from_str_radix(d, 16).ok()));
    for (place, byte) in hash.iter_mut().zip(bytes) {
        *place = byte.ok_or_else(|| RequestError::new(Code::Forbidden, "the URL has no valid content hash"))?;
    }
    Ok(hash)
}

fn upload_error(why: UploadError) -> RequestError {
    let message = why.to_string();
    match why {
        UploadError::Size { came, announced } if came > announced => RequestError::new(Code::TooLong, message),
        UploadError::Size { .. } | UploadError::Hash => RequestError::new(Code::BadBody, message),
        UploadError::Gap { .. } => RequestError::new(Code::BadRange, message),
        UploadError::NoRoom => RequestError::later(Code::NoSpace, message, RETRY_AFTER),
        UploadError::Disk(error) => {
            tracing::error!(%error, "I/O error in the media directory");
            RequestError::new(Code::Internal, "internal server error")
        }
    }
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, UploadError> + Send + 'static,
) -> Result<T, RequestError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|panic| upload_error(UploadError::Disk(io::Error::other(panic))))?.map_err(upload_error)
}

/// Responds with the whole file or the requested range, unless a conditional header such as `If-None-Match` calls for
/// another status.
fn download(
    media: MediaId,
    file: StoredFile,
    signed: &SignedUrlParams,
    request: &Parts,
    patience: Deadline,
    place: OwnedSemaphorePermit,
) -> Response {
    // The media id serves as the ETag, because an id is never reused and its content never changes.
    let (etag, len) = (format!("\"{:016x}\"", media.0), file.len);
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
    (status, caching, content, range, file_body(file, part, patience, place)).into_response()
}

/// A response body that reads the file as it is consumed.
fn file_body(file: StoredFile, part: Range<u64>, patience: Deadline, place: OwnedSemaphorePermit) -> Body {
    let begin = (Arc::new(file), part, patience, place);
    Body::from_stream(stream::try_unfold(begin, |(file, part, patience, place)| async move {
        if part.is_empty() {
            return Ok(None);
        }
        patience.extend();
        let (reading, from) = (file.clone(), part.start);
        let most = CHUNK_BYTES.min((part.end - from) as usize);
        let piece = crate::media::run_blocking(move || reading.read(from, most)).await?;
        let rest = from + piece.len() as u64..part.end;
        Ok::<_, io::Error>(Some((Bytes::from(piece), (file, rest, patience, place))))
    }))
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
