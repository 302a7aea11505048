//! Uploads the files of the send queue, one at a time and oldest first.
//!
//! Invariant: a temporary failure is retried for as long as the message is queued. Only a lasting one refuses it.

use std::convert::Infallible;
use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use skein_ids::{ClientMsgId, MediaId};
use skein_model::{Code, MediaAbout, UPLOAD_TAKES, Upload};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncSeek};
use tokio::time::{Instant, sleep};

use super::{Store, StoreError, Update, Worker, is_temporary};
use crate::store::tables::PendingUpload;
use crate::{Backoff, Connection, Error, Refusal, TransferProgress};

/// The interval at which progress is reported, and at which an upload notices that its message was discarded.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// An upload begins again if the session has reconnected and the upload has not moved for this long. Whatever broke the
/// session's connection may have left the upload's request waiting.
const STALLED_AFTER: Duration = Duration::from_secs(20);
/// The interval at which a client checks whether another process has finished uploading.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY_MIN: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

impl Worker {
    pub(super) async fn upload_queued_files(&self) -> Result<Infallible, StoreError> {
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        loop {
            let connection = self.shared.wait_for_link().await.connection;
            let mut link = self.shared.link.subscribe();
            let next = self.shared.with_store(Store::next_upload).await?;
            // The previous upload has ended, here or in another process, so its conversation may be free.
            self.shared.wake_send.notify_one();
            let Some(upload) = next else {
                self.shared.wake_upload.notified().await;
                continue;
            };
            let Some(lock) = self.shared.with_store(|store| Ok(store.try_lock_uploads())).await? else {
                sleep(LOCK_RETRY_INTERVAL).await;
                continue;
            };
            let interruption = self.attempt_upload(&connection, &upload).await?;
            drop(lock);
            let Some(error) = interruption else {
                backoff.reset();
                continue;
            };
            let asked = if let Error::Refused(refusal) = &error { refusal.retry_after } else { Duration::ZERO };
            let delay = backoff.next(rand::random()).max(asked);
            self.report(Update::UploadInterrupted { id: upload.message, error }).await;
            tokio::select! {
                () = sleep(delay) => {}
                _ = link.changed() => {}
                () = self.shared.wake_upload.notified() => {}
            }
        }
    }

    /// Makes one attempt, and stores its outcome. Returns the error if it failed only for now.
    async fn attempt_upload(
        &self,
        connection: &Connection,
        upload: &PendingUpload,
    ) -> Result<Option<Error>, StoreError> {
        let position = Arc::new(AtomicU64::new(0));
        let outcome = tokio::select! {
            outcome = self.upload_file(connection, upload, &position) => outcome,
            ended = self.watch_upload(upload, &position) => return ended.map(|()| None),
        };
        let (id, file) = (upload.message, upload.clone());
        let refusal = match outcome {
            Ok(media) => {
                self.report_progress(upload, upload.about.size).await;
                return self.shared.with_store(move |store| store.finish_upload(&file, media)).await.map(|()| None);
            }
            Err(StoreError::Client(error)) if error.code() == Some(Code::IdempotencyConflict) => {
                return self.shared.with_store(move |store| store.restart_upload(&file)).await.map(|()| Some(error));
            }
            // `bad_range` means that the server has fewer bytes than it said, so the next attempt asks again.
            Err(StoreError::Client(error)) if is_temporary(&error) || error.code() == Some(Code::BadRange) => {
                return Ok(Some(error));
            }
            Err(StoreError::Client(Error::Refused(refusal))) => refusal,
            Err(error @ (StoreError::Client(_) | StoreError::File { .. })) => {
                Refusal { number: Code::NotUploaded.number(), message: error.to_string(), retry_after: Duration::ZERO }
            }
            Err(error) => return Err(error),
        };
        let stored = refusal.clone();
        if self.shared.with_store(move |store| store.refuse_upload(&file, stored)).await? {
            self.report(Update::Settled { id, outcome: Err(refusal) }).await;
        }
        Ok(None)
    }

    /// Uploads a file, or the rest of it.
    async fn upload_file(
        &self,
        connection: &Connection,
        upload: &PendingUpload,
        position: &Arc<AtomicU64>,
    ) -> Result<MediaId, StoreError> {
        let (copy, pending) = (open_copy(upload).await?, upload.clone());
        let (request_id, has_begun) = self.shared.with_store(move |store| store.begin_upload(&pending)).await?;
        if !self.shared.ask_if_encrypted(upload.about.conversation).await? {
            return self.transfer(connection, (&upload.about, copy), (request_id, has_begun), position).await;
        }
        let (about, sealed, key) = self.shared.encrypt_upload(request_id, &upload.path, &upload.about).await?;
        let media = self.transfer(connection, (&about, Cursor::new(sealed)), (request_id, has_begun), position).await?;
        self.shared.remember_upload(media, &upload.about, key).await.map(|()| media)
    }

    async fn transfer(
        &self,
        connection: &Connection,
        (about, copy): (&MediaAbout, impl AsyncRead + AsyncSeek + Send + Unpin + 'static),
        (request_id, has_begun): (ClientMsgId, bool),
        position: &Arc<AtomicU64>,
    ) -> Result<MediaId, StoreError> {
        let clock = self.shared.with_store(Store::clock).await?;
        let transfers = self.shared.transfers()?;
        let Upload { media, request } = connection.create_media(about, request_id).await?;
        let uploaded = if has_begun { transfers.uploaded_bytes(&request).await? } else { None };
        if uploaded == Some(about.size) {
            return Ok(media);
        }
        let offset = uploaded.filter(|&offset| offset < about.size).unwrap_or(0);
        let ends_at = request.expires.0.min(clock.server_time(SystemTime::now()).0 + UPLOAD_TAKES.as_millis() as u64);
        match transfers.upload_from(&request, copy, offset, position).await {
            Ok(()) => Ok(media),
            // On a slow link the file can outlast its request. The next attempt gets a new one, and continues.
            Err(_) if clock.server_time(SystemTime::now()).0 >= ends_at => {
                Err(Error::Closed { reason: "the upload has outlasted its signed request".into() }.into())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Reports an upload's progress. Returns when the attempt is to be given up.
    async fn watch_upload(&self, upload: &PendingUpload, position: &AtomicU64) -> Result<(), StoreError> {
        let mut link = self.shared.link.subscribe();
        let (mut reported, mut moved_at) = (0, Instant::now());
        loop {
            sleep(PROGRESS_INTERVAL).await;
            let next = self.shared.with_store(Store::next_upload).await?;
            let has_reconnected = link.has_changed().unwrap_or(false) && link.borrow().is_some();
            let now_at = position.load(Ordering::Relaxed);
            let is_stalled = now_at == reported && has_reconnected && moved_at.elapsed() >= STALLED_AFTER;
            if is_stalled || next.as_ref() != Some(upload) {
                return Ok(());
            }
            if now_at != reported {
                link.mark_unchanged();
                (reported, moved_at) = (now_at, Instant::now());
                self.report_progress(upload, now_at).await;
            }
        }
    }

    async fn report_progress(&self, upload: &PendingUpload, position: u64) {
        // An encrypted file is a little longer.
        let progress = TransferProgress {
            transferred: upload.bytes_before + position.min(upload.about.size),
            total: upload.bytes_total,
        };
        self.report(Update::Uploading { id: upload.message, progress }).await;
    }
}

/// Opens the store's copy of a file, and checks its size.
async fn open_copy(upload: &PendingUpload) -> Result<File, StoreError> {
    let cannot_read = |error: std::io::Error| StoreError::of_file(&upload.path, &error);
    let copy = File::open(&upload.path).await.map_err(cannot_read)?;
    let size = copy.metadata().await.map_err(cannot_read)?.len();
    if size != upload.about.size {
        let reason = format!("it has {size} bytes instead of {}", upload.about.size);
        return Err(StoreError::File { path: upload.path.clone(), reason });
    }
    Ok(copy)
}
