//! Moves files from this node's directory to its S3 bucket.
//!
//! Invariant: a file leaves the directory only after the bucket has all of it. The directory is therefore the list of
//! what is left to do, and an interrupted move needs no other record.

use std::io;
use std::sync::Arc;

use fanout::media_store::MediaStore;
use fanout::{Code, RequestError};
use logstore::id::MediaId;
use sequencer::state::MediaRow;

use super::Files;
use super::scan::Scan;
use crate::media::call::{FileReply, FileResult};
use crate::media::directory::UploadError;
use crate::media::node_store::bucket_error;
use crate::wire::proto::MediaMove;

impl Files {
    /// Starts moving all files, unless a move is running.
    pub(super) fn start_move(self: &Arc<Self>) -> Result<(), RequestError> {
        self.require_bucket()?;
        let mut progress = self.moved.lock();
        if !progress.as_ref().is_some_and(|progress| progress.running) {
            *progress = Some(MediaMove { running: true, ..MediaMove::default() });
            let files = self.clone();
            tokio::spawn(async move {
                let failure = files.move_all().await.err().map(|fault| fault.message).unwrap_or_default();
                files.update_progress(|progress| (progress.running, progress.failure) = (false, failure));
            });
        }
        Ok(())
    }

    pub(super) fn move_progress(&self) -> FileResult {
        self.require_bucket()?;
        let idle = || RequestError::new(Code::BadState, "no move has begun since the node started");
        Ok(FileReply { progress: Some(self.moved.lock().clone().ok_or_else(idle)?), ..FileReply::default() })
    }

    fn require_bucket(&self) -> Result<(), RequestError> {
        let why = "restart the node with media.store = \"s3\" and the [media.s3] settings first";
        if self.has_bucket() { Ok(()) } else { Err(RequestError::new(Code::NotAllowed, why)) }
    }

    /// A damaged file fails the move, but does not hold up the other files.
    async fn move_all(&self) -> Result<(), RequestError> {
        let (mut scan, mut outcome) = (Scan::default(), Ok(()));
        while let Some((media, row)) = self.next_file(&mut scan).await? {
            if let Err(fault) = self.require_intact(media, &row).await {
                tracing::error!(%fault, "cannot move a media file to S3");
                outcome = Err(fault);
                continue;
            }
            // Another node may have moved its copy already.
            match self.store.has(media, &row.about).await.map_err(bucket_error)? {
                true => self.on_disk(move |directory| directory.remove(media)).await?,
                false => self.move_to_bucket(media, &row).await?,
            }
            // Another node may have deleted the file from the bucket before it arrived.
            if self.row(media).await?.is_some_and(|row| !row.is_there()) {
                self.store.remove_abandoned(media).await?;
            }
            self.update_progress(|progress| {
                progress.files += 1;
                progress.bytes += row.about.size;
            });
        }
        outcome
    }

    fn update_progress(&self, update: impl FnOnce(&mut MediaMove)) {
        update(self.moved.lock().get_or_insert_default());
    }

    /// Moves one verified file. Does nothing without a bucket, or if the file has been moved or deleted meanwhile.
    pub(super) async fn move_to_bucket(&self, media: MediaId, row: &MediaRow) -> Result<(), RequestError> {
        let Some(bucket) = &self.store.bucket else { return Ok(()) };
        let _guard = self.store.directory.locks.acquire(media).await;
        let file = match tokio::fs::File::open(self.store.directory.path_of(media)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened.map_err(UploadError::from)?,
        };
        bucket.put(media, &row.about, file).await.map_err(bucket_error)?;
        self.on_disk(move |directory| directory.remove(media)).await
    }
}
