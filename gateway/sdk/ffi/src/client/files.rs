//! The files of received messages, and avatars. The send queue uploads the files of messages.

use std::path::PathBuf;
use std::sync::Arc;

use skein_client::store::StoreError;
use skein_client::{MediaAbout, sha256_of};
use tokio::fs::File;

use super::SkeinClient;
use crate::convert::{parse_conversation, parse_media, parse_position};
use crate::device::Device;
use crate::error::SkeinError;
use crate::observe::FileDownload;
use crate::records::FileAttachment;
use crate::runtime::{Cancellation, unless_cancelled};

#[uniffi::export]
impl SkeinClient {
    /// Asks the server for the names, types, sizes and thumbnails of a stored message's files. A file never changes, so
    /// the application can keep the result. Most messages already describe their files in `files`.
    pub async fn attachments(&self, conversation: String, seq: i64) -> Result<Vec<FileAttachment>, SkeinError> {
        let position = parse_position(&conversation, seq)?;
        let record = self.device.read(move |view| view.require_record(position)).await?;
        if record.extras.media.is_empty() {
            return Ok(Vec::new());
        }
        let described = FileAttachment::described_in(&record.extras).unwrap_or_default();
        let attachments = self.device.request_through_client(|client| async move { client.attachments(&record).await });
        Ok(attachments.await?.into_iter().map(|file| FileAttachment::new(file, &described)).collect())
    }

    /// Starts to download a file or a thumbnail to `path`. `conversation` is that of its message, or null for an
    /// avatar. The file belongs to the application, which must delete it after a recall or a sign-out.
    #[uniffi::method(default(conversation = None))]
    pub fn download(
        &self,
        media: String,
        path: String,
        conversation: Option<String>,
    ) -> Result<FileDownload, SkeinError> {
        let conversation = conversation.as_deref().map(parse_conversation).transpose()?;
        if path.is_empty() {
            return Err(SkeinError::invalid("path", "must not be empty"));
        }
        FileDownload::start(&self.device, parse_media(&media)?, conversation, path.into())
    }

    /// Uploads a picture, and returns its media id. Pass that as `avatar` to `updateProfile` or `updateGroup`.
    #[uniffi::method(default(cancellation = None))]
    pub async fn upload_avatar(
        &self,
        path: String,
        content_type: String,
        cancellation: Option<Arc<Cancellation>>,
    ) -> Result<String, SkeinError> {
        self.device.run(|device| unless_cancelled(cancellation, upload_avatar(device, path.into(), content_type))).await
    }
}

async fn upload_avatar(device: Arc<Device>, path: PathBuf, mime: String) -> Result<String, SkeinError> {
    let cannot_read = |error: std::io::Error| StoreError::File { path: path.clone(), reason: error.to_string() };
    let mut file = File::open(&path).await.map_err(cannot_read)?;
    let (size, hash) = sha256_of(&mut file).await.map_err(cannot_read)?;
    let about = MediaAbout { size, hash, mime, ..MediaAbout::default() };
    let upload = device.change(|connection, id| async move { connection.create_media(&about, id).await }).await?;
    let transfers = device.client()?.transfers()?;
    transfers.upload(&upload.request, file).await?;
    Ok(upload.media.to_string())
}
