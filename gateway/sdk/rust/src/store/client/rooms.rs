//! Opens rooms, which use the client's connection and leave its store alone.

use std::io::Cursor;

use skein_ids::{ConversationId, MediaId};
use skein_model::MediaAbout;
use tokio::io::{AsyncRead, AsyncSeek};

use super::{Client, Store, StoreError};
use crate::store::NewFile;
use crate::store::description::write_description;
use crate::{Error, Outgoing, Room, open_for_upload, sha256_of};

impl Client {
    /// Opens a room. Nothing of it is stored, and it ends when the client stops. This works while offline too.
    pub fn open_room(&self, group: ConversationId) -> Room {
        Room::new(group, self.connector())
    }

    /// Uploads files and adds them to a message for [`Room::post`], as [`Client::send_with_files`] would. Nothing is
    /// queued, so this needs a connection, and a file must not change meanwhile.
    pub async fn upload_for_room(&self, mut message: Outgoing, files: Vec<NewFile>) -> Result<Outgoing, StoreError> {
        let (conversation, mut described) = (message.conversation, Vec::new());
        let is_described = !files.is_empty() && message.extras.extra.is_empty() && message.extras.media.is_empty();
        for NewFile { path, content_type, name, thumbnail, duration, keep_location } in files {
            let cannot_read = |error| StoreError::of_file(&path, &error);
            let mut file = open_for_upload(path.clone(), keep_location).await.map_err(cannot_read)?;
            let (size, hash) = sha256_of(&mut file).await.map_err(cannot_read)?;
            let about = MediaAbout { conversation, size, hash, mime: content_type, name };
            message.extras.media.push(self.upload_now(&about, file).await?.0);
            described.push((about, duration));

            let Some(thumbnail) = thumbnail else { continue };
            let (size, hash) = sha256_of(&thumbnail.jpeg[..]).await.map_err(cannot_read)?;
            let about = MediaAbout { conversation, size, hash, mime: thumbnail.content_type, name: String::new() };
            match self.upload_now(&about, Cursor::new(thumbnail.jpeg)).await {
                Ok(media) => message.extras.media.push(media.0),
                Err(StoreError::Client(Error::Refused(_))) => continue,
                Err(error) => return Err(error),
            }
            described.push((about, None));
        }
        if is_described {
            message.extras.extra = write_description(described);
        }
        Ok(message)
    }

    async fn upload_now(
        &self,
        about: &MediaAbout,
        content: impl AsyncRead + AsyncSeek + Send + Unpin + 'static,
    ) -> Result<MediaId, StoreError> {
        let request_id = self.shared.with_store(Store::clock).await?.id();
        let upload = self.connection()?.create_media(about, request_id).await?;
        self.transfers()?.upload(&upload.request, content).await?;
        Ok(upload.media)
    }
}
