//! Sends a file from the directory of a node that has it straight to the bucket of a backup.
//!
//! Invariant: the file is checked against its hash, and repaired if need be, before its first part is sent.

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
        let UploadPart { offset, bytes, url } = part;
        let call = FileCall { offset, length: bytes.into(), backup_url: url, ..FileCall::new(Action::BackUp, media) };
        let nodes = &self.store.nodes;
        for node in std::iter::once(nodes.here).chain(self.possible_sources(media)) {
            if nodes.is_running(node) && self.call_node(node, FileCall::new(Action::Size, media)).await.is_ok() {
                let tag = self.call_node(node, call).await?.bytes;
                return Ok((!tag.is_empty()).then(|| String::from_utf8_lossy(&tag).into_owned()));
            }
        }
        Err(not_in_directory())
    }

    pub(super) async fn back_up_here(&self, call: FileCall) -> FileResult {
        let (media, offset, bytes) = (MediaId(call.media), call.offset, call.length.try_into().unwrap_or(u32::MAX));
        let row = self.row(media).await?.filter(|row| row.is_there()).ok_or_else(not_in_directory)?;
        let length = row.about.size.saturating_sub(offset).min(bytes.into()) as usize;
        let read = async {
            if offset == 0 {
                self.verify_or_repair(media, &row).await?;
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
    RequestError::new(Code::BadField, "the media file is in no running node's directory")
}
