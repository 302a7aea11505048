//! The server's operations, as a keyring uses them.
//!
//! Invariant: nothing that the server says about a size makes a device fetch more than the largest item.

use bytes::Bytes;
use prost::Message;
use skein_ids::{ConversationId, UserId};
use skein_model::{Code, FIXED_LIMITS};
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use super::{Failure, Host, Keyring, refusal};
use crate::secret::random;

const PIECE_BYTES: usize = FIXED_LIMITS.key_piece_bytes;
const ITEM_BYTES_MAX: usize = PIECE_BYTES * FIXED_LIMITS.key_pieces;

impl<H: Host> Keyring<H> {
    pub(super) async fn call<R: Message + Default>(
        &self,
        operation: Operation,
        request: &impl Message,
    ) -> Result<R, Failure> {
        let reply = self.host.request(operation, request.encode_to_vec()).await?;
        R::decode(reply).map_err(|_| refusal(Code::BadBody, format!("the reply to {} is malformed", operation.name())))
    }

    /// Like `call`, and binds the device to the session if the operation needs that.
    pub(super) async fn call_as_device<R: Message + Default>(
        &self,
        operation: Operation,
        request: &impl Message,
    ) -> Result<R, Failure> {
        match self.call(operation, request).await {
            Err(failure) if failure.code() == Some(Code::UnboundDevice) => self.refresh().await?,
            reply => return reply,
        };
        self.device().await?;
        self.call(operation, request).await
    }

    /// Returns what these users' devices have published.
    pub(super) async fn published(&self, users: &[UserId]) -> Result<Vec<proto::DeviceKeys>, Failure> {
        let mut devices = Vec::new();
        for users in users.chunks(FIXED_LIMITS.key_users) {
            let request = proto::GetKeys { users: users.iter().map(|user| user.0).collect() };
            devices.extend(self.call::<proto::KeysList>(Operation::GetKeys, &request).await?.devices);
        }
        Ok(devices)
    }

    /// Extends `data`, which is the start of an item's data, to at least `length` bytes. Returns `false` if the server lacks them.
    pub(super) async fn fetch_data(
        &self,
        (conversation, number): (ConversationId, u64),
        data: &mut Vec<u8>,
        length: usize,
    ) -> Result<bool, Failure> {
        while data.len() < length && length <= ITEM_BYTES_MAX && data.len().is_multiple_of(PIECE_BYTES) {
            let piece = (data.len() / PIECE_BYTES + 1) as u32;
            let request = proto::ReadKeyPiece { conversation: id_bytes(conversation), number, piece };
            match self.call_as_device::<proto::KeyPiece>(Operation::ReadKeyPiece, &request).await {
                Ok(piece) if (1..=PIECE_BYTES).contains(&piece.data.len()) => data.extend(piece.data),
                Err(failure) if failure.code() != Some(Code::BadRange) => return Err(failure),
                _ => break,
            }
        }
        Ok(data.len() >= length)
    }

    /// Uploads all of an item's data but its last piece.
    pub(super) async fn upload(&self, conversation: ConversationId, data: Vec<u8>) -> Result<proto::KeyData, Failure> {
        let (mut last, upload, mut pieces) = (Bytes::from(data), u64::from_be_bytes(random()), 0);
        while last.len() > PIECE_BYTES {
            pieces += 1;
            let data = last.split_to(PIECE_BYTES);
            let request = proto::UploadKeyPiece { conversation: id_bytes(conversation), upload, piece: pieces, data };
            self.call_as_device::<proto::KeysReply>(Operation::UploadKeyPiece, &request).await?;
        }
        Ok(proto::KeyData { upload, pieces, last })
    }
}

pub(super) fn id_bytes(conversation: ConversationId) -> Bytes {
    Bytes::copy_from_slice(&conversation.to_bytes())
}
