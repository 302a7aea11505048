//! Visits the files in this node's directory, and deletes those that the media sweep does not know to be here: copies
//! of deleted files, and parts of uploads that were completed elsewhere.
//!
//! Invariants: a scan holds the ids of one subdirectory at a time. A complete file is deleted only if the log says that
//! it is deleted, never because the log does not know it.

use std::sync::Weak;
use std::time::Duration;

use fanout::{Code, RequestError};
use logstore::id::MediaId;
use sequencer::state::MediaRow;

use super::Files;
use crate::media::directory::{MediaDirectory, UploadError};

/// A position in the list of the directory's complete files.
#[derive(Default)]
pub(super) struct Scan {
    next_subdirectory: u16,
    listed: Vec<MediaId>,
}

impl Files {
    /// Returns the next file that is still in use. Deletes the deleted files that it passes.
    pub(super) async fn next_file(&self, scan: &mut Scan) -> Result<Option<(MediaId, MediaRow)>, RequestError> {
        loop {
            while let Some(media) = scan.listed.pop() {
                match self.row(media).await? {
                    Some(row) if row.is_there() => return Ok(Some((media, row))),
                    Some(_) => self.on_disk(move |directory| directory.remove(media)).await?,
                    None => {}
                }
            }
            let Ok(subdirectory) = u8::try_from(scan.next_subdirectory) else { return Ok(None) };
            scan.listed = self.on_disk(move |directory| directory.list(subdirectory)).await?;
            scan.next_subdirectory += 1;
        }
    }

    /// Whether the directory has an uploaded file that is still in use.
    pub(crate) async fn has_local_files(&self) -> Result<bool, RequestError> {
        let mut scan = Scan::default();
        while let Some((_, row)) = self.next_file(&mut scan).await? {
            if row.is_uploaded {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Deletes stray files at intervals, for as long as `files` exists.
    pub(crate) async fn remove_strays_every(files: Weak<Files>, interval: Duration) {
        loop {
            tokio::time::sleep(interval).await;
            let Some(files) = files.upgrade() else { return };
            if let Err(fault) = files.remove_strays().await {
                tracing::info!(%fault, "cannot check the media directory for stray files; will retry");
            }
        }
    }

    async fn remove_strays(&self) -> Result<(), RequestError> {
        for media in self.on_disk(MediaDirectory::list_interrupted).await? {
            if self.row(media).await?.is_none_or(|row| row.is_uploaded || !row.is_there()) {
                self.on_disk(move |directory| directory.remove_interrupted(media)).await?;
            }
        }
        let mut scan = Scan::default();
        while self.next_file(&mut scan).await?.is_some() {}
        Ok(())
    }

    /// Fails with [`Code::Damaged`] if the directory has the file, but not with the content that its row describes.
    pub(super) async fn require_intact(&self, media: MediaId, row: &MediaRow) -> Result<(), RequestError> {
        let (path, hash) = (self.store.directory.path_of(media), row.about.hash);
        let check = move |directory: &MediaDirectory| directory.find(media)?.map(|file| file.sha256()).transpose();
        let why = match self.store.in_directory(check).await {
            Ok(found) if found.as_ref().is_none_or(|found| *found == hash) => return Ok(()),
            Ok(_) => "does not match its hash".to_owned(),
            Err(error) => format!("cannot be read ({error})"),
        };
        Err(RequestError::new(
            Code::Damaged,
            format!("{} {why}: put back an intact copy, or delete it", path.display()),
        ))
    }

    pub(super) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&MediaDirectory) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, RequestError> {
        Ok(self.store.in_directory(work).await.map_err(UploadError::from)?)
    }
}
