//! A download and its progress.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use skein_client::{ConversationId, MediaId, TransferProgress};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::device::Device;
use crate::error::SkeinError;
use crate::records::FileProgress;
use crate::runtime::{run, spawn};

/// A running download, which resumes by itself after a short interruption. The file appears at its path only when it
/// is complete and verified. Releasing this object cancels the download.
#[derive(uniffi::Object)]
pub struct FileDownload {
    status: watch::Receiver<Status>,
    delivered: Mutex<Option<FileProgress>>,
    stop: CancellationToken,
}

#[derive(Clone, Default)]
struct Status {
    progress: Option<FileProgress>,
    outcome: Option<Result<(), SkeinError>>,
}

#[uniffi::export]
impl FileDownload {
    /// Waits for more progress. Returns null when the file is complete, and throws if the download has failed or was
    /// cancelled.
    pub async fn next(&self) -> Result<Option<FileProgress>, SkeinError> {
        let previous = *self.delivered.lock();
        let progress = self.wait(move |status| status.progress != previous).await?;
        *self.delivered.lock() = progress;
        Ok(progress.filter(|_| progress != previous))
    }

    /// Waits until the file is complete. Throws like `next`.
    pub async fn completed(&self) -> Result<(), SkeinError> {
        self.wait(|_| false).await.map(drop)
    }

    /// Stops the download, and deletes what it has written.
    pub fn cancel(&self) {
        self.stop.cancel();
    }
}

impl FileDownload {
    pub(crate) fn start(
        device: &Arc<Device>,
        media: MediaId,
        conversation: Option<ConversationId>,
        to: PathBuf,
    ) -> Result<FileDownload, SkeinError> {
        let (sender, status) = watch::channel(Status::default());
        let (device, stop) = (device.clone(), device.stop.child_token());
        let download = FileDownload { status, delivered: Mutex::new(None), stop: stop.clone() };
        spawn(async move {
            let work = Box::pin(transfer(&device, media, conversation, to, sender.clone()));
            let outcome = stop.run_until_cancelled(work).await;
            sender.send_modify(|status| status.outcome = outcome.or_else(|| Some(Err(SkeinError::cancelled()))));
        })?;
        Ok(download)
    }

    /// Waits for a wanted status or the end, and returns the progress by then.
    async fn wait(
        &self,
        is_wanted: impl Fn(&Status) -> bool + Send + 'static,
    ) -> Result<Option<FileProgress>, SkeinError> {
        let mut statuses = self.status.clone();
        run(async move {
            loop {
                let status = statuses.borrow_and_update().clone();
                if status.outcome.is_some() || is_wanted(&status) {
                    return status.outcome.unwrap_or(Ok(())).map(|()| status.progress);
                }
                let changed = statuses.changed().await;
                changed.map_err(|_| SkeinError::Internal { reason: "the download has panicked".into() })?;
            }
        })
        .await
    }
}

impl Drop for FileDownload {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

async fn transfer(
    device: &Device,
    media: MediaId,
    conversation: Option<ConversationId>,
    to: PathBuf,
    status: watch::Sender<Status>,
) -> Result<(), SkeinError> {
    let report = move |progress: TransferProgress| status.send_modify(|status| status.progress = Some(progress.into()));
    let client = device.connected_client().await?;
    client.download(media, conversation, &to, report).await?;
    Ok(())
}
