//! Uploads, which stream their file and resume after an interruption.

use std::io::SeekFrom;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use skein_model::{Code, SignedRequest, UPLOAD_OFFSET};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncSeek, AsyncSeekExt};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::{
    FIRST_RETRY_DELAY, IDLE_TIMEOUT, RESUME_ATTEMPTS_MAX, STALLED_ATTEMPTS_MAX, Transfers, response_error,
    transport_error,
};
use crate::Error;

const CONTENT_LENGTH: &str = "content-length";

/// Number of bytes that are passed to the network at a time, and so the step in which progress is seen.
const PIECE_BYTES: usize = 32 << 10;

/// An upload fails if the network accepts none of its bytes for this long. The time is long because the socket's
/// buffers can hold minutes of a slow link's traffic. TCP itself reports a dead link much sooner.
const UPLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(600);

impl Transfers {
    /// Uploads a whole file. An interrupted upload resumes if the media store reports how many bytes it has received,
    /// as Skein's local media store does.
    pub async fn upload(
        &self,
        request: &SignedRequest,
        from: impl AsyncRead + AsyncSeek + Send + Unpin + 'static,
    ) -> Result<(), Error> {
        self.upload_from(request, from, 0, &Arc::default()).await
    }

    /// Like [`Transfers::upload`], if the media store already has the bytes before `offset`. Keeps `position` at the
    /// number of bytes that have been passed to the network.
    pub(crate) async fn upload_from(
        &self,
        request: &SignedRequest,
        from: impl AsyncRead + AsyncSeek + Send + Unpin + 'static,
        mut offset: u64,
        position: &Arc<AtomicU64>,
    ) -> Result<(), Error> {
        let (from, mut stalled) = (Arc::new(Mutex::new(from)), 0);
        let Some(size) = upload_size(request) else { return self.put(request, from, 0, position).await };
        loop {
            let rest = if offset == 0 { request.clone() } else { resume_upload_request(request, offset, size) };
            let interruption = match self.put(&rest, from.clone(), offset, position).await {
                Err(interruption @ Error::Unreachable { .. }) => interruption,
                // The server has lost the node to which it relayed the upload.
                Err(interruption) if interruption.code() == Some(Code::Unavailable) => interruption,
                result => return result,
            };
            // If the request read no byte of the file, the media store is unreachable and there is no partial upload to
            // resume.
            let is_reachable = position.load(Ordering::Relaxed) > offset || interruption.code().is_some();
            let uploaded = if is_reachable { self.wait_for_uploaded_bytes(request).await } else { None };
            stalled = if uploaded > Some(offset) { 0 } else { stalled + 1 };
            match uploaded {
                Some(uploaded) if uploaded == size => return Ok(()),
                Some(uploaded) if uploaded < size && stalled < STALLED_ATTEMPTS_MAX => offset = uploaded,
                _ => return Err(interruption),
            }
        }
    }

    /// Sends an upload request whose body starts at offset `at`.
    async fn put(
        &self,
        request: &SignedRequest,
        from: Arc<Mutex<impl AsyncRead + AsyncSeek + Send + Unpin + 'static>>,
        at: u64,
        position: &Arc<AtomicU64>,
    ) -> Result<(), Error> {
        position.store(at, Ordering::Relaxed);
        // An interrupted earlier request may still be reading the same file, so every read seeks to its own offset.
        let pieces = stream::try_unfold((from, at, position.clone()), |(from, at, position)| async move {
            let mut piece = Vec::with_capacity(PIECE_BYTES);
            let mut reading = from.lock().await;
            reading.seek(SeekFrom::Start(at)).await?;
            let read = (&mut *reading).take(PIECE_BYTES as u64).read_to_end(&mut piece).await?;
            drop(reading);
            let end = at + read as u64;
            position.store(end, Ordering::Relaxed);
            Ok::<_, std::io::Error>((read > 0).then(|| (Bytes::from(piece), (from, end, position))))
        });
        tokio::select! {
            result = self.execute(request, Some(reqwest::Body::wrap_stream(pieces))) => result.map(drop),
            () = wait_until_idle(position) => Err(Error::Timeout { after: UPLOAD_IDLE_TIMEOUT }),
        }
    }

    /// Repeats [`Transfers::uploaded_bytes`] until the media store answers. Returns `None` if it does not.
    async fn wait_for_uploaded_bytes(&self, request: &SignedRequest) -> Option<u64> {
        for attempt in 0..RESUME_ATTEMPTS_MAX {
            sleep(FIRST_RETRY_DELAY * 2u32.pow(attempt)).await;
            if let Ok(uploaded) = self.uploaded_bytes(request).await {
                return uploaded;
            }
        }
        None
    }

    /// Asks the media store how many bytes of an upload it has received. Returns `None` if the store does not report
    /// that.
    pub(crate) async fn uploaded_bytes(&self, request: &SignedRequest) -> Result<Option<u64>, Error> {
        let answer = timeout(IDLE_TIMEOUT, self.http.head(&request.url).send()).await;
        let answer = answer.map_err(|_| Error::Timeout { after: IDLE_TIMEOUT })?;
        let answer = answer.map_err(|error| transport_error(request, &error))?;
        if answer.status().is_server_error() {
            return Err(response_error(answer).await);
        }
        Ok(answer.headers().get(UPLOAD_OFFSET).and_then(|offset| offset.to_str().ok()?.parse().ok()))
    }
}

/// Returns once `position` has not changed for [`UPLOAD_IDLE_TIMEOUT`].
async fn wait_until_idle(position: &AtomicU64) {
    loop {
        let before = position.load(Ordering::Relaxed);
        sleep(UPLOAD_IDLE_TIMEOUT).await;
        if position.load(Ordering::Relaxed) == before {
            return;
        }
    }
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
