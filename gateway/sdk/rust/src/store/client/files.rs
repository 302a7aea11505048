//! The application's calls for files: queueing them, and reading those of received messages.

use std::path::Path;

use futures::future::try_join_all;
use skein_ids::{ConversationId, MediaId, SeqId};
use skein_model::MediaAbout;

use super::{Client, QueueId, SharedClientState, Store, StoreError};
use crate::store::{Attachment, NewFile, pair_thumbnails};
use crate::{Connection, Error, Outgoing, Record, TransferProgress, Transfers};

impl Client {
    /// Queues a message with one file, like [`Client::send_with_files`]. Its content is `caption`, and its kind follows
    /// from the file's type: an image, a voice message, a video or a file.
    pub async fn send_file(
        &self,
        conversation: ConversationId,
        file: NewFile,
        caption: &str,
    ) -> Result<QueueId, StoreError> {
        let clock = self.shared.with_store(Store::clock).await?;
        self.send_with_files(file.message(conversation, caption, clock), vec![file]).await
    }

    /// Queues a message with files, and returns once the store has durable copies of them. The application may then
    /// delete the originals. The queue holds up to [`QUEUED_FILE_BYTES_MAX`](crate::store::QUEUED_FILE_BYTES_MAX).
    ///
    /// The client uploads the files when it can, adds their ids to `extras.media`, and sends the message. Later
    /// messages of the conversation wait until then, or until this one is refused or [cancelled](Client::cancel).
    /// If the message has no `extra`, that gets a [description](crate::store::described_files) of the files.
    pub async fn send_with_files(&self, message: Outgoing, files: Vec<NewFile>) -> Result<QueueId, StoreError> {
        self.send_in_thread(message, SeqId(0), files).await
    }

    /// Like [`Client::send_with_files`], for a reply in the thread of the message `seq`, which is a root or a stored
    /// reply. 0 names no thread.
    pub async fn send_in_thread(
        &self,
        message: Outgoing,
        seq: SeqId,
        files: Vec<NewFile>,
    ) -> Result<QueueId, StoreError> {
        let _turn = self.shared.enqueue_turn.lock().await;
        self.change_queue(move |store| {
            let staged = if files.is_empty() { Vec::new() } else { store.stage_files(files.clone())? };
            store.enqueue(&message, seq, staged)
        })
        .await
    }

    /// Asks the server for the names, types and sizes of a message's files, and joins each with its thumbnail. They
    /// never change, so an application can keep the result. Needs a connection, unless the message has no files.
    pub async fn attachments(&self, message: &Record) -> Result<Vec<Attachment>, StoreError> {
        if message.extras.media.is_empty() {
            return Ok(Vec::new());
        }
        let connection = self.connection()?;
        let ids: Vec<MediaId> = message.extras.media.iter().copied().map(MediaId).collect();
        let requests: Vec<_> =
            ids.iter().map(|&media| self.describe(&connection, media, message.conversation)).collect();
        let files = try_join_all(requests).await?;
        Ok(pair_thumbnails(ids.into_iter().zip(files)))
    }

    async fn describe(
        &self,
        connection: &Connection,
        media: MediaId,
        by: ConversationId,
    ) -> Result<MediaAbout, StoreError> {
        self.shared.describe_file(media, &connection.get_media(media, Some(by)).await?).await
    }

    /// Downloads a file to the path `to`, like [`Transfers::download_to_file`], and returns its name, type and size.
    /// `conversation` is that of the file's message, or `None` for an avatar. Needs a connection to begin.
    pub async fn download(
        &self,
        media: MediaId,
        conversation: Option<ConversationId>,
        to: &Path,
        on_progress: impl FnMut(TransferProgress) + Send,
    ) -> Result<MediaAbout, StoreError> {
        let connection = self.connection()?;
        let download = connection.get_media(media, conversation).await?;
        self.shared.save_download((media, &download), to, on_progress).await
    }

    /// The client's HTTP client, for other transfers such as an avatar's upload. It trusts the system's root
    /// certificates and those of the connection.
    pub fn transfers(&self) -> Result<Transfers, StoreError> {
        Ok(self.shared.transfers()?)
    }
}

impl SharedClientState {
    /// Creates the HTTP client on first use, because that reads the system's root certificates.
    pub(super) fn transfers(&self) -> Result<Transfers, Error> {
        let transfers = self.transfers.get_or_init(|| Transfers::with_tls(self.tls.as_ref()));
        transfers.clone().map_err(|reason| Error::Unreachable { server: "the media store".into(), reason })
    }
}
