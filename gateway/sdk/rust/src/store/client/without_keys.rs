//! Takes the place of `keys` in a build without the feature `encryption`. Envelopes stay as they are, and nothing is sent to an
//! encrypted conversation.

use std::convert::Infallible;
use std::future::pending;
use std::path::Path;

use bytes::Bytes;
use skein_ids::{ClientMsgId, ConversationId, MediaId, SeqId};
use skein_model::{Code, Download, Extras, MediaAbout};

use super::encrypted::Source;
use super::{Client, SessionConnection, SharedClientState, StoreError, Worker};
use crate::calls::SignalCipher;
use crate::{Connection, Error, Outgoing, Record, Refusal, SendOutcome, ThreadRoots, TransferProgress};

#[derive(Default)]
pub(super) struct KeysState;

impl KeysState {
    pub(super) fn connected(&self) {}
}

impl Worker {
    pub(super) async fn maintain_keys(&self) -> Result<Infallible, StoreError> {
        pending().await
    }
}

impl Client {
    pub(super) fn signal_cipher(&self) -> Option<Box<dyn SignalCipher>> {
        None
    }
}

impl SharedClientState {
    pub(super) async fn roll_back_keys(&self) -> Result<(), StoreError> {
        Ok(())
    }

    pub(super) async fn may_have_encrypted(&self) -> Result<bool, StoreError> {
        Ok(false)
    }

    pub(super) async fn ask_if_encrypted(&self, conversation: ConversationId) -> Result<bool, StoreError> {
        Ok(self.is_encrypted(conversation))
    }

    pub(super) async fn open_encrypted(
        &self,
        _: Vec<&mut Record>,
        _: &ThreadRoots,
        _: Source,
    ) -> Result<(), StoreError> {
        Ok(())
    }

    pub(super) async fn send_encrypted(
        &self,
        _: &SessionConnection,
        _: &[(Outgoing, SeqId)],
    ) -> Result<Vec<SendOutcome>, StoreError> {
        Err(unsupported())
    }

    pub(super) async fn edit_encrypted(
        &self,
        _: &Connection,
        _: (ConversationId, SeqId),
        _: (ClientMsgId, Bytes, Extras),
        _: bool,
    ) -> Result<SeqId, StoreError> {
        Err(unsupported())
    }

    pub(super) async fn signed_message(&self, _: (ConversationId, SeqId)) -> Result<Vec<u8>, StoreError> {
        Ok(Vec::new())
    }

    pub(super) async fn encrypt_upload(
        &self,
        _: ClientMsgId,
        _: &Path,
        _: &MediaAbout,
    ) -> Result<(MediaAbout, Vec<u8>, Vec<u8>), StoreError> {
        Err(unsupported())
    }

    pub(super) async fn remember_upload(&self, _: MediaId, _: &MediaAbout, _: Vec<u8>) -> Result<(), StoreError> {
        Err(unsupported())
    }

    pub(super) async fn describe_file(&self, _: MediaId, download: &Download) -> Result<MediaAbout, StoreError> {
        Ok(MediaAbout::clone(&download.about))
    }

    pub(super) async fn save_download(
        &self,
        (_, download): (MediaId, &Download),
        to: &Path,
        on_progress: impl FnMut(TransferProgress) + Send,
    ) -> Result<MediaAbout, StoreError> {
        self.transfers()?.download_to_file(download, to, on_progress).await?;
        Ok(MediaAbout::clone(&download.about))
    }
}

fn unsupported() -> StoreError {
    let why = "the conversation is encrypted, and this program was built without the feature `encryption`";
    Error::from(Refusal::local(Code::NotAllowed, why.into())).into()
}
