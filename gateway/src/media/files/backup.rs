//! Sends a file from the directory of its node straight to the bucket of a backup.
//!
//! Invariant: the file is checked against its hash before its first part is sent.

use std::sync::Arc;

use fanout::{Code, RequestError};
use logstore::id::MediaId;
use sequencer::UploadPart;

use super::Files;
use crate::media::call::{Action, FileCall, FileReply, FileResult};
use crate::media::directory::MediaDirectory;

impl Files {
    /// Returns the part's entity tag, or `None` if the call must be repeated.
    pub(crate) async fn upload_for_backup(
        self: &Arc<Self>,
        media: MediaId,
        part: UploadPart,
    ) -> Result<Option<String>, RequestError> {
        let holder = self.row(media).await?.and_then(|row| self.store.nodes.holder(row.place));
        let UploadPart { offset, bytes, url } = part;
        let call = FileCall { offset, length: bytes.into(), backup_url: url, ..FileCall::new(Action::BackUp, media) };
        let tag = self.call_node(holder.ok_or_else(not_in_directory)?, call).await?.bytes;
        Ok((!tag.is_empty()).then(|| String::from_utf8_lossy(&tag).into_owned()))
    }

    pub(super) async fn back_up_here(&self, call: FileCall) -> FileResult {
        let (media, offset, bytes) = (MediaId(call.media), call.offset, call.length.try_into().unwrap_or(u32::MAX));
        let row = self.row(media).await?.filter(|row| row.is_there()).ok_or_else(not_in_directory)?;
        let length = row.about.size.saturating_sub(offset).min(bytes.into()) as usize;
        let read = async {
            if offset == 0 {
                self.require_intact(media, &row).await?;
            }
            let read =
                move |files: &MediaDirectory| files.find(media)?.map(|file| file.read(offset, length)).transpose();
            Ok(self.on_disk(read).await?.ok_or_else(not_in_directory)?.into())
        };
        let tag = self.sequencer()?.upload_part(&UploadPart { offset, bytes, url: call.backup_url }, read).await?;
        Ok(FileReply::of_bytes(tag.unwrap_or_default().into()))
    }
}

fn not_in_directory() -> RequestError {
    RequestError::new(Code::BadField, "the media file is not in its node's directory")
}
