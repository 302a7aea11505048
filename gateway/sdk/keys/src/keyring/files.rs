//! Encrypts the files of messages, and finds their keys.
//!
//! Invariant: a received file's key and name are read from its message at the server, so they are gone when that is.

use skein_ids::{ClientMsgId, ConversationId, MediaId, SeqId};
use skein_model::Code;
use skein_protocol::proto;

use super::opening::payload_of;
use super::requests::id_bytes;
use super::rows::{self, FileRow, id_of};
use super::sealing::check_payload;
use super::transaction::Transaction;
use super::{Failure, Host, Keyring, ignore_final, refusal};
use crate::FileKey;

/// The number of messages that are remembered for a file. One is enough until it is recalled.
const MESSAGES_MAX: usize = 4;

impl<H: Host> Keyring<H> {
    /// Encrypts a file for the upload with the id `request`. Upload the bytes without a name or a type.
    pub async fn encrypt_file(&self, request: ClientMsgId, file: &[u8]) -> Result<(FileKey, Vec<u8>), Failure> {
        Ok(FileKey::encrypt(&self.device().await?, request, file))
    }

    /// Remembers an upload, so that a message can attach its media id.
    pub async fn uploaded(&self, file: proto::EncryptedFile) -> Result<(), Failure> {
        without_conflict!(self.store_upload(&file))
    }

    /// Returns a file's key, name and type, or `None` if no encrypted message has attached it.
    pub async fn file(&self, media: MediaId) -> Result<Option<proto::EncryptedFile>, Failure> {
        let FileRow { upload, messages } = self.get(rows::file(media)).await?;
        if upload.is_some() || messages.is_empty() {
            return Ok(upload);
        }
        for place in messages {
            let conversation = ConversationId::from_bytes(id_of(&place.conversation));
            let found = ignore_final(self.read_message(conversation, SeqId(place.seq_id)).await)?.flatten();
            let files = found.and_then(|(_, signed)| payload_of(&signed.payload)).map(|payload| payload.files);
            if let Some(file) = files.into_iter().flatten().find(|file| file.media == media.0) {
                return Ok(Some(file));
            }
        }
        Err(refusal(Code::NoSuchMedia, "the message with the file's key is gone"))
    }

    /// Adds the keys of a payload's attachments, and checks it.
    pub(super) async fn with_files(&self, mut payload: proto::Payload) -> Result<proto::Payload, Failure> {
        payload.files.clear();
        for media in payload.extras.as_ref().map(|extras| extras.media.clone()).unwrap_or_default() {
            payload.files.extend(self.file(MediaId(media)).await?);
        }
        payload.extras = payload.extras.filter(|extras| !extras.is_empty());
        check_payload(&payload).map(|()| payload)
    }

    async fn store_upload(&self, file: &proto::EncryptedFile) -> Result<(), Failure> {
        let mut transaction = self.begin();
        let row = transaction.get(rows::file(MediaId(file.media))).await?;
        if row.messages.is_empty() {
            transaction.put(rows::file(MediaId(file.media)), &FileRow { upload: Some(file.clone()), ..row });
        }
        transaction.commit().await
    }
}

impl<H: Host> Transaction<'_, H> {
    pub(super) async fn note_attachment(
        &mut self,
        media: MediaId,
        id: ConversationId,
        seq: SeqId,
    ) -> Result<(), Failure> {
        let FileRow { mut messages, .. } = self.get(rows::file(media)).await?;
        let place = proto::CursorMove { conversation: id_bytes(id), seq_id: seq.0 };
        if !messages.contains(&place) {
            messages.truncate(MESSAGES_MAX - 1);
            messages.insert(messages.len().min(1), place);
        }
        self.put(rows::file(media), &FileRow { upload: None, messages });
        Ok(())
    }
}
