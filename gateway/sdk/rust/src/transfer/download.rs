//! Downloads, to a stream or to a file.
//!
//! Invariant: a downloaded file gets its final name only once it is complete and matches the upload's size and hash.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use reqwest::{Response, StatusCode};
use skein_model::{Download, SignedRequest};
use tokio::fs::File;
use tokio::io::{AsyncSeekExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::{
    FIRST_RETRY_DELAY, IDLE_TIMEOUT, RESUME_ATTEMPTS_MAX, STALLED_ATTEMPTS_MAX, TransferProgress, Transfers, sha256_of,
    transport_error,
};
use crate::Error;
use crate::private_file::PartFile;

/// A failure of [`Transfers::download_to_file`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DownloadError {
    /// The media store could not be reached, refused the request or sent other bytes than were uploaded.
    #[error(transparent)]
    Transfer(#[from] Error),
    /// The file could not be written.
    #[error("cannot write {}: {reason}", .path.display())]
    File {
        /// The download's destination.
        path: PathBuf,
        /// The operating system's error.
        reason: String,
    },
}

/// The file that receives a download.
struct Destination<'a> {
    path: &'a Path,
    file: File,
    received: u64,
}

impl Transfers {
    /// Downloads a whole file and returns the number of bytes received.
    pub async fn download(&self, request: &SignedRequest, into: &mut (impl AsyncWrite + Unpin)) -> Result<u64, Error> {
        let mut response = self.get(request).await?;
        let mut received = 0;
        while let Some(chunk) = next_chunk(request, &mut response).await? {
            into.write_all(&chunk).await.map_err(|error| Error::Closed { reason: error.to_string() })?;
            received += chunk.len() as u64;
        }
        Ok(received)
    }

    /// Downloads a file to the path `to`, and resumes after an interruption. On Unix, only its owner can read the file.
    /// If the download fails or is cancelled, nothing is left behind, and an earlier file at `to` is unchanged.
    pub async fn download_to_file(
        &self,
        download: &Download,
        to: &Path,
        mut on_progress: impl FnMut(TransferProgress) + Send,
    ) -> Result<(), DownloadError> {
        let (part, file) = PartFile::create_in(to.parent().unwrap_or(to)).map_err(|error| cannot_write(to, &error))?;
        let mut destination = Destination { path: to, file: File::from_std(file), received: 0 };
        self.receive_all(download, &mut destination, &mut on_progress).await?;
        let written = sync_and_hash(destination.file).await.map_err(|error| cannot_write(to, &error))?;
        if written != (download.about.size, download.about.hash) {
            return Err(mismatch_error());
        }
        part.rename(to).map_err(|error| cannot_write(to, &error))
    }

    /// Makes requests until the file is complete, or several in a row have brought nothing new.
    async fn receive_all(
        &self,
        download: &Download,
        destination: &mut Destination<'_>,
        on_progress: &mut (impl FnMut(TransferProgress) + Send),
    ) -> Result<(), DownloadError> {
        let (mut furthest, mut stalled) = (0, 0);
        loop {
            let interruption = match self.receive_rest(download, destination, on_progress).await {
                Err(DownloadError::Transfer(error)) if is_interruption(&error) => error,
                result => return result,
            };
            if destination.received > 0 && destination.received == download.about.size {
                return Ok(());
            }
            stalled = if destination.received > furthest { 0 } else { stalled + 1 };
            furthest = destination.received.max(furthest);
            let attempts_max = if furthest == 0 { STALLED_ATTEMPTS_MAX } else { RESUME_ATTEMPTS_MAX };
            if stalled >= attempts_max {
                return Err(interruption.into());
            }
            sleep(FIRST_RETRY_DELAY * 2u32.pow(stalled)).await;
        }
    }

    /// Makes one request, for the bytes that are still missing.
    async fn receive_rest(
        &self,
        download: &Download,
        destination: &mut Destination<'_>,
        on_progress: &mut (impl FnMut(TransferProgress) + Send),
    ) -> Result<(), DownloadError> {
        let (mut request, path) = (download.request.clone(), destination.path);
        if destination.received > 0 {
            request.headers.push(("range".into(), format!("bytes={}-", destination.received)));
        }
        let mut response = self.get(&request).await?;
        if response.status() != StatusCode::PARTIAL_CONTENT {
            destination.file.rewind().await.map_err(|error| cannot_write(path, &error))?;
            destination.received = 0;
        }
        while let Some(chunk) = next_chunk(&request, &mut response).await? {
            destination.received += chunk.len() as u64;
            if destination.received > download.about.size {
                return Err(mismatch_error());
            }
            destination.file.write_all(&chunk).await.map_err(|error| cannot_write(path, &error))?;
            on_progress(TransferProgress { transferred: destination.received, total: download.about.size });
        }
        Ok(())
    }

    async fn get(&self, request: &SignedRequest) -> Result<Response, Error> {
        timeout(IDLE_TIMEOUT, self.execute(request, None)).await.map_err(|_| Error::Timeout { after: IDLE_TIMEOUT })?
    }
}

async fn next_chunk(request: &SignedRequest, response: &mut Response) -> Result<Option<Bytes>, Error> {
    let chunk = timeout(IDLE_TIMEOUT, response.chunk()).await.map_err(|_| Error::Timeout { after: IDLE_TIMEOUT })?;
    chunk.map_err(|error| transport_error(request, &error))
}

/// Makes a file durable, and returns its size and SHA-256.
async fn sync_and_hash(mut file: File) -> io::Result<(u64, [u8; 32])> {
    file.flush().await?;
    file.sync_all().await?;
    file.rewind().await?;
    sha256_of(file).await
}

fn is_interruption(error: &Error) -> bool {
    error.is_connection_lost() || matches!(error, Error::Refused(refusal) if refusal.is_of_the_moment())
}

fn cannot_write(path: &Path, error: &io::Error) -> DownloadError {
    DownloadError::File { path: path.into(), reason: error.to_string() }
}

fn mismatch_error() -> DownloadError {
    Error::Protocol("the downloaded file does not match the uploaded size and hash".into()).into()
}
